/** The sockets of a real network namespace, whose processes come and go. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { expect, it, onTestFinished, vi } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { socketsOf } from "../../agent/kernel/network/machine-sockets.js";
import { ip, isRoot, needsRoot, Network } from "./namespace.js";

async function end(child: ChildProcess): Promise<void> {
  child.kill();
  await once(child, "exit");
}

it.skipIf(!isRoot)(`a process that has ended hides no socket of its container (${needsRoot})`, async () => {
  vi.spyOn(performance, "now").mockReturnValue(0); // all questions use one search for namespaces
  const machine = { address: "10.77.0.1" as IpAddress, nic: "container" };
  const network = Network.create();
  network.run(() => ip("address", "add", machine.address, "dev", "lo"));
  const server = await network.open(() => createServer().listen(8_080, machine.address));
  const children = network.run(() => [1, 2, 3].map(() => spawn("sleep", ["600"])));
  onTestFinished(() => {
    for (const child of children) child.kill();
    server.close();
    network.close();
  });

  for (const child of children) {
    expect(await socketsOf(machine)).toMatchObject({
      hiddenBecause: null,
      sockets: [{ protocol: "tcp", port: 8_080 }],
    });
    await end(child);
  }
  expect((await socketsOf(machine)).hiddenBecause).toContain("no process of this host has the address");
});
