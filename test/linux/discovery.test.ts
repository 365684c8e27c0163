/** Discovery of containers that are made of real network namespaces, veths, cgroups and processes. */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomBytes, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, renameSync, rmdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import type { DipConfig, DiscoveryConfig } from "../../agent/config.js";
import { Discovery } from "../../agent/discovery/discovery.js";
import type { Roster } from "../../agent/discovery/roster.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Log } from "../../lib/runtime/env.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import { eventually } from "../kit/until.js";
import { enterNetwork, ip, isRoot, needsRoot, Network, showNetworkInSys } from "./namespace.js";

const SERVER = "192.0.2.11" as IpAddress;
const NO_HOLD = { sources: [], destinations: [], except: [] };
describe.skipIf(!isRoot)(`discovery (${needsRoot})`, () => {
  let folder = "";
  let network: HostNetwork;
  /** Steps that undo a test, the last one first. */
  const undo: (() => unknown)[] = [];
  let count = 0;

  beforeAll(() => {
    enterNetwork();
    showNetworkInSys(); // for its mount namespace
    network = new HostNetwork(nodeClock);
    folder = mkdtempSync(`${tmpdir()}/ananta-discovery-`);
    mkdirSync(`${folder}/cgroup`);
    // From the first cgroup namespace, the mount would reset the options of the machine's own hierarchy.
    execFileSync("unshare", ["--cgroup", "mount", "-t", "cgroup2", "none", `${folder}/cgroup`]);
  });

  afterEach(async () => {
    for (const step of undo.splice(0).reverse()) await step();
  });

  afterAll(() => {
    network.close();
    execFileSync("umount", [`${folder}/cgroup`]);
    rmSync(folder, { recursive: true });
  });

  /** A namespace behind a veth, without a process. */
  function sandbox(...addresses: readonly string[]) {
    const veth = `veth${++count}`;
    const mac = `02:00:00:00:00:${count.toString(16).padStart(2, "0")}`;
    const inside = Network.create();
    ip("link", "add", veth, "up", "type", "veth", "peer", "name", "inner", "address", mac);
    inside.take("inner");
    const add = (address: string): void =>
      inside.run(() => ip("address", "add", address, "dev", "inner", ...(address.includes(":") ? ["nodad"] : [])));
    inside.run(() => ip("link", "set", "inner", "up"));
    addresses.forEach(add);
    let exists = true;
    const remove = (): void => {
      if (exists) ip("link", "delete", veth);
      exists = false;
    };
    undo.push(() => inside.close(), remove);
    /** Starts a process there, and then moves it into a cgroup of this name. */
    const run = (cgroup: string): ChildProcess => {
      const child = inside.run(() => spawn("sleep", ["600"], { stdio: "ignore" }));
      const ended = once(child, "exit");
      const path = `${folder}/cgroup/ananta-test-${cgroup}`;
      mkdirSync(path);
      undo.push(async () => {
        child.kill();
        await ended;
        rmdirSync(path);
      });
      writeFileSync(`${path}/cgroup.procs`, String(child.pid));
      return child;
    };
    return { veth, mac, add, remove, run };
  }

  function pod(...addresses: readonly string[]) {
    const made = sandbox(...addresses);
    const uid = randomUUID();
    made.run(`pod${uid}`);
    return { ...made, uid };
  }

  function discover(config: Partial<DiscoveryConfig> = {}, listed: readonly DipConfig[] = [], uplink = "eth0") {
    const discovery = new Discovery({
      env: { clock: nodeClock, log: { warn: () => undefined } as unknown as Log },
      config: { tenant: "default", networks: [], roster: null, ...config },
      listed: { dips: listed, address: SERVER },
      uplink,
      network,
    });
    const heard = { atStart: discovery.dips, dips: discovery.dips, rosters: [] as Roster[] };
    discovery.follow({
      dipsChanged: (dips) => (heard.dips = dips),
      rosterChanged: (roster) => heard.rosters.push(roster),
    });
    undo.push(() => discovery.stop());
    const found = (): readonly string[] => heard.dips.map(({ address, identity }) => `${address} ${identity}`);
    return { discovery, heard, found };
  }

  it("has the running pods and containers before it returns", () => {
    const { uid, mac } = pod("10.244.0.2", "2001:db8:244::2");
    const id = randomBytes(32).toString("hex");
    sandbox("172.17.0.2").run(`docker-${id}.scope`);
    const routed = { tenant: "shop", locator: SERVER, nic: null, routed: true };
    expect(discover({ tenant: "shop" }).heard.atStart).toEqual([
      { ...routed, address: "10.244.0.2", identity: uid, mac },
      { ...routed, address: "2001:db8:244::2", identity: uid, mac },
      { ...routed, address: "172.17.0.2", identity: id, name: id.slice(0, 12), mac: expect.any(String) as string },
    ]);
  });

  it("follows pods that get their address before or after their process, and that reuse it", async () => {
    const { found } = discover();
    const early = sandbox("10.244.0.2");
    const late = pod();
    await eventually(() => expect(network.view.linkNamed(late.veth)?.hasVethPeer).toBe(true));
    late.add("10.244.0.3");
    await eventually(() => expect(found()).toEqual([`10.244.0.3 ${late.uid}`]));
    const uid = randomUUID();
    early.run(`pod${uid.replaceAll("-", "_")}.slice`);
    await eventually(() => expect(found()).toEqual([`10.244.0.2 ${uid}`, `10.244.0.3 ${late.uid}`]));
    early.remove();
    const next = pod("10.244.0.2");
    late.remove();
    await eventually(() => expect(found()).toEqual([`10.244.0.2 ${next.uid}`]));
  });

  it("corrects the owner when the first process was only a visitor", async () => {
    const [plugin, uid] = [randomUUID(), randomUUID()];
    const { found } = discover();
    const made = sandbox("10.244.0.2");
    const visitor = made.run(`pod${plugin}`);
    await eventually(() => expect(found()).toEqual([`10.244.0.2 ${plugin}`]));
    visitor.kill();
    made.run(`pod${uid}`);
    await eventually(() => expect(found()).toEqual([`10.244.0.2 ${uid}`]));
  });

  it("leaves out the uplink, listed backends, other networks, plain namespaces and a second claim to an address", () => {
    const [uplink, listed, first] = [pod("10.244.0.1"), pod("10.244.0.2"), pod("10.244.0.3", "10.9.0.3")];
    const second = pod("10.244.0.3");
    sandbox("10.244.0.4").run(`plain-${randomUUID()}`);
    const dip = { tenant: "other", address: "10.244.0.2" as IpAddress, locator: SERVER, nic: listed.veth };
    const { discovery, found } = discover({ networks: ["10.244.0.0/16"] }, [dip], uplink.veth);
    expect(found()).toEqual(["10.244.0.2 undefined", `10.244.0.3 ${first.uid}`]);
    expect(discovery.warnings()).toEqual([`10.244.0.3 of ${second.uid} is not a DIP: ${first.uid} has this address`]);
  });

  it("names a pod with more than 8 addresses", () => {
    const { uid } = pod(...Array.from({ length: 10 }, (_, at) => `10.244.0.${at + 1}`));
    const { discovery, found } = discover();
    expect([found().length, ...discovery.warnings()]).toEqual([8, `only the first 8 addresses of ${uid} are DIPs`]);
  });

  describe("an address that a container has given itself", () => {
    const ADDRESS = "10.244.0.9";
    const bridge = (name: string, ...ports: readonly string[]): void => {
      ip("link", "add", name, "up", "type", "bridge");
      undo.push(() => ip("link", "delete", name));
      for (const port of ports) ip("link", "set", port, "master", name);
    };

    it("goes to the container that the route leads to, though it is younger and its route late", async () => {
      const [older, owner] = [pod(ADDRESS), pod(ADDRESS)];
      const { found } = discover();
      expect(found()).toEqual([`${ADDRESS} ${older.uid}`]);
      ip("route", "add", ADDRESS, "dev", owner.veth);
      await eventually(() => expect(found()).toEqual([`${ADDRESS} ${owner.uid}`]));
    });

    it("stays with the container on the same bridge that has had it", async () => {
      const [older, owner] = [pod(), pod(ADDRESS)];
      bridge("pods", older.veth, owner.veth);
      ip("route", "add", "10.244.0.0/24", "dev", "pods");
      const { discovery, found } = discover();
      older.add(ADDRESS);
      await eventually(() => expect(discovery.warnings()).toHaveLength(1));
      expect(found()).toEqual([`${ADDRESS} ${owner.uid}`]);
    });

    it.each([
      ["is no DIP if it is in the uplink's subnet", "dev uplink", false],
      ["is no DIP if it is behind another node", "via 10.244.1.0 dev overlay onlink", false],
      ["is no DIP if it belongs to another bridge", "dev other", false],
      ["is a DIP if the pod network leads through a device of its own", "dev overlay", true],
    ])("%s", (_, route, isDip) => {
      const { uid } = pod(ADDRESS);
      bridge("other");
      ip("link", "add", "uplink", "up", "type", "veth", "peer", "name", "overlay");
      undo.push(() => ip("link", "delete", "uplink"));
      ip("link", "set", "overlay", "up");
      ip("route", "add", ADDRESS, ...route.split(" "));
      const { discovery, found } = discover({}, [], "uplink");
      const warning = `${ADDRESS} of ${uid} is not a DIP: the server's route to it leads elsewhere`;
      expect([found(), discovery.warnings()]).toEqual(isDip ? [[`${ADDRESS} ${uid}`], []] : [[], [warning]]);
    });

    it("is no DIP if a routed backend of another tenant has it", () => {
      pod(ADDRESS);
      const dip = { tenant: "bank", address: ADDRESS as IpAddress, locator: SERVER, nic: null, routed: true };
      expect(discover({}, [dip]).heard.dips).toEqual([dip]);
    });
  });

  it("takes names from the roster, and keeps the last roster that could be used", async () => {
    const { uid } = pod("10.244.0.2");
    const file = `${folder}/later/roster.json`;
    const write = (content: unknown): void => {
      writeFileSync(`${file}.new`, JSON.stringify(content));
      renameSync(`${file}.new`, file);
    };
    const { discovery, heard } = discover({ roster: file });
    expect(discovery.warnings()).toEqual([expect.stringContaining("cannot be used: ENOENT")]);
    mkdirSync(`${folder}/later`);
    const good = { hold: NO_HOLD, machines: { [uid]: { name: "shop/web 1", hold: [] } } };
    write(good);
    await eventually(() => expect(heard.dips[0]?.name).toBe("shop/web_1"));
    expect(discovery.warnings()).toEqual([]);
    write({ ...good, hold: { ...NO_HOLD, sources: ["everything"] } });
    await eventually(() =>
      expect(discovery.warnings()[0]).toContain("stays in force: hold.sources.0: is not a prefix"),
    );
    expect(heard.rosters).toEqual([good]);
    write({ hold: NO_HOLD, machines: {} });
    await eventually(() => expect(heard.rosters).toHaveLength(2));
    expect(discovery.warnings()).toEqual([]);
    expect(heard.dips[0]?.name).toBe("shop/web_1");
  });
});
