/** The real server behind `init` and `join`, in a folder and a network of its own. */
import { mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, it, onTestFinished } from "vitest";
import { linuxServer } from "../../cli/install/linux-server.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { OpsServer } from "../../lib/runtime/ops-http.js";
import { enterNetwork, ip, isRoot, needsRoot } from "./namespace.js";

describe.skipIf(!isRoot)(`this server (${needsRoot})`, () => {
  it("replaces and removes files, also after an interrupted write and with a strict umask", async () => {
    const folder = mkdtempSync(join(tmpdir(), "ananta-server-"));
    const umask = process.umask(0o077);
    onTestFinished(() => {
      process.umask(umask);
      rmSync(folder, { recursive: true });
    });
    const server = linuxServer();
    const [etc, path] = [join(folder, "etc"), join(folder, "etc/a.json")];
    await server.write(path, "first");
    writeFileSync(`${path}.new`, "half");
    await server.write(path, "second");
    expect([await server.read(path), await server.list(etc)]).toEqual(["second", ["a.json"]]);
    expect([etc, path].map((each) => statSync(each).mode & 0o777)).toEqual([0o755, 0o644]);
    await expect(server.write(join(path, "b"), "")).rejects.toThrow(`cannot write ${path}/b`);
    writeFileSync(`${path}.new`, "half");
    for (const each of [path, path, join(folder, "none/none")]) await server.remove(each);
    expect(readdirSync(etc)).toEqual([]);
  });

  it("finds its interfaces, routes, ports in use and failed checks, and has one lock", async () => {
    enterNetwork();
    ip("link", "add", "eth0", "type", "veth", "peer", "name", "far");
    for (const name of ["lo", "eth0", "far"]) ip("link", "set", name, "up");
    for (const address of ["10.9.0.11/24", "10.8.0.11/16"]) ip("addr", "add", address, "dev", "eth0");
    const server = linuxServer();
    const addresses = [
      { address: "10.9.0.11", subnet: "10.9.0.0/24" },
      { address: "10.8.0.11", subnet: "10.8.0.0/16" },
    ];
    expect(server.interfaces()).toEqual([{ name: "eth0", addresses }]);
    expect(["10.9.0.50", "10.7.0.1"].map((to) => server.interfaceTowards(to as IpAddress))).toEqual(["eth0", null]);

    const look = async () => [
      await server.isTaken("127.0.0.1" as IpAddress, 7_501),
      await server.failedChecks("127.0.0.1:7501"),
    ];
    expect(await look()).toEqual([false, null]);
    const checks = [
      { name: "tables", ok: true },
      { name: "routes", ok: false, reason: "r1: no session" },
    ];
    const ops = new OpsServer({ metrics: () => Promise.resolve(""), ready: () => checks });
    await ops.listen("127.0.0.1:7501");
    onTestFinished(() => ops.stop());
    expect(await look()).toEqual([true, new Map([["routes", "r1: no session"]])]);

    const unlock = await server.lock();
    await expect(server.lock()).rejects.toThrow("is running already on this server");
    unlock();
    expect([await server.run("no-such-program"), await server.run("false")]).toEqual([
      null,
      { isSuccess: false, text: "" },
    ]);
  });
});
