/** The sockets of real network namespaces, which all have one address, and whose processes come and go. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from "vitest";
import { type LocalBackend, socketsOf } from "../../agent/kernel/network/backend-sockets.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { enterNetwork, ip, isRoot, needsRoot, Network } from "./namespace.js";

const ADDRESS = "10.77.0.1" as IpAddress;

async function portsOf(backend: Omit<LocalBackend, "address">): Promise<string> {
  const { hiddenBecause, sockets } = await socketsOf({ address: ADDRESS, ...backend });
  return hiddenBecause ?? sockets.map(({ port }) => port).join();
}

describe.skipIf(!isRoot)(`the sockets of a backend (${needsRoot})`, () => {
  const closing: (() => unknown)[] = [];
  let processes: readonly ChildProcess[];

  /** Returns the processes of a container behind the veth `name`, which has the address at its interface `at`. */
  async function container(name: string, port: number, at = "far"): Promise<readonly ChildProcess[]> {
    const network = Network.create();
    ip("link", "add", name, "up", "type", "veth", "peer", "name", "far");
    network.take("far");
    network.run(() => ip("link", "set", "far", "up"));
    network.run(() => ip("address", "add", ADDRESS, "dev", at));
    const server = await network.open(() => createServer().listen(port, ADDRESS));
    const children = network.run(() => [1, 2, 3].map(() => spawn("sleep", ["600"])));
    closing.push(() => {
      for (const child of children) child.kill();
      server.close();
      network.close();
    });
    return children;
  }

  beforeAll(async () => {
    enterNetwork();
    processes = await container("ending", 8_080);
    await container("blue", 8_081);
    await container("pod", 8_082);
    await container("port1", 8_083);
    await container("port2", 8_084, "lo");
    ip("tuntap", "add", "red", "mode", "tap");
    ip("route", "add", ADDRESS, "dev", "pod");
    ip("link", "add", "br0", "up", "type", "bridge");
    for (const port of ["port1", "port2"]) ip("link", "set", port, "master", "br0");
  });
  beforeEach(() => void vi.spyOn(performance, "now").mockReturnValue(0)); // all questions use one search
  afterAll(() => {
    for (const close of closing) close();
    HostNetwork.shared.close();
  });

  it.each([
    [{ nic: "blue" }, /^8081$/],
    [{ nic: null, routed: true }, /^8082$/],
    [{ nic: "br0" }, /^8083$/],
    [{ nic: "red" }, /a virtual machine/],
    [{ nic: "gone" }, /or stopped/],
  ])("with %j are never those of another one", async (backend, expected) => {
    expect(await portsOf(backend)).toMatch(expected);
  });

  it("are shown until its last process has ended", async () => {
    for (const child of processes) {
      expect(await portsOf({ nic: "ending" })).toBe("8080");
      child.kill();
      await once(child, "exit");
    }
    expect(await portsOf({ nic: "ending" })).toContain("no process of this host has the address");
  });
});
