/** A Host Agent whose programs the kernel refuses, for a while or for good. */
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from "vitest";
import { LinuxIo } from "../../agent/io/linux-io.js";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { AnantaError } from "../../lib/core/errors.js";
import { HostPrograms } from "../../agent/kernel/host-programs.js";
import { BackendPort } from "../../agent/kernel/ports/backend-port.js";
import { TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { silentLog } from "../kit/silent-log.js";
import { virtualTime } from "../kit/virtual-time.js";
import { CONFIG, DIPS, HostSite } from "./host-site.js";
import { ip, isRoot, needsRoot } from "./namespace.js";

const refuseAll = () =>
  vi.spyOn(HostPrograms.prototype, "keep").mockImplementation(() => {
    throw new Error("no memory");
  });

describe.skipIf(!isRoot)(`a Host Agent that the kernel refuses (${needsRoot})`, () => {
  const { time, clock } = virtualTime();
  let site: HostSite;
  let io: LinuxIo;
  let failures: AnantaError[];

  const start = (nics: readonly (string | null)[] = ["con0"]): Promise<void> => {
    failures = [];
    const dips = DIPS.filter(({ nic }) => nics.includes(nic));
    const failed = (error: AnantaError): void => void failures.push(error);
    io = new LinuxIo({ config: CONFIG, dips, managers: [], clock, log: silentLog, failed });
    return io.start(() => undefined);
  };

  beforeAll(() => {
    site = new HostSite();
  });
  afterEach(() => {
    vi.restoreAllMocks();
    io.stop();
    removeFromInterfaces();
  });
  afterAll(() => {
    site.close();
  });

  it("does not start without its uplink, and leaves no device behind", async () => {
    refuseAll();
    await expect(start()).rejects.toThrow(/eth0 cannot be served: no memory/);
    expect(ifNameToIndex("ananta-wire")).toBe(0);
  });

  it("is not ready while a backend's interface refuses, and serves it with a later attempt", async () => {
    await start();
    const restore = vi.spyOn(BackendPort.prototype, "setMac").mockImplementation(() => {
      throw new Error("no memory");
    });
    ip("link", "del", "con0");
    ip("link", "add", "con0", "type", "veth", "peer", "name", "far1");
    site.connectBackend("container", "far1");
    await time.advance(20_000);
    expect(io.problem).toMatch(/con0 cannot be served: no memory/);
    expect(new TcHook(ifNameToIndex("con0"), "ingress").positionOf("ananta_cable"), "nothing leaks").toBe("first");
    restore.mockRestore();
    await time.advance(1_000);
    expect(io.problem ?? "").not.toContain("con0");
    expect(failures).toEqual([]);
  });

  it("takes its own device up again, and ends if that is deleted", async () => {
    await start();
    ip("link", "set", "ananta-wire", "down");
    await time.advance(2_000);
    expect(HostNetwork.shared.view.linkNamed("ananta-wire")?.isUp ?? false).toBe(true);
    expect([io.problem, failures]).toEqual([null, []]);
    ip("link", "del", "ananta-wire");
    await time.advance(1_000);
    expect(failures[0]?.message).toBe("the agent's device ananta-wire was deleted");
  });

  it.each([
    { nics: ["con0"], device: "ananta-wire" },
    { nics: [null], device: "ananta-local" },
    { nics: ["con0", null], device: "ananta-wire" },
  ])("is not ready while $device stays down, with backends at $nics", async ({ nics, device }) => {
    await start(nics);
    ip("link", "set", device, "down");
    vi.stubEnv("PATH", "/nonexistent"); // the agent finds no `ip` that takes it up
    await time.advance(2_000).finally(() => vi.unstubAllEnvs());
    expect(io.problem).toBe(`the agent's device ${device} stays down; try: ip link set ${device} up`);
    await time.advance(2_000);
    expect([io.problem, failures]).toEqual([null, []]);
  });

  it("ends when its uplink has refused the program for ten seconds", async () => {
    await start();
    vi.spyOn(TcHook.prototype, "attach").mockImplementation(() => {
      throw new Error("no memory");
    });
    new TcHook(ifNameToIndex("eth0"), "ingress").detach("ananta_wire");
    await time.advance(9_000);
    expect([io.problem, failures]).toEqual(["eth0 cannot be served: no memory", []]);
    await time.advance(3_000);
    expect(failures[0]?.message).toBe("eth0 cannot be served: no memory");
  });
});
