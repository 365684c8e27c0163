/** The agent as a guest on a node, whose kernel routes the packets of its pods. */
import { execFileSync, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import type { RemoteInfo, Socket } from "node:dgram";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest";
import type { Roster } from "../../agent/discovery/roster.js";
import { removeFromInterfaces } from "../../agent/io/removal.js";
import type { DipId, IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { TcHook } from "../../lib/linux/bpf/tc-hook.js";
import { ifNameToIndex } from "../../lib/linux/system.js";
import { silentLog } from "../kit/silent-log.js";
import { eventually, until } from "../kit/until.js";
import { BareAgent } from "./bare-agent.js";
import { redirects } from "./fastpath-redirects.js";
import {
  type Call,
  CLIENT,
  CONFIG,
  dipIdOf,
  DIPS,
  FAMILIES,
  type Family,
  FASTPATH_KEY,
  items,
  MUX_ID,
  SERVICE,
} from "./host-site.js";
import { ip, isRoot, needsRoot } from "./namespace.js";
import {
  type Addresses,
  CLUSTER_IP,
  EXCEPTED,
  MASQUERADE,
  nft,
  NODE,
  NODE_RULES,
  type Pod,
  podDipId,
  podItems,
  rosterOf,
  RoutedSite,
  SCOPE,
  SECOND_SERVICE,
  SERVER,
} from "./routed-site.js";

const BYTES = new Uint8Array(1_000_000).fill(7);
const HASH = createHash("sha256").update(BYTES).digest("hex");
const RECORDER = 9_000;
const OWN_DIPS = DIPS.filter(({ nic }) => nic === null);
const OWN_IDS = OWN_DIPS.map(({ address }) => dipIdOf(address));
/** The node's own DIPs, without outbound NAT. */
const OWN_ITEMS = items().filter(
  (item) => !("dipId" in item) || (OWN_IDS.includes(item.dipId) && item.kind !== "outbound"),
);

const hasSocketAt = (port: number): boolean => execFileSync("ss", ["-Htan", `sport = :${port}`]).length > 0;
const has = (program: string): boolean => spawnSync(program, ["--version"]).error === undefined;

describe.skipIf(!isRoot || !has("nft"))(`routed backends (${needsRoot}, and nft)`, () => {
  let site: RoutedSite;
  let agent: BareAgent;
  let [bridged, routed, other] = [] as unknown as [Pod, Pod, Pod];
  /** Datagrams that have reached the outside, with their source. */
  const recorded: { readonly text: string; readonly source: string }[] = [];
  let sent = 0;

  const viewOf = (pods: readonly Pod[], leaving: readonly Pod[] = []): readonly HostItem[] => [
    ...OWN_ITEMS,
    ...pods.flatMap((pod) => podItems(pod, leaving.includes(pod) ? SCOPE : undefined)),
  ];
  const dipsOf = (pods: readonly Pod[]) => [...OWN_DIPS, ...pods.flatMap(({ dips }) => dips)];
  async function start(pods: readonly Pod[], leaving: readonly Pod[] = [], roster?: Roster | "later"): Promise<void> {
    const options = { config: CONFIG, dips: dipsOf(pods), items: viewOf(pods, leaving), log: silentLog };
    agent = await BareAgent.start({ ...options, expectsRoster: roster !== undefined });
    if (typeof roster === "object") agent.io.setRoster(roster);
  }
  const hasTable = (): boolean => nft("list tables").includes("inet ananta\n");
  const tableHas = (text: string): Promise<void> =>
    eventually(() => expect(hasTable() ? nft("list table inet ananta") : "").toContain(text));
  /** Waits until the table sends flows of the pod through a VIP. */
  const leaves = ({ dips }: Pick<Pod, "dips">): Promise<void> =>
    eventually(() => {
      const rules = hasTable() ? nft("list chain inet ananta leaving").replaceAll(/,\n/g, ",") : "";
      expect(rules).toMatch(new RegExp(`${dips[0]!.mac}.*goto by_vip`));
    });
  const sourceOf = async (from: Pick<Pod, "network">, to: string): Promise<string> =>
    (await site.call(from.network, to, SERVICE)).peer.address;
  const sourcesOf = (text: string): string[] =>
    recorded.filter((each) => each.text === text).map(({ source }) => source);
  function send(socket: Socket, to: string): string {
    const text = `${++sent}`;
    socket.send(text, RECORDER, to);
    return text;
  }
  /** Returns the source with which one datagram arrives. */
  async function sourceOfDatagram(socket: Socket, to: string): Promise<string> {
    const text = send(socket, to);
    return until(() => sourcesOf(text)[0]);
  }
  /** A later datagram to an address that is not held shows that the first one would have arrived. */
  async function expectHeld(pod: Pod): Promise<void> {
    for (const family of FAMILIES) {
      const socket = await site.udp(pod.network, family);
      const text = send(socket, CLIENT[family]);
      expect(await sourceOfDatagram(socket, EXCEPTED[family])).toBe(NODE[family]);
      expect(sourcesOf(text)).toEqual([]);
    }
  }
  async function expectAlive(calls: readonly Call[]): Promise<void> {
    for (const call of calls) expect(await call.echo("still here")).toBe("still here");
  }
  const each = (): (readonly [Pod, Family])[] =>
    [bridged, routed].flatMap((pod) => FAMILIES.map((family) => [pod, family] as const));
  const invalidPackets = (): number => Number(/packets (\d+)/.exec(nft("list chain inet node forward"))![1]);

  beforeAll(async () => {
    site = new RoutedSite();
    [bridged, routed, other] = [site.plug("bridge", 2), site.plug("veth", 2), site.plug("bridge", 3)];
    await site.serve(site.outside, CLIENT);
    await site.serve(site.host, NODE);
    for (const { network, addresses } of [bridged, routed, other]) await site.serve(network, addresses);
    for (const family of FAMILIES)
      (await site.udp(site.outside, family, RECORDER)).on("message", (message, { address }) =>
        recorded.push({ text: message.toString(), source: address }),
      );
  });
  afterEach(async () => {
    await site.hangUp();
    agent.kill();
    removeFromInterfaces();
  });
  afterAll(() => site.close());

  it("see their clients through a VIP, beside the node's own DIP, and conntrack finds no invalid packet", async () => {
    await start([bridged, routed]);
    const before = invalidPackets();
    for (const { vips } of [bridged, routed, SERVER])
      for (const family of FAMILIES) {
        const call = await site.call(site.outside, vips[family], 80);
        expect(call.peer.address).toBe(CLIENT[family]);
        expect(await call.hashOfEcho(BYTES)).toBe(HASH);
        expect(await site.ask(site.outside, vips[family], 80)).toBe(CLIENT[family]);
      }
    expect(invalidPackets()).toBe(before);
    expect(hasTable()).toBe(false);
    const hook = new TcHook(ifNameToIndex(`pod${routed.number}`), "egress", undefined, 0xa17b);
    expect(hook.positionOf("ananta_leaving")).toBe("gone");
  });

  it("serve a client that calls from one port directly and through a VIP in turn, despite TIME-WAIT", async () => {
    await start([routed]);
    const server = createServer((socket) => socket.on("error", () => undefined).end("hello"));
    await (
      await routed.network.open(() => ({ ready: once(server.listen(SECOND_SERVICE), "listening") }))
    ).ready;
    onTestFinished(() => void server.close());
    // A SYN meets TIME-WAIT with older numbers about every second time, and then gets an ACK of the old connection.
    for (const family of FAMILIES)
      for (let turn = 0; turn < 5; turn++) {
        const ends = [
          { host: routed.addresses[family], port: SECOND_SERVICE },
          { host: routed.vips[family], port: 81 },
        ] as const;
        const [to, before] = turn % 2 === 0 ? ends : [ends[1], ends[0]];
        // Like a NAT that has forgotten the old connection, the client does not answer there with a reset.
        const rule = `${family === "ipv4" ? "ip" : "ip6"} daddr ${before.host} tcp flags rst drop`;
        const table = `table inet client { chain out { type filter hook output priority 0; ${rule}; }; }`;
        site.outside.run(() => nft(`flush ruleset; ${table}`));
        const from = { localAddress: CLIENT[family], localPort: 20_000 };
        const socket = await site.outside.open(() => connect({ ...to, ...from }));
        expect((await socket.toArray()).join("")).toBe("hello");
        await until("the client's port is free", () => socket.closed && !site.outside.run(() => hasSocketAt(20_000)));
      }
    site.outside.run(() => nft("flush ruleset"));
  });

  it("keep their other traffic, with and without an outbound VIP", async () => {
    await start([bridged, routed, other], [bridged]);
    await leaves(bridged);
    for (const [pod, family] of each()) {
      expect(await sourceOf(pod, CLIENT[family])).toBe(pod === bridged ? pod.vips[family] : NODE[family]);
      expect(await sourceOf(pod, EXCEPTED[family])).toBe(NODE[family]);
      expect(await sourceOf(pod, CLUSTER_IP[family])).toBe(NODE[family]);
      expect(await sourceOf(pod, other.addresses[family])).toBe(pod.addresses[family]);
      expect(await sourceOf(pod, NODE[family])).toBe(pod.addresses[family]);
      await expectAlive([await site.call(site.outside, pod.addresses[family], SERVICE)]);
      expect(await site.ask(site.outside, pod.addresses[family], SERVICE)).not.toContain("203.0.113.");
    }
  });

  it("are protected by the node's firewall, whose errors come from the VIP", async () => {
    await start([bridged, routed]);
    nft(`add rule inet node firewall tcp dport ${SERVICE} reject with icmpx port-unreachable`);
    try {
      for (const [{ vips }, family] of each())
        await expect(site.call(site.outside, vips[family], 80)).rejects.toThrow("ECONNREFUSED");
    } finally {
      nft("flush chain inet node firewall");
    }
  });

  it("exchange fragments, and tell clients of closed ports and of the MTU of their link", async () => {
    await start([bridged, routed]);
    for (const [{ vips, network }, family] of each()) {
      const client = await site.udp(site.outside, family);
      await new Promise<void>((resolve) => client.connect(81, vips[family], resolve));
      client.send("closed");
      expect(String((await once(client, "error"))[0])).toContain("ECONNREFUSED");
      const service = await site.udp(network, family, SECOND_SERVICE);
      service.on("message", (message: Buffer, from: RemoteInfo) => service.send(message, from.port, from.address));
      client.send(BYTES.subarray(0, 5_000));
      expect((await once(client, "message"))[0]).toHaveLength(5_000);
    }
    const narrow = site.plug("veth", 9);
    ip("link", "set", `pod${narrow.number}`, "mtu", "1300");
    agent.setDips(dipsOf([narrow]));
    agent.apply(viewOf([narrow]));
    for (const family of FAMILIES) {
      (await site.udp(site.outside, family)).send(BYTES.subarray(0, 1_400), 81, narrow.vips[family]);
      const route = (): string => execFileSync("ip", ["route", "get", narrow.vips[family]], { encoding: "utf8" });
      await eventually(() => expect(site.outside.run(route)).toContain("mtu 1300"));
    }
    site.unplug(narrow);
  });

  it("call each other by FastPath, and get the agent's resets, which conntrack accepts", async () => {
    await start([bridged, routed], [bridged]);
    await leaves(bridged);
    const before = invalidPackets();
    const calls: Call[] = [];
    for (const family of FAMILIES) {
      const call = await site.call(bridged.network, routed.vips[family], 80);
      expect(call.peer.address).toBe(bridged.vips[family]);
      const endOf = (pod: Pod, port: number) => ({
        vip: pod.vips[family],
        port,
        dip: NODE.ipv4,
        dipId: podDipId(pod, family),
      });
      const mux = { muxId: MUX_ID, address: CONFIG.router!, addressIpv6: CONFIG.routerIpv6! };
      const ends = { initiator: endOf(bridged, call.peer.port), responder: endOf(routed, 80) };
      const { received } = agent.dataplane.fastpath();
      for (const packet of redirects({ ...ends, mux, key: FASTPATH_KEY })) agent.hear(packet);
      await eventually(async () => {
        await expectAlive([call]);
        expect(agent.dataplane.fastpath().received).toBeGreaterThan(received + 1);
      });
      expect(await call.hashOfEcho(BYTES)).toBe(HASH);
      calls.push(await site.call(bridged.network, CLIENT[family], SERVICE));
    }
    expect(invalidPackets()).toBe(before);
    await expectAlive(calls);
    agent.dataplane.flows.reset({}, () => undefined);
    await eventually(() => expect(calls.map(({ socket }) => socket.destroyed)).toEqual([true, true]));
  });

  it("answer health checks", async () => {
    await start([bridged, routed]);
    const times = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1, unhealthyThreshold: 1 };
    const healthChecks = each().flatMap(([pod, family]) =>
      (["tcp", "udp"] as const).map((protocol, at): HostItem => {
        const ids = { poolId: (at + 1) as PoolId, dipId: podDipId(pod, family) };
        return { kind: "probe", ...ids, protocol, port: SERVICE, ...times, ...(at === 1 ? { send: "00" } : {}) };
      }),
    );
    agent.apply([...viewOf([bridged, routed]), ...healthChecks]);
    const states = (): boolean[] => agent.health.states().map(({ healthy }) => healthy);
    await eventually(() => expect(states()).toEqual(healthChecks.map(() => true)));
  });

  it("keep their connections while 250 other pods come and go, and without an agent", async () => {
    await start([bridged, routed, other], [bridged, routed], rosterOf([bridged, routed], [other]));
    await leaves(routed);
    const calls: Call[] = [await site.call(site.outside, SERVER.vips.ipv4, 80)];
    for (const [{ vips, network }, family] of each())
      calls.push(await site.call(site.outside, vips[family], 80), await site.call(network, CLIENT[family], SERVICE));
    await expectAlive(calls);
    agent.dataplane.offloadFlows(performance.now());
    const crowd = Array.from({ length: 250 }, (_, at) => ({
      ...other.dips[0]!,
      address: `10.244.3.${at + 1}` as IpAddress,
      mac: `02:00:00:00:03:${at.toString(16).padStart(2, "0")}`,
    }));
    const view = viewOf([bridged, routed], [bridged, routed]);
    const crowdItems = crowd.flatMap(({ address, locator, tenant }, at): HostItem[] => [
      { kind: "dip", dipId: (1_000 + at) as DipId, address, locator, tenant },
      { kind: "outbound", dipId: (1_000 + at) as DipId, vipId: 99 as VipId, vip: other.vips.ipv4, ...SCOPE },
    ]);
    agent.setDips([...dipsOf([bridged, routed]), ...crowd]);
    agent.apply([...view, ...crowdItems]);
    await leaves({ dips: crowd.slice(-1) });
    await expectAlive(calls);
    agent.setDips(dipsOf([bridged, routed]));
    agent.apply(view);
    agent.stop();
    await expectAlive(calls);
    await expectHeld(bridged);
    await start([bridged, routed], [bridged, routed], "later");
    await expectAlive(calls);
    await eventually(() => expect(agent.io.problem).toBe("the roster has not been read yet"));
    await leaves(bridged);
    expect(await sourceOf(bridged, CLIENT.ipv4)).toBe(bridged.vips.ipv4);
  });

  it.each(["bridge", "veth"] as const)("are held until they have a VIP or are released, behind a %s", async (kind) => {
    const first = site.plug(kind, 7, NODE);
    await start([], [], rosterOf([]));
    await tableHas("drop");
    await expectHeld(first); // not found yet
    agent.setDips(dipsOf([first]));
    agent.apply(viewOf([first]));
    agent.io.setRoster(rosterOf([first]));
    await tableHas(first.dips[0]!.mac!);
    await expectHeld(first);
    agent.apply(viewOf([first], [first]));
    await leaves(first);
    for (const family of FAMILIES) expect(await sourceOf(first, CLIENT[family])).toBe(first.vips[family]);
    await site.hangUp();
    site.unplug(first);
    const second = site.plug(kind, 7);
    ip("neigh", "flush", "dev", "cni0");
    await expectHeld(second); // the agent still takes the address for that of the first one
    agent.setDips(dipsOf([second]));
    agent.apply(viewOf([second]));
    agent.io.setRoster(rosterOf([], [second]));
    await tableHas(second.dips[0]!.mac!);
    for (const family of FAMILIES) expect(await sourceOf(second, CLIENT[family])).toBe(NODE[family]);
    await site.hangUp();
    site.unplug(second);
  });

  it("are held, and call other pods with their own address, where the roster does not know their networks", async () => {
    const [node, router, remote] = ["10.9.0.77", "10.9.0.1", "10.244.7.7"];
    const overlaid = "10.244.8.2";
    const addOverlay = (own: string, other: string): void => {
      ip(..."link add overlay up type vxlan id 1 dstport 8472 remote".split(" "), other);
      onTestFinished(() => void spawnSync("ip", ["link", "delete", "overlay"]));
      ip("address", "add", `${own}/30`, "dev", "overlay");
    };
    addOverlay("10.244.8.1", router);
    site.outside.run(() => addOverlay(overlaid, NODE.ipv4));
    ip("route", "add", "10.244.9.0/24", "via", overlaid);
    const known = rosterOf([bridged]);
    const nodes = [`${node}/32`, `${router}/32`];
    await start([bridged], [bridged], { ...known, hold: { ...known.hold, sources: [] }, nodes });
    await leaves(bridged);
    site.outside.run(() => [node, remote].map((address) => ip("address", "add", address, "dev", "lo")));
    ip("route", "add", remote, "via", node, "dev", "eth0", "onlink");
    const socket = await site.udp(bridged.network, "ipv4");
    for (const pod of [remote, overlaid]) expect(await sourceOfDatagram(socket, pod)).toBe(bridged.addresses.ipv4);
    expect(await sourceOfDatagram(socket, CLIENT.ipv4)).toBe(bridged.vips.ipv4);
    for (const family of FAMILIES)
      expect(await sourceOf(bridged, routed.addresses[family])).toBe(bridged.addresses[family]);
    await expectHeld(routed);
    await expectHeld(other);
  });

  it("move their datagrams to a VIP that comes and goes, and lose their masqueraded connections", async () => {
    await start([bridged]);
    const sockets = { ipv4: await site.udp(bridged.network, "ipv4"), ipv6: await site.udp(bridged.network, "ipv6") };
    async function moveTo(sources: Addresses): Promise<void> {
      for (const family of FAMILIES) {
        const texts: string[] = [];
        await eventually(() => {
          texts.push(send(sockets[family], CLIENT[family]));
          expect(texts.flatMap(sourcesOf)).toContain(sources[family]);
        });
      }
    }
    await moveTo(NODE);
    const call = await site.call(bridged.network, CLIENT.ipv4, SERVICE);
    agent.apply(viewOf([bridged], [bridged]));
    await moveTo(bridged.vips);
    expect(await call.echo("still here")).toBeUndefined();
    agent.apply(viewOf([bridged]));
    await moveTo(NODE);
    expect(hasTable()).toBe(false);
  });

  it.for(["iptables-nft", "iptables-legacy"])(
    "leave with their VIP although %s masquerades",
    async (program, { skip }) => {
      const rule = (verb: string): boolean =>
        spawnSync(program, [
          "-w",
          "-t",
          "nat",
          verb,
          "POSTROUTING",
          "-s",
          "10.244.0.0/16",
          "-o",
          "eth0",
          "-j",
          "MASQUERADE",
        ]).status === 0;
      await start([bridged, routed], [bridged]);
      if (!rule("-A")) skip(`${program} does not work here`);
      nft("delete table inet masquerading");
      try {
        await leaves(bridged);
        expect(await sourceOf(bridged, CLIENT.ipv4)).toBe(bridged.vips.ipv4);
        expect(await sourceOf(routed, CLIENT.ipv4)).toBe(NODE.ipv4);
      } finally {
        rule("-D");
        nft(MASQUERADE);
      }
    },
  );

  it("get their table back after a flush, and the agent reports when it cannot write it", async () => {
    await start([bridged], [bridged], rosterOf([bridged]));
    await leaves(bridged);
    nft(`flush ruleset; ${NODE_RULES}`);
    await leaves(bridged);
    const { PATH } = process.env;
    nft("flush chain inet ananta unmasqueraded");
    vi.stubEnv("PATH", "/nowhere");
    try {
      await eventually(() => expect(agent.io.problem).toContain("the program nft is not in PATH"));
      await expectHeld(bridged); // its packets are masqueraded, and the program drops them
    } finally {
      vi.stubEnv("PATH", PATH);
    }
    await eventually(() => expect(agent.io.problem).toBeNull());
    agent.kill();
    expect(removeFromInterfaces()).toContain("nftables table ananta");
    expect(hasTable()).toBe(false);
    const state = ["route", "neigh"].map((what) => execFileSync("ip", ["-6", what], { encoding: "utf8" }));
    expect(state.join()).not.toContain("a9fe:640");
  });

  it("leave the calls of the node itself alone that no VIP of its own covers", async () => {
    await start([bridged]);
    const outbound = items().filter((item) => item.kind === "outbound" && OWN_IDS.includes(item.dipId));
    agent.apply([...viewOf([bridged]), ...outbound.map((item) => ({ ...item, ...SCOPE }))]);
    for (const family of FAMILIES) {
      expect(await sourceOf({ network: site.host }, CLIENT[family])).toBe(SERVER.vips[family]);
      expect(await sourceOf({ network: site.host }, EXCEPTED[family])).toBe(NODE[family]);
    }
  });
});
