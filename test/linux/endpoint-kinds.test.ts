/** The kernel of a host serves each kind of endpoint as the pipeline does, and needs no agent for that. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import { createRandom } from "../../lib/core/random.js";
import { type HostItem, regionGroup, type SecurityRuleItem } from "../../lib/dataplane/host-items.js";
import { otherPortOf } from "../../lib/dataplane/kernel-ports.js";
import {
  AgentBench,
  DIP,
  endpointItem,
  MUX,
  outboundItem,
  rangeItem,
  upsert,
  VIP,
} from "../agent/dataplane/agent-kit.js";
import { encapsulate, read, SEED, tcp, udp } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS, BACKENDS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { wide, widened } from "./wide.js";

const OTHER_VIP = "203.0.113.11";
const CLIENT = "198.51.100.7:40000";
/** The ports that a backend sees instead of that of `CLIENT`. */
const [SUBSTITUTE, SECOND_SUBSTITUTE] = [otherPortOf(40_000, 1), otherPortOf(40_000, 2)];
const TERM = { poolId: 1 as PoolId, epoch: 1 };
const rule = (peer: string, action: "allow" | "deny", ports: readonly string[] = []): SecurityRuleItem => ({
  direction: "in",
  protocol: "all",
  ports,
  peer,
  action,
  priority: action === "deny" ? 1 : 2,
});
/** Offset of a sequence number that is far outside a connection's window. */
const STRAY = 900_000_000;
/** Offset of the sequence numbers of a later connection. */
const NEW = 4_000_000;

