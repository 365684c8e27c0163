/** A Host Agent on real interfaces: it stops and starts again, and backends and other software change around it. */
import { execFileSync, spawn } from "node:child_process";
import { createHash } from "node:crypto";
import type { Socket } from "node:net";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { afterAll, afterEach, beforeAll, describe, expect, it } from "vitest";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { PoolId, VipId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { idleMs } from "../../agent/kernel/seen-clock.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { type HookKind, TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { silentLog } from "../kit/silent-log.js";
import { eventually } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { type Call, CLIENT, CONFIG, dipIdOf, DIPS, FAMILIES, HostSite, items, PLACES, SERVICE } from "./host-site.js";
import { ip, isRoot, needsRoot } from "./namespace.js";

const BYTES = new Uint8Array(2_000_000).fill(7);
const HASH = createHash("sha256").update(BYTES).digest("hex");

it("a flow whose packet came just now is not idle", () => {
  expect([idleMs(5, 6), idleMs(6, 6), idleMs(1, 0xffff_ffff)]).toEqual([0, 0, (2 * 2 ** 20) / 1e6]);
});

/** Time in ms after which the kernel takes an agent for late. */
const NO_AGENT_MS = 1_100;

describe.skipIf(!isRoot)(`the life of a Host Agent (${needsRoot})`, () => {
  let site: HostSite;
  let agent: BareAgent;
  const start = (hooks: HookKind): Promise<BareAgent> =>
    BareAgent.start({ config: CONFIG, dips: DIPS, items: items(), hooks });
  /** Programs at an interface of the host, with classic hooks. */
  const programsAt = (name: string, direction = "ingress"): string =>
    execFileSync("tc", ["filter", "show", "dev", name, direction], { encoding: "utf8" });

  beforeAll(async () => {
    site = new HostSite();
    await site.serve(site.outside, CLIENT);
    for (const place of PLACES) await site.serve(site.networkOf(place), place.dips);
  });
  afterEach(async () => {
    await site.hangUp();
    agent.kill();
    removeFromInterfaces();
  });
  afterAll(() => {
    site.close();
  });

  const portsTaken = (): readonly unknown[] =>
    agent.dataplane.portsInUse().map(({ dipId, protocol, inUse }) => [dipId, protocol, inUse]);

  /** Opens a connection in each direction for each place and family. */
  async function callAll(): Promise<readonly Call[]> {
    const calls: Call[] = [];
    for (const place of PLACES)
      for (const family of FAMILIES) {
        calls.push(await site.call(site.outside, place.vips[family], 80));
        calls.push(await site.call(site.networkOf(place), CLIENT[family], SERVICE));
      }
    return calls;
  }
  async function expectAlive(calls: readonly Call[]): Promise<void> {
    for (const call of calls) expect(await call.echo("still here")).toBe("still here");
  }

  // The kind of hooks changes with the kernel.
  it.each([
    ["tcx", "tcx"],
    ["classic", "classic"],
    ["tcx", "classic"],
    ["classic", "tcx"],
  ] as const)(
    "offloaded flows survive it, and the next process takes them over: %s, then %s",
    async (hooks, nextHooks) => {
      agent = await start(hooks);
      const calls = await callAll();
      await eventually(() => {
        expect(agent.gauge("known-flows")).toBe(calls.length);
      });
      const ports = portsTaken();
      agent.kill();
      await expectAlive(calls);
      for (const call of calls) expect(await call.hashOfEcho(BYTES)).toBe(HASH);

      agent = await start(nextHooks);
      expect(agent.gauge("known-flows")).toBe(calls.length);
      expect(agent.dataplane.telemetry.gauges().flows).toBe(calls.length);
      expect(portsTaken()).toEqual(ports);
      await expectAlive(calls);

      // A rule can still end its flows, and no others.
      const [first, ...others] = calls;
      const isOfFirst = (item: HostItem): boolean => item.kind === "endpoint" && item.vip === PLACES[0]!.vips.ipv4;
      agent.apply(items().map((item) => (isOfFirst(item) ? ({ ...item, ended: true } as HostItem) : item)));
      expect(await first!.echo("ended")).toBeUndefined();
      await expectAlive(others);
    },
  );

  it("carries on connections to VIPs when offloaded flows in the kernel are switched off", async () => {
    agent = await start("tcx");
    const calls: Call[] = [];
    for (const place of PLACES)
      for (const family of FAMILIES) calls.push(await site.call(site.outside, place.vips[family], 80));
    await eventually(() => {
      expect(agent.gauge("known-flows")).toBe(calls.length);
    });
    agent.kill();
    agent = await BareAgent.start({ config: { ...CONFIG, fast: false }, dips: DIPS, items: items() });
    await expectAlive(calls);
    for (const call of calls) expect(await call.hashOfEcho(BYTES)).toBe(HASH);
    expect(agent.gauge("known-flows")).toBe(0);
  });

  it("passes an upload on at full speed when its VIP leads to another backend now", async () => {
    agent = await start("tcx");
    const [container, backend] = PLACES;
    const [vip, port] = [backend!.vips.ipv4, 80];
    const poolId = 1 as PoolId;
    const owners = [backend!, container!].flatMap(({ dips: { ipv4: locator } }, revision): readonly HostItem[] => {
      const dipId = dipIdOf(locator);
      return [
        { kind: "table", poolId, revision: revision + 1, maxMembers: 1, members: [{ dipId, weight: 1 }] },
        { kind: "owner", poolId, dipId, locator },
      ];
    });
    agent.apply([
      ...items(),
      { kind: "rule", poolId, vipId: dipIdOf(backend!.dips.ipv4) as number as VipId, vip, port },
      ...owners,
    ]);
    const call = await site.call(site.outside, vip, port);
    site.lead(vip, container!.dips.ipv4);
    expect(await call.hashOfEcho(BYTES)).toBe(HASH);
    expect(agent.dataplane.secondChance().found).toBeGreaterThan(0);
    site.lead(vip, backend!.dips.ipv4);
  });

  it("without it, VIPs and the server's own traffic are served, and nothing leaves with a backend's address", async () => {
    agent = await start("tcx");
    agent.kill();
    await new Promise((wake) => setTimeout(wake, NO_AGENT_MS));
    const seen = site.outside.run(() =>
      spawn("tcpdump", ["-lni", "eth0", "src net 10.1.0.0/16 or src net fd00:1::/32 or icmp or udp port 9999"]),
    );
    const output = createInterface({ input: seen.stdout })[Symbol.asyncIterator]();
    for await (const line of createInterface({ input: seen.stderr })) if (line.startsWith("listening")) break;
    const waiting: Socket[] = [];
    for (const place of PLACES)
      for (const family of FAMILIES) {
        await site.call(site.outside, place.vips[family], 80);
        waiting.push(await site.knock(site.networkOf(place), CLIENT[family], SERVICE));
      }
    expect((await site.call(site.outside, CONFIG.ownAddress, SERVICE)).peer.address).toBe(CONFIG.router);
    expect((await site.call(site.host, CONFIG.router!, SERVICE)).peer.address).toBe(CONFIG.ownAddress);
    site.outside.run(() => execFileSync("bash", ["-c", "echo > /dev/udp/10.9.0.2/9999"]));
    expect((await output.next()).value).toContain("9999"); // nothing was seen before it
    seen.kill();
    expect(waiting.every(({ connecting }) => connecting)).toBe(true);
    for (const socket of waiting) socket.destroy();
  });

  it("adds and removes backends while it runs, and survives an uplink that goes down", async () => {
    const [container] = PLACES;
    agent = await start("classic");
    await site.call(site.outside, container!.vips.ipv4, 80);

    ip("link", "del", "con0");
    ip("link", "add", "con0", "type", "veth", "peer", "name", "far1");
    site.connectBackend("container", "far1");
    const again = await site.call(site.outside, container!.vips.ipv4, 80);

    ip("link", "set", "eth0", "down");
    await eventually(() => {
      expect(programsAt("eth0")).toContain("ananta_wire");
    });
    site.raise("eth0");
    expect(await again.echo("up")).toBe("up");

    agent.setDips([]);
    expect(programsAt("con0")).not.toContain("ananta_");
    expect(programsAt("eth0")).toContain("ananta_wire");
    expect(programsAt("eth0")).not.toContain("ananta_calling");
  });

  it("keeps its backends' hardware addresses when they are connected again, and lets go of a removed one", async () => {
    agent = await start("tcx");
    const { dips } = PLACES[0]!;
    const resolved = (): string => execFileSync("ip", ["-4", "neigh", "show", "dev", "con0"], { encoding: "utf8" });
    await eventually(() => {
      expect(resolved()).toContain(dips.ipv4);
      expect(HostNetwork.shared.view.neighbours.map(({ address }) => address)).toContain(dips.ipv4);
    });
    agent.apply(items()); // as after each welcome of a Manager
    expect(resolved()).toContain(dips.ipv4);
    agent.setDips(DIPS.filter(({ address }) => address !== dips.ipv4));
    expect(resolved()).not.toContain(dips.ipv4);
  });

  it("serves all backends again after the uplink was removed and created again", async () => {
    agent = await start("tcx");
    ip("link", "del", "eth0");
    site.connectUplink();
    await callAll();
  });

  it("serves a backend whose interface is renamed, before and after the new name is configured", async () => {
    agent = await start("tcx");
    const { vips } = PLACES[0]!;
    const call = await site.call(site.outside, vips.ipv4, 80);
    const rename = (from: string, to: string): void => {
      ip("link", "set", from, "down");
      ip("link", "set", from, "name", to);
      site.raise(to);
    };
    rename("con0", "con9");
    expect(await call.echo("renamed")).toBe("renamed");
    agent.setDips(DIPS.map((dip) => (dip.nic === "con0" ? { ...dip, nic: "con9" } : dip)));
    agent.apply(items());
    expect(await call.echo("known by its name")).toBe("known by its name");
    await site.call(site.outside, vips.ipv4, 80);
    rename("con9", "con0");
  });

  it("restores its programs when other software removed them", async () => {
    agent = await start("classic");
    for (const name of ["con0", "eth0"]) execFileSync("tc", ["qdisc", "del", "dev", name, "clsact"]);
    await eventually(() => {
      expect(programsAt("con0")).toContain("ananta_cable");
      expect(programsAt("eth0")).toContain("ananta_wire");
      expect(programsAt("eth0", "egress")).toContain("ananta_leaving");
    });
  });

  it("logs once how to correct an interface that accepts larger packets than the uplink", async () => {
    const told: string[] = [];
    const log = { ...silentLog, warn: (event: string) => void told.push(event) };
    agent = await BareAgent.start({ config: CONFIG, dips: DIPS, items: items(), log });
    ip("link", "set", "con0", "mtu", "9000");
    await eventually(() => {
      expect(told).toEqual([expect.stringContaining("ip link set con0 mtu 1500")]);
    });
    ip("link", "set", "con0", "mtu", "1500");
  });

  it("works after `nft flush ruleset`, and runs before programs of other software", async () => {
    agent = await start("tcx");
    const other = new BpfObject(fileURLToPath(new URL("tunnel.bpf.o", import.meta.url)));
    const hooks = ["con0", "eth0"].map((name) => new TcHook(ifNameToIndex(name), "ingress"));
    hooks.push(new TcHook(ifNameToIndex("eth0"), "egress"));
    const ours = ["ananta_cable", "ananta_wire", "ananta_leaving"];
    for (const hook of hooks) hook.attach(other.program("encapsulate"), "encapsulate");
    const places = (): readonly string[] => hooks.map((hook, at) => hook.positionOf(ours[at]!));
    expect(places()).toEqual(["behind", "behind", "behind"]);
    await eventually(() => {
      expect(places()).toEqual(["first", "first", "first"]);
    });
    expect(hooks.map((hook) => hook.positionOf("encapsulate"))).not.toContain("gone");
    execFileSync("nft", ["flush", "ruleset"]);
    await callAll();
    for (const hook of hooks) hook.detach("encapsulate");
    other.close();
  });

  it.each(["tcx", "classic"] as const)("leaves nothing after --remove: %s", async (hooks) => {
    const state = (): string =>
      [
        ...["con0", "tap0", "eth0"].flatMap((name) => [programsAt(name), programsAt(name, "egress")]),
        execFileSync("ip", ["-o", "addr"], { encoding: "utf8" }),
        execFileSync("ip", ["neigh", "show", "nud", "permanent"], { encoding: "utf8" }),
      ].join("\n");
    agent = await start(hooks);
    await callAll();
    agent.kill();
    expect(state()).toMatch(/169\.254\.100\.1|a9fe:6401/);
    expect(removeFromInterfaces()).not.toEqual([]);
    expect(state()).not.toMatch(/ananta|169\.254\.100\.|a9fe:640/);
    expect(removeFromInterfaces()).toEqual([]);
  });
});