describe.skipIf(!isRoot).each(["ipv4", "ipv6"] as const)(`endpoints with %s (${needsRoot})`, (family) => {
  const { dipId, locator } = BACKENDS[family];
  const isIpv6 = family === "ipv6";
  const inFamily = (packet: Uint8Array): Uint8Array => (isIpv6 ? widened(packet) : packet);
  const prefix = (address: string, bits: number): string =>
    isIpv6 ? `${wide(address)}/${96 + bits}` : `${address}/${bits}`;
  const everybody = isIpv6 ? "::/0" : "0.0.0.0/0";
  let kernel: HostKernel;
  let hosts: readonly [withKernel: KernelHost, reference: AgentBench];

  const ofFamily = (item: HostItem, more: object = {}): HostItem => ({
    ...item,
    ...("vip" in item && isIpv6 ? { vip: wide(item.vip) } : {}),
    ...more,
  });
  const endpoint = (port: number, dipPort: number, more: object = {}, vip = VIP): readonly HostItem[] =>
    ([6, 17] as const).map((protocol) => ofFamily(endpointItem(port, dipPort, dipId, vip, protocol), more));
  const SHARED = [...endpoint(80, 8_080), ...endpoint(80, 8_080, {}, OTHER_VIP)];
  const owner = { kind: "owner", poolId: TERM.poolId, dipId, locator: locator as IpAddress } as const;
  const limitedTo = (maxConnections: number): readonly HostItem[] => [
    ...endpoint(80, 8_080),
    ofFamily({ kind: "rule", poolId: TERM.poolId, vipId: 1 as VipId, vip: VIP as IpAddress, port: 80, dispatch: {} }),
    { ...owner, maxConnections },
  ];

  function start(items: readonly HostItem[]): void {
    const all = [...BACKEND_ITEMS, ...items];
    hosts = [new KernelHost(kernel, all), new AgentBench(all)];
    for (const host of hosts) host.agent.gates.grant({ ...TERM, dipId }, host.nowMs + 60_000);
    kernel.nowMs = hosts[0].nowMs;
    tick();
  }

  /** Returns the packets that both hosts send. */
  function same(action: (host: AgentBench) => { toWire: readonly Uint8Array[]; toBackend: readonly Uint8Array[] }) {
    const [actual, expected] = [action(hosts[0]), action(hosts[1])];
    expect(actual).toEqual(expected);
    return [...expected.toBackend, ...expected.toWire];
  }
  function tick(ms = 20): void {
    kernel.nowMs += ms;
    same((host) => host.elapse(ms));
  }
  const tunnelled = (packet: Uint8Array): Uint8Array => encapsulate(inFamily(packet), MUX, locator);
  const both = {
    request: (packet: Uint8Array) => same((host) => host.wireTo(dipId, tunnelled(packet)))[0] ?? null,
    answer: (packet: Uint8Array) => same((host) => host.fromBackendOf(dipId, inFamily(packet)))[0] ?? null,
  };
  const alone = {
    request: (packet: Uint8Array) => kernel.fromWire(dipId, tunnelled(packet)),
    answer: (packet: Uint8Array) => kernel.fromBackend(dipId, inFamily(packet)),
  };
  /** The kernel and its agent, without the comparison. */
  const withAgent = {
    request: (packet: Uint8Array) => hosts[0].wireTo(dipId, tunnelled(packet)).toBackend[0] ?? null,
    answer: (packet: Uint8Array) => hosts[0].fromBackendOf(dipId, inFamily(packet)).toWire[0] ?? null,
  };
  function stall(): void {
    kernel.isAgentLate = true;
    kernel.nowMs += 10_000;
  }

  const portsOf = (packet: Uint8Array | null): string =>
    packet === null ? "none" : [...read(packet).flow.matchAll(/:(\d+)(?: |$)/g)].map(([, port]) => port).join(" > ");

  /** Steps of a connection. Each returns the ports of its translated packets. `seen`: the client at the backend. */
  function connection(by: typeof alone, vip: string, backend: string, client = CLIENT, seen = client) {
    const numbers = (own: number, other: number) => ({ sequence: 100 + own, acknowledgement: 100 + other });
    const fromClient = (flags: string, own: number, other: number): string =>
      portsOf(by.request(tcp(client, vip, flags, numbers(own, other))));
    const fromBackend = (flags: string, own: number, other: number): string =>
      portsOf(by.answer(tcp(backend, seen, flags, numbers(own, other))));
    return {
      fromClient,
      fromBackend,
      open: () => [fromClient("S", 0, 0), fromBackend("SA", 0, 1), fromClient("A", 1, 1)],
      talk: () => [fromClient("A", 1, 1), fromBackend("A", 1, 1)],
      close: () => [fromBackend("FA", 1, 1), fromClient("FA", 1, 2), fromBackend("A", 2, 2)],
    };
  }
  const openFlows = (host: AgentBench = hosts[0]): number =>
    host.agent.findFlows({ state: "open", protocol: 6 }, 1_000, host.nowMs).flows.length;

  beforeEach(() => void (kernel = new HostKernel()));
  afterEach(() => kernel.close());

  const region = { kind: "group", group: regionGroup("default"), rules: [rule(prefix("198.51.100.0", 24), "allow")] };
  const gate = { kind: "gate", poolId: TERM.poolId, dipId, active: { epoch: 1, dipId, fenced: true } };
  const FENCED = [...endpoint(80, 8_080, { poolId: TERM.poolId }), gate as HostItem];
  const KINDS = [
    { kind: "a shared port", items: SHARED, backend: `${DIP}:8080` },
    { kind: "floating IP", items: endpoint(80, 80, { floating: true }), backend: `${VIP}:80` },
    { kind: "all ports", items: endpoint(0, 0), backend: `${DIP}:80` },
    { kind: "a range of 60,000", items: endpoint(10, 10, { endPort: 60_009 }), backend: `${DIP}:80` },
    { kind: "a port beside all", items: [...endpoint(0, 0), ...endpoint(80, 8_080)], backend: `${DIP}:8080` },
    {
      kind: "one region",
      items: [...endpoint(80, 80, { regionOnly: true }), region as HostItem],
      backend: `${DIP}:80`,
    },
    { kind: "a limit", items: limitedTo(10), backend: `${DIP}:8080` },
    { kind: "a fence", items: FENCED, backend: `${DIP}:8080` },
  ];

  it.each(KINDS)("with $kind get the packets that the pipeline would send", ({ items, backend }) => {
    start(items);
    const steps = connection(both, `${VIP}:80`, backend);
    expect([...steps.open(), ...steps.talk(), ...steps.close()]).not.toContain("none");
    expect([both.request(udp(CLIENT, `${VIP}:80`)), both.answer(udp(backend, CLIENT))]).not.toContain(null);
    tick();
    expect(kernel.translated).toBe(10);
    const [actual, expected] = hosts.map(({ agent }) => agent.telemetry.counters());
    expect(actual).toEqual(expected);
  });

  it.each(KINDS)("with $kind serve while the agent is stalled, which then lists what is open", ({ items, backend }) => {
    start(items);
    stall();
    const [ending, staying] = [1, 2].map((n) => connection(alone, `${VIP}:80`, backend, `198.51.100.${n}:2000`));
    expect([...ending!.open(), ...staying!.open()]).not.toContain("none");
    kernel.nowMs += 10_000;
    expect([...ending!.close(), ...staying!.talk()]).not.toContain("none");
    expect([alone.request(udp(CLIENT, `${VIP}:80`)), alone.answer(udp(backend, CLIENT))]).not.toContain(null);
    hosts[0].elapse(20);
    expect([openFlows(), hosts[0].drops()]).toEqual([1, {}]);
  });

  it("for one region take no client of another, and those inside the site", () => {
    const inside = { kind: "internal", prefix: prefix("192.168.0.0", 16) } as const;
    start([...endpoint(80, 80, { regionOnly: true }), region as HostItem, inside]);
    stall();
    const takes = (client: string): boolean => alone.request(tcp(`${client}:2000`, `${VIP}:80`, "S")) !== null;
    expect(["198.51.100.1", "198.51.101.1", "192.168.0.1"].map(takes)).toEqual([true, false, true]);
  });

  it("with a fence take no packet after the lease, also of a new connection", () => {
    start(FENCED);
    const steps = connection(alone, `${VIP}:80`, `${DIP}:8080`);
    stall();
    expect(steps.open()).not.toContain("none");
    kernel.nowMs += 50_000;
    const next = connection(alone, `${VIP}:80`, `${DIP}:8080`, "198.51.100.8:2000");
    expect([steps.fromClient("A", 1, 1), next.fromClient("S", 0, 0)]).toEqual(["none", "none"]);
  });

  it(`for all ports follow security groups and other rules at each port (seed ${SEED})`, () => {
    const random = createRandom(SEED);
    const rules = [rule(everybody, "deny", ["22", "1000-1999", "65535"]), rule(everybody, "allow")];
    start([
      { kind: "group", group: "default/all", rules },
      ...endpoint(0, 0, { groups: ["default/all"] }),
      ...endpoint(443, 8_443),
      ...endpoint(5_000, 5_000, { ended: true }),
      ...endpoint(1_500, 1_500, { endPort: 2_500 }),
    ]);
    const edges = [1, 22, 443, 1_000, 1_500, 1_999, 2_500, 5_000, 8_443, 65_535].flatMap((port) => [
      port - 1,
      port,
      port + 1,
    ]);
    const ports = [...edges, ...Array.from({ length: 100 }, () => random.below(65_536))];
    for (const [number, port] of ports.filter((each) => each > 0 && each < 65_536).entries()) {
      const [client, vip] = [`198.51.100.7:${2_000 + number}`, `${VIP}:${port}`];
      for (const packet of [tcp(client, vip, "S"), udp(client, vip)])
        expect(both.request(packet) !== null, `port ${port}`).toBe(hosts[0].tookLast);
    }
  });

  it("for all ports leave their backend its outbound calls by the same VIP, also while the agent is stalled", () => {
    const ranges = ([6, 17] as const).map((protocol) => ofFamily(rangeItem(1_300, dipId, protocol)));
    start([...endpoint(0, 0), ofFamily(outboundItem(dipId)), ...ranges]);
    hosts[0].elapse(20);
    stall();
    const [own, partner] = [`${DIP}:50000`, "192.0.2.9:443"];
    for (const [call, reply] of [
      [tcp(own, partner, "S", { sequence: 1 }), (to: string) => tcp(partner, to, "SA", { acknowledgement: 2 })],
      [udp(own, partner), (to: string) => udp(partner, to)],
    ] as const) {
      const port = Number.parseInt(portsOf(alone.answer(call)));
      expect([port >> 3, portsOf(alone.request(reply(`${VIP}:${port}`)))]).toEqual([1_300, "443 > 50000"]);
    }
  });

  describe("that share a port", () => {
    const pair = (by: typeof alone) =>
      [
        connection(by, `${VIP}:80`, `${DIP}:8080`),
        connection(by, `${OTHER_VIP}:80`, `${DIP}:8080`, CLIENT, `198.51.100.7:${SUBSTITUTE}`),
      ] as const;
    const TURNED = [`${SUBSTITUTE} > 8080`, "80 > 40000"];
    beforeEach(() => start(SHARED));

    it.each([0, 300, 5_000])("show another port of a client whose first connection is %i ms old", (ms) => {
      const [first, second] = pair(both);
      first.open();
      for (const step of [20, ms]) tick(step);
      expect([second.open().slice(0, 2), hosts[0].tookLast]).toEqual([TURNED, true]);
      for (const step of [20, 2_000]) tick(step);
      expect([first.talk(), second.talk()]).toEqual([["40000 > 8080", "80 > 40000"], TURNED]);
      for (const steps of [first, second]) steps.close();
      tick();
      expect(openFlows()).toBe(0);
    });

    it("do so without the agent, which then continues both connections", () => {
      stall();
      for (const steps of pair(alone)) expect(steps.open()).not.toContain("none");
      for (const steps of pair({
        request: (packet) => hosts[1].wireTo(dipId, tunnelled(packet)).toBackend[0]!,
        answer: (packet) => hosts[1].fromBackendOf(dipId, inFamily(packet)).toWire[0]!,
      }))
        steps.open();
      kernel.isAgentLate = false;
      for (const step of [20, 2_000]) tick(step);
      expect([pair(both)[1].talk(), openFlows()]).toEqual([TURNED, 2]);
    });

    it("show the client's own port some seconds after its other connection has ended", () => {
      const first = connection(both, `${VIP}:80`, `${DIP}:8080`);
      first.open();
      first.close();
      for (const ms of [20, 7_000]) tick(ms);
      expect(connection(both, `${OTHER_VIP}:80`, `${DIP}:8080`).open()[0]).toBe("40000 > 8080");
      expect(kernel.translated).toBe(9);
    });

    it("keep each VIP's connections out of the TIME-WAIT of the other's, when the client takes turns", () => {
      for (let round = 0; round < 3; round++) {
        const seen = pair(both).map((steps) => [steps.open()[0], steps.close()[1], hosts[0].tookLast]);
        expect(seen).toEqual(["40000 > 8080", TURNED[0]].map((ports) => [ports, ports, true]));
        tick(500);
      }
    });

    it("leave a client its next ports, which it uses soon", () => {
      for (const steps of pair(both)) steps.open();
      for (const port of [40_001, 40_002, 40_003])
        expect(connection(both, `${VIP}:80`, `${DIP}:8080`, `198.51.100.7:${port}`).open()[0]).toBe(`${port} > 8080`);
    });

    describe("when the client uses the port of a connection again that had a substitute,", () => {
      const seenAs = (port: number) =>
        connection(withAgent, `${OTHER_VIP}:80`, `${DIP}:8080`, CLIENT, `198.51.100.7:${port}`);
      const fromSubstitute = (by: typeof alone) =>
        connection(by, `${VIP}:80`, `${DIP}:8080`, `198.51.100.7:${SUBSTITUTE}`);

      /** Returns the steps of the new connection, whose SYN has met the TIME-WAIT of another one. */
      function meetTimeWait() {
        const [former, other] = [seenAs(SECOND_SUBSTITUTE), fromSubstitute(withAgent)];
        for (const steps of [pair(withAgent)[0], other]) expect(steps.open()).not.toContain("none");
        for (const ms of [20, 3_000]) tick(ms);
        expect(former.open()[0]).toBe(`${SECOND_SUBSTITUTE} > 8080`);
        for (const steps of [other, former]) steps.close();
        tick();
        const steps = seenAs(SUBSTITUTE);
        expect([steps.fromClient("S", NEW, 0), steps.fromBackend("A", STRAY, STRAY)]).toEqual(TURNED);
        return steps;
      }

      it("send its reset to the TIME-WAIT that has answered the SYN", () => {
        expect(meetTimeWait().fromClient("R", STRAY, 0)).toBe(TURNED[0]);
      });

      it("send the ACK where the agent has sent the copy of the SYN", () => {
        const steps = meetTimeWait();
        steps.fromClient("R", STRAY, 0);
        const ports = steps.fromClient("S", NEW, 0);
        expect(seenAs(Number.parseInt(ports)).fromBackend("SA", 0, NEW + 1)).toBe("80 > 40000");
        expect([steps.fromClient("A", NEW + 1, 1), steps.fromClient("PA", NEW + 1, 1)]).toEqual([ports, ports]);
      });

      it("still deliver the last segments of the former connection without the agent", () => {
        stall();
        const [first, second] = pair(alone);
        for (const steps of [first, second]) steps.open();
        second.close();
        expect([second.fromClient("FA", 1, 2), second.fromClient("A", 2, 2)]).toEqual([TURNED[0], TURNED[0]]);
      });

      it("choose another one if an open connection has taken the former", () => {
        const [first, second] = pair(both);
        for (const steps of [first, second]) steps.open();
        second.fromClient("FA", 1, 1); // after the client's close, the agent keeps the entry for a minute
        second.fromBackend("FA", 1, 2);
        second.fromClient("A", 2, 2);
        for (const ms of [20, 7_000]) tick(ms);
        expect(fromSubstitute(both).open()[0]).toBe(TURNED[0]);
        expect(second.fromClient("S", NEW, 0)).toBe(`${SECOND_SUBSTITUTE} > 8080`);
      });
    });

    it("keep the ports of a connection through a stray reset", () => {
      const [first, second] = pair(both);
      first.open();
      first.fromClient("R", STRAY, 0);
      expect(second.open().slice(0, 2)).toEqual(TURNED);
      expect(first.talk()).toEqual(["40000 > 8080", "80 > 40000"]);
    });

    it.each([
      { reset: "a stray reset", number: STRAY, answer: "80 > 40000" },
      { reset: "a reset after lost data", number: 6_000_000, answer: "none" },
    ])("translate as $answer for a connection without an entry, after $reset", ({ number, answer }) => {
      kernel.hasEmptyBuckets = true;
      const steps = connection(alone, `${OTHER_VIP}:80`, `${DIP}:8080`);
      expect([steps.fromClient("S", 0, 0), steps.fromBackend("SA", 0, 1)]).not.toContain("none");
      expect(steps.fromClient("R", number, 0)).toBe("40000 > 8080");
      kernel.nowMs += 60_000;
      hosts[0].elapse(20);
      expect(steps.fromBackend("A", 1, 1)).toBe(answer);
    });

    it("answer each datagram from the VIP that it was sent to", () => {
      for (const ms of [0, 20, 300, 5_000]) {
        tick(ms);
        const seen = [VIP, OTHER_VIP].map((vip) => portsOf(both.request(udp(CLIENT, `${vip}:80`))));
        expect([seen, hosts[0].tookLast]).toEqual([["40000 > 8080", TURNED[0]], true]);
        for (const port of [40_000, SUBSTITUTE]) both.answer(udp(`${DIP}:8080`, `198.51.100.7:${port}`));
      }
    });

    it("spare an open connection that only the agent knows", () => {
      const [first, second] = pair(both);
      for (const host of hosts) host.agent.watch([{ isAll: true, vip: null, dipIds: new Set<DipId>(), locators: [] }]);
      first.open();
      for (const host of hosts) host.agent.watch([]);
      expect(pair(alone)[1].fromClient("S", 0, 0)).toBe("40000 > 8080");
      hosts[1].wireTo(dipId, tunnelled(tcp(CLIENT, `${OTHER_VIP}:80`, "S", { sequence: 100 })));
      // The backend answers such a SYN with the numbers of the open connection.
      expect([first.fromBackend("A", 1, 1), hosts[0].tookLast]).toEqual(["80 > 40000", false]);
      expect(second.open().slice(0, 2)).toEqual(TURNED);
    });

    describe("and a connection that only the agent knows, which the backend has closed,", () => {
      function halfClosed() {
        const first = connection(withAgent, `${VIP}:80`, `${DIP}:8080`);
        hosts[0].agent.watch([{ isAll: true, vip: null, dipIds: new Set<DipId>(), locators: [] }]);
        first.open();
        hosts[0].agent.watch([]);
        first.fromBackend("FA", 1, 1);
        return first;
      }

      it("let its client finish", () => {
        const first = halfClosed();
        expect(pair(withAgent)[1].open().slice(0, 2)).toEqual(TURNED);
        expect([first.fromClient("FA", 1, 2), first.fromBackend("A", 2, 2)]).toEqual(["40000 > 8080", "80 > 40000"]);
      });

      it("do so after a minute, too", () => {
        const first = halfClosed();
        for (const ms of [20, 60_000]) tick(ms);
        expect(pair(withAgent)[1].open().slice(0, 2)).toEqual(TURNED);
        expect(first.fromClient("FA", 1, 2)).toBe("40000 > 8080");
      });

      it("do not wait for a late agent", () => {
        halfClosed();
        stall();
        expect(connection(alone, `${OTHER_VIP}:80`, `${DIP}:8080`).open()).not.toContain("none");
      });
    });

    it("keep a connection without an entry through a change of other endpoints", () => {
      kernel.hasEmptyBuckets = true;
      const steps = connection(alone, `${OTHER_VIP}:80`, `${DIP}:8080`);
      expect([steps.fromClient("S", 0, 0), steps.fromBackend("SA", 0, 1)]).not.toContain("none");
      hosts[0].change(...endpoint(81, 81).map(upsert));
      hosts[0].elapse(20);
      kernel.nowMs += 60_000;
      expect(steps.fromBackend("A", 1, 1)).toBe("80 > 40000");
    });
  });

  describe("with a limit", () => {
    const numbered = (number: number) =>
      connection(alone, `${VIP}:80`, `${DIP}:8080`, `198.51.100.7:${2_000 + number}`);
    const opens = (number: number): boolean => numbered(number).open()[0] !== "none";

    it.each(["pending", "offloaded"])("keep it without the agent, and use the seat of a %s connection again", (age) => {
      start(limitedTo(2));
      expect(opens(0)).toBe(true);
      for (const ms of age === "offloaded" ? [20, 300] : []) hosts[0].elapse(ms);
      stall();
      expect([1, 2].map(opens)).toEqual([true, false]);
      numbered(0).close();
      expect([3, 4].map(opens)).toEqual([true, false]);
      numbered(1).fromClient("R", 1, 0);
      expect([2, 5].map(opens)).toEqual([true, false]);
    });

    it("keep the seat of a pending connection through a stray reset", () => {
      start(limitedTo(1));
      stall();
      const steps = numbered(0);
      steps.fromClient("S", 0, 0);
      expect([steps.fromClient("R", STRAY, 0), opens(1)], "before the SYN-ACK").toEqual(["2000 > 8080", false]);
      steps.fromBackend("SA", 0, 1);
      expect([steps.fromClient("R", STRAY, 0), opens(2)]).toEqual(["2000 > 8080", false]);
      steps.fromClient("R", 1, 0);
      expect(opens(3)).toBe(true);
    });

    it("leave a handshake to the agent once its reservation has ended", () => {
      start(limitedTo(1));
      const slow = numbered(0);
      expect([slow.fromClient("S", 0, 0), slow.fromBackend("SA", 0, 1)]).not.toContain("none");
      for (const ms of [20, 300]) hosts[0].elapse(ms);
      expect([opens(1), slow.fromClient("A", 1, 1)]).toEqual([true, "none"]);
    });
  });
});
