import { describe, expect, it } from "vitest";
import type { DipId, IpAddress, VipId } from "../../../../lib/core/brands.js";
import { createRandom } from "../../../../lib/core/random.js";
import type { HostItem } from "../../../../lib/dataplane/host-items.js";
import { PacketBatch } from "../../../../lib/dataplane/packet-batch.js";
import { batchOf, read, SEED, tcp, udp } from "../../../packet/packet-kit.js";
import { AgentBench, DIP, HOST, outboundItem, rangeItem, remove, SMALL_LAYOUT, upsert, VIP } from "../agent-kit.js";

const REMOTE = "192.0.2.99:443";
const RANGE = 1_290;
const PORTS = Array.from({ length: 8 }, (_, i) => RANGE * 8 + i);
const vip = VIP as IpAddress;

/** VIP port with which a packet left, or 0. */
const portOf = (packets: readonly Uint8Array[]): number => {
  const flow = packets[0] === undefined ? "" : read(packets[0]).flow;
  expect(flow === "" || flow.startsWith(`${VIP}:`)).toBe(true);
  return flow === "" ? 0 : Number(flow.split(" ")[0]!.split(":")[1]);
};
const withRange = (...ranges: readonly number[]): AgentBench =>
  new AgentBench([...HOST, ...ranges.flatMap((range) => [rangeItem(range), rangeItem(range, 1, 17)])]);
const syn = (port: number, remote = REMOTE, timestamp?: number): Uint8Array =>
  tcp(`${DIP}:${port}`, remote, "S", { mss: 1_460, ...(timestamp === undefined ? {} : { timestamp }) });

describe("source NAT", () => {
  it("uses a port of an owned range, and translates the replies", () => {
    const bench = withRange(RANGE);
    const { toWire } = bench.fromBackend(syn(5_000));
    const port = portOf(toWire);
    expect(PORTS).toContain(port);
    expect(read(toWire[0]!)).toMatchObject({ flow: `${VIP}:${port} > ${REMOTE}`, mss: 1_428 });
    const back = bench.fromMux(tcp(REMOTE, `${VIP}:${port}`, "SA", { mss: 1_460 }));
    expect(back.toBackend.map(read)).toMatchObject([{ flow: `${REMOTE} > ${DIP}:5000`, flags: "SA", mss: 1_428 }]);
    expect(portOf(bench.fromBackend(tcp(`${DIP}:5000`, REMOTE, "A")).toWire)).toBe(port);
  });

  it("uses one port for many flows with different destinations (Ananta §3.5.1)", () => {
    const bench = withRange(RANGE);
    const perDestination = new Map<string, Set<number>>();
    for (let i = 0; i < 40; i++) {
      const remote = `192.0.2.${100 + (i % 5)}:443`;
      const used = perDestination.get(remote) ?? new Set();
      perDestination.set(remote, used.add(portOf(bench.fromBackend(syn(5_000 + i, remote)).toWire)));
    }
    expect([...perDestination.values()].map((used) => used.size)).toEqual([8, 8, 8, 8, 8]);
  });

  it("accepts packets only from the remote of a flow", () => {
    const bench = withRange(RANGE);
    const port = portOf(bench.fromBackend(syn(5_000)).toWire);
    expect(bench.fromMux(tcp("192.0.2.66:443", `${VIP}:${port}`, "SA")).toBackend).toEqual([]);
    expect(bench.drops()).toEqual({ no_snat_flow: 1 });
  });

  it("translates UDP, and releases the port soon after the reply to a query", () => {
    const bench = withRange(RANGE);
    const port = portOf(bench.fromBackend(udp(`${DIP}:5000`, "192.0.2.53:53")).toWire);
    expect(bench.fromMux(udp("192.0.2.53:53", `${VIP}:${port}`)).toBackend.map(read)).toMatchObject([
      { flow: `192.0.2.53:53 > ${DIP}:5000` },
    ]);
    bench.elapse(9_999);
    expect(bench.agent.telemetry.gauges().flows).toBe(1);
    bench.elapse(1);
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
  });

  it("takes the next VIP when the first has no port left", () => {
    const second = "203.0.113.11";
    const bench = new AgentBench([...HOST, outboundItem(1, second), rangeItem(RANGE), rangeItem(RANGE, 1, 6, second)]);
    const sources = Array.from({ length: 16 }, (_, i) => read(bench.fromBackend(syn(5_000 + i)).toWire[0]!).source);
    expect(sources.filter((source) => source === VIP)).toHaveLength(8);
    expect(sources.filter((source) => source === second)).toHaveLength(8);
  });
});

describe("a flow without a port", () => {
  it("waits, leaves when ports come, and its repeated SYN is not held twice", () => {
    const bench = new AgentBench();
    expect(bench.fromBackend(syn(5_000), syn(5_000), syn(5_001))).toEqual({ toWire: [], toBackend: [] });
    expect(bench.agent.snatWaited()).toBe(2);
    expect(bench.drops()).toEqual({ already_held: 1 });
    expect(bench.agent.snatDemand(bench.nowMs)).toMatchObject([
      { dipId: 1, protocol: 6, portsOwned: 0, waiting: 2 },
      { dipId: 1, protocol: 17, portsOwned: 0, waiting: 0 },
    ]);
    bench.change(upsert(rangeItem(RANGE)));
    const { toWire } = bench.elapse(0);
    expect(toWire.map((packet) => read(packet).flags)).toEqual(["S", "S"]);
    expect(new Set(toWire.map((packet) => portOf([packet]))).size).toBe(2);
    expect(bench.elapse(10_000).toBackend).toEqual([]);
  });

  it("waits for the next batch when ports come for more flows than one batch has room for", () => {
    const many = { held: 1_024, heldPerDip: 1_024 };
    const bench = new AgentBench(HOST, { layout: { ...SMALL_LAYOUT, ...many } });
    const remotes = Array.from({ length: 1_000 }, (_, at) => `192.0.${2 + (at >>> 8)}.${at & 255}:443`);
    for (const remote of remotes) bench.fromBackend(syn(5_000, remote));
    bench.change(upsert(rangeItem(RANGE)));
    const left = Array.from({ length: 5 }, () => bench.elapse(20).toWire.map(read)).flat();
    expect(left.map(({ flow }) => flow.split(" > ")[1])).toEqual(remotes);
    expect(bench.drops()).toEqual({});
  });

  // A capture passes on the packets of one event-loop turn one by one.
  it("leaves room for all packets that come in the same turn", () => {
    const many = { held: 1_024, heldPerDip: 1_024 };
    const bench = new AgentBench(HOST, { layout: { ...SMALL_LAYOUT, ...many } });
    const remote = (at: number): string => `192.0.${2 + (at >>> 8)}.${at & 255}:443`;
    for (let at = 0; at < 600; at++) bench.fromBackend(syn(5_000, remote(at)));
    bench.change(upsert(rangeItem(RANGE)));
    const out = new PacketBatch({ packets: 512 });
    for (let at = 600; at < 700; at++)
      bench.agent.processFromBackend(1 as DipId, batchOf(syn(5_000, remote(at))), bench.nowMs, out);
    expect(bench.drops()).toEqual({});
  });

  it("is refused even if a thousand others are refused with it", () => {
    const many = { held: 1_024, heldPerDip: 1_024 };
    const bench = new AgentBench(HOST, { layout: { ...SMALL_LAYOUT, ...many } });
    for (let port = 0; port < 1_000; port++) bench.fromBackend(syn(5_000 + port));
    bench.nowMs += 3_000;
    expect(Array.from({ length: 5 }, () => bench.elapse(20).toBackend).flat()).toHaveLength(1_000);
  });

  it("also leaves with the next packet, without waiting for the tick", () => {
    const bench = new AgentBench();
    bench.fromBackend(syn(5_000));
    bench.change(upsert(rangeItem(RANGE)));
    expect(bench.fromBackend(syn(5_001)).toWire).toHaveLength(2);
  });

  it("is refused after three seconds: TCP by a reset, UDP by port unreachable, both to the VM", () => {
    const bench = new AgentBench();
    bench.fromBackend(tcp(`${DIP}:5000`, REMOTE, "S", { sequence: 0xffff_ffff }), udp(`${DIP}:5000`, "192.0.2.53:53"));
    expect(bench.elapse(2_999)).toEqual({ toWire: [], toBackend: [] });
    const { toBackend, toWire } = bench.elapse(1);
    expect(toWire).toEqual([]);
    const [reset, unreachable] = toBackend.map(read);
    expect(reset).toMatchObject({ flow: `${REMOTE} > ${DIP}:5000`, flags: "RA" });
    expect([...reset!.body.subarray(8, 12)]).toEqual([0, 0, 0, 0]); // acknowledges the SYN: sequence + 1
    expect(unreachable).toMatchObject({ flow: `192.0.2.53 > ${DIP}`, protocol: 1 });
    expect([...unreachable!.body.subarray(0, 2)]).toEqual([3, 3]);
    expect(bench.drops()).toEqual({ snat_hold_expired: 2 });
  });

  it("is left to repeat its SYN when too many wait already, and refused at once if others have waited in vain", () => {
    const bench = new AgentBench();
    const burst = (): readonly string[] =>
      bench
        .fromBackend(...Array.from({ length: 10 }, (_, i) => syn(5_000 + i)))
        .toBackend.map((packet) => read(packet).flags);
    expect(burst()).toEqual([]);
    expect(bench.drops()).toEqual({ snat_hold_full: 2 });
    expect(bench.elapse(3_000).toBackend).toHaveLength(8);
    expect(burst()).toEqual(["RA", "RA"]);
  });

  it("never leaves untranslated", () => {
    const bench = new AgentBench();
    bench.fromBackend(syn(5_000), udp(`${DIP}:5000`, "192.0.2.53:53"), udp(`${DIP}:5000`, "192.0.2.53:53"));
    for (let i = 0; i < 100; i++) for (const packet of bench.elapse(100).toWire) expect(read(packet).source).toBe(VIP);
  });
});

describe("closing", () => {
  /** Opens a flow, returns its port. */
  const open = (bench: AgentBench, timestamp?: number): number => {
    const port = portOf(bench.fromBackend(syn(5_000, REMOTE, timestamp)).toWire);
    bench.fromMux(tcp(REMOTE, `${VIP}:${port}`, "SA", { sequence: 100, acknowledgement: 1 }));
    bench.fromBackend(tcp(`${DIP}:5000`, REMOTE, "A", { sequence: 1, acknowledgement: 101 }));
    return port;
  };
  const own = (flags: string, acknowledgement: number, timestamp?: number): Uint8Array =>
    tcp(`${DIP}:5000`, REMOTE, flags, {
      sequence: 1,
      acknowledgement,
      ...(timestamp === undefined ? {} : { timestamp }),
    });
  const remote = (port: number, flags: string, acknowledgement: number): Uint8Array =>
    tcp(REMOTE, `${VIP}:${port}`, flags, { sequence: 101, acknowledgement });
  const closeByOwn = (bench: AgentBench, port: number): void => {
    bench.fromBackend(own("FA", 101));
    bench.fromMux(remote(port, "FA", 2));
    bench.fromBackend(own("A", 102));
  };
  const closeByRemote = (bench: AgentBench, port: number, timestamp?: number): void => {
    bench.fromMux(remote(port, "FA", 1));
    bench.fromBackend(own("FA", 102, timestamp));
    bench.fromMux(remote(port, "A", 2));
  };
  const rows: readonly {
    description: string;
    when: (bench: AgentBench, port: number) => void;
    state: string;
    then: number;
  }[] = [
    { description: "by the own side", when: closeByOwn, state: "hold-closed-by-own-side", then: 5_000 },
    { description: "by the remote", when: closeByRemote, state: "hold-closed-by-remote", then: 65_000 },
    {
      description: "by both at once",
      when: (bench, port) => {
        bench.fromBackend(own("FA", 101));
        bench.fromMux(remote(port, "FA", 1));
        bench.fromBackend(own("A", 102));
        bench.fromMux(remote(port, "A", 2));
      },
      state: "hold-closed-by-remote",
      then: 65_000,
    },
    {
      description: "by a reset",
      when: (bench, port) => bench.fromMux(remote(port, "R", 0)),
      state: "hold-reset",
      then: 16_000,
    },
    {
      description: "by one FIN, and then nothing",
      when: (bench) => bench.fromBackend(own("FA", 101)),
      state: "closing",
      then: 7_440_000,
    },
  ];
  it.each(rows)("$description keeps the port for $then ms", ({ when, state, then }) => {
    const bench = withRange(RANGE);
    when(bench, open(bench));
    const states: string[] = [];
    bench.agent.flows.list(0, 10, bench.nowMs, (flows) => states.push(...flows.map((flow) => flow.state)));
    expect(states).toEqual([state]);
    bench.elapse(then - 1);
    expect(bench.agent.telemetry.gauges().flows).toBe(1);
    bench.elapse(1);
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
  });

  it("keeps the port also when an operator resets open flows, of which it is none", () => {
    const bench = withRange(RANGE);
    closeByRemote(bench, open(bench));
    bench.agent.flows.reset({}, (count) => expect(count).toBe(0));
    expect([bench.agent.telemetry.gauges().flows, bench.elapse(0)]).toEqual([1, { toWire: [], toBackend: [] }]);
  });

  it("without an answer to the SYN keeps the port for 30 s", () => {
    const bench = withRange(RANGE);
    bench.fromBackend(syn(5_000));
    bench.elapse(29_999);
    expect(bench.agent.telemetry.gauges().flows).toBe(1);
    bench.elapse(1);
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
  });

  it("restarts the time at a retransmitted FIN", () => {
    const bench = withRange(RANGE);
    const port = open(bench);
    closeByOwn(bench, port);
    bench.elapse(4_000);
    bench.fromMux(remote(port, "FA", 2));
    bench.elapse(4_999);
    expect(bench.agent.telemetry.gauges().flows).toBe(1);
  });

  it("does not end by a reset that the VM does not accept", () => {
    const bench = withRange(RANGE);
    const port = open(bench);
    bench.fromMux(remote(port, "R", 0));
    expect(portOf(bench.fromBackend(own("A", 101)).toWire)).toBe(port);
    bench.elapse(60_000);
    expect(portOf(bench.fromBackend(own("A", 101)).toWire)).toBe(port);
  });

  it("lets the VM use its port again: with another port while the remote waits, with the same one when it is safe", () => {
    const held = withRange(RANGE);
    const port = open(held);
    closeByRemote(held, port);
    expect(portOf(held.fromBackend(syn(5_000)).toWire)).not.toBe(port);
    const newer = withRange(RANGE);
    const stamped = open(newer, 1_000);
    closeByRemote(newer, stamped, 2_000);
    expect(portOf(newer.fromBackend(syn(5_000, REMOTE, 2_001)).toWire)).toBe(stamped);
    const own5s = withRange(RANGE);
    const first = open(own5s);
    closeByOwn(own5s, first);
    expect(portOf(own5s.fromBackend(syn(5_000)).toWire)).toBe(first);
  });
});

describe("port ranges", () => {
  it("are released only after a long time without use, and stopped before that", () => {
    const bench = withRange(RANGE, RANGE + 1);
    const port = portOf(bench.fromBackend(syn(5_000)).toWire);
    const used = port >> 3;
    const free = used === RANGE ? RANGE + 1 : RANGE;
    expect(bench.agent.releasableRanges(bench.nowMs, 60_000)).toEqual([]);
    bench.nowMs += 60_000;
    const releasable = bench.agent.releasableRanges(bench.nowMs, 60_000);
    expect(releasable.filter(({ protocol }) => protocol === 6)).toMatchObject([{ vip: VIP, range: free, dipId: 1 }]);
    expect(bench.agent.stopRange(vip, 6, used)).toBe(false);
    expect(bench.agent.stopRange(vip, 6, free)).toBe(true);
    expect(bench.agent.stoppedRanges()).toMatchObject([{ range: free, protocol: 6 }]);
    const ports = Array.from({ length: 7 }, (_, i) => portOf(bench.fromBackend(syn(6_000 + i)).toWire));
    expect(ports.every((other) => other >> 3 === used)).toBe(true);
    expect(bench.fromBackend(syn(7_000)).toWire).toEqual([]);
    bench.agent.resumeRange(vip, 6, free);
    expect(bench.elapse(0).toWire).toHaveLength(1);
  });

  it("that are recalled keep their flows, get no new ones, and can be returned once the flows have ended", () => {
    const bench = withRange(RANGE, RANGE + 1);
    const port = portOf(bench.fromBackend(syn(5_000)).toWire);
    const used = port >> 3;
    const other = used === RANGE ? RANGE + 1 : RANGE;
    const recall = (ranges: readonly number[]): HostItem => ({
      kind: "recall",
      dipId: 1 as DipId,
      vipId: 1 as VipId,
      vip,
      protocol: 6,
      ranges,
    });
    bench.change(upsert(recall([used])));
    expect(bench.agent.returnableRanges(), "its flow lives").toEqual([]);
    expect(bench.fromMux(tcp(REMOTE, `${VIP}:${port}`, "SA")).toBackend).toHaveLength(1);
    const ports = Array.from({ length: 8 }, (_, i) => portOf(bench.fromBackend(syn(6_000 + i)).toWire));
    expect(ports.every((given) => given >> 3 === other)).toBe(true);
    expect(bench.fromBackend(syn(7_000)).toWire, "no ninth port").toEqual([]);
    bench.fromMux(tcp(REMOTE, `${VIP}:${port}`, "R")); // and its port is free again after 16 s
    bench.elapse(16_000);
    expect(bench.agent.returnableRanges()).toMatchObject([{ range: used, dipId: 1 }]);
    expect(bench.agent.stopRange(vip, 6, used)).toBe(true);
    expect(bench.agent.returnableRanges(), "on its way").toEqual([]);
    bench.agent.resumeRange(vip, 6, used);
    expect(bench.fromBackend(syn(7_001)).toWire, "refused, and still recalled").toEqual([]);
    bench.change(remove("recall/1/1/6"));
    expect(portOf(bench.fromBackend(syn(7_002)).toWire) >> 3).toBe(used);
  });

  it("may be recalled before they arrive, and arrive without ending the recall", () => {
    const bench = withRange(RANGE);
    bench.change(
      upsert({ kind: "recall", dipId: 1 as DipId, vipId: 1 as VipId, vip, protocol: 6, ranges: [RANGE + 1] }),
      upsert(rangeItem(RANGE + 1)),
    );
    const ports = Array.from({ length: 8 }, (_, i) => portOf(bench.fromBackend(syn(6_000 + i)).toWire));
    expect(ports.every((given) => given >> 3 === RANGE)).toBe(true);
  });

  it("that are removed end their flows at once", () => {
    const bench = withRange(RANGE);
    const port = portOf(bench.fromBackend(syn(5_000)).toWire);
    bench.change(remove(`range/1/6/${RANGE}`));
    expect(bench.agent.telemetry.gauges().flows).toBe(0);
    expect(bench.fromMux(tcp(REMOTE, `${VIP}:${port}`, "SA")).toBackend).toEqual([]);
    expect(bench.drops()).toEqual({ not_owned_port: 1 });
    bench.change(upsert(rangeItem(RANGE)));
    expect(PORTS).toContain(portOf(bench.fromBackend(syn(5_000)).toWire));
  });

  it("report the free ports for the busiest destination, and the rate of new flows", () => {
    const bench = withRange(RANGE, RANGE + 1);
    bench.agent.snatDemand(bench.nowMs);
    for (let i = 0; i < 5; i++) bench.fromBackend(syn(5_000 + i), syn(6_000 + i, `192.0.2.${i}:80`));
    const [demand] = bench.agent.snatDemand(bench.nowMs + 10_000);
    expect(demand).toMatchObject({ dipId: 1, protocol: 6, portsOwned: 16, portsFree: 11, waiting: 0 });
    expect(demand!.newFlowsPerSecond).toBeCloseTo(1, 2);
  });

  it("give every flow to one destination its own port, like a simple model", () => {
    const random = createRandom(SEED);
    const bench = withRange(RANGE, RANGE + 1, RANGE + 9);
    const ports = [RANGE, RANGE + 1, RANGE + 9].flatMap((range) => Array.from({ length: 8 }, (_, i) => range * 8 + i));
    const model = new Map<string, Set<number>>(); // ports in use by destination
    const live = new Map<string, { remote: string; port: number }>();
    // Half-open flows stay open as long as their SYNs are repeated.
    const keepAlive = (): void => {
      bench.fromBackend(...[...live].map(([other, flow]) => syn(Number(other.split(" ")[0]), flow.remote)));
    };
    for (let round = 0; round < 300; round++) {
      const remote = `192.0.2.${random.below(4)}:80`;
      const used = model.get(remote) ?? new Set<number>();
      model.set(remote, used);
      const key = `${5_000 + random.below(40)} ${remote}`;
      const known = live.get(key);
      if (known === undefined) {
        const port = portOf(bench.fromBackend(syn(Number(key.split(" ")[0]), remote)).toWire);
        const hint = `seed ${SEED} round ${round}`;
        if (used.size === ports.length) {
          expect(port, hint).toBe(0);
          keepAlive();
          bench.elapse(3_000);
          continue;
        }
        expect(ports, hint).toContain(port);
        expect(used.has(port), hint).toBe(false);
        used.add(port);
        live.set(key, { remote, port });
      } else {
        // Refused by the remote: the flow ends 16 s later.
        bench.fromMux(tcp(remote, `${VIP}:${known.port}`, "RA"));
        live.delete(key);
        keepAlive();
        bench.elapse(16_000);
        used.delete(known.port);
      }
      expect(bench.agent.telemetry.gauges().flows).toBe(live.size);
    }
  });
});

describe("a flow that an operator asks about", () => {
  it("is found by the addresses of either side, and other flows of the VIP are told apart", () => {
    const bench = withRange(RANGE);
    const remote = "192.0.2.99" as IpAddress;
    const out = { protocol: 6, source: DIP as IpAddress, sourcePort: 5_000, destination: remote, destinationPort: 443 };
    const lookUp = (tuple: typeof out): unknown => {
      let found: unknown;
      bench.agent.flows.lookUp(tuple, bench.nowMs, (flow) => (found = flow));
      return found;
    };
    expect(lookUp(out)).toBeNull();
    const port = portOf(bench.fromBackend(syn(5_000)).toWire);
    const flow = { dipId: 1, vipId: 1, state: "half-open", tuple: { source: VIP, sourcePort: port } };
    expect(lookUp(out)).toMatchObject(flow);
    const back = { protocol: 6, source: remote, sourcePort: 443, destination: vip, destinationPort: port };
    expect(lookUp(back)).toMatchObject(flow);
    expect(lookUp({ ...back, sourcePort: 444 })).toBeNull();
    expect(bench.fromMux(tcp("192.0.2.99:444", `${VIP}:${port}`, "SA")).toBackend).toEqual([]);
    expect(bench.drops()).toEqual({ no_snat_flow: 1 });
    expect(bench.agent.admissionOf(1 as DipId, { ...back, destinationPort: 80 })).toEqual({ drop: null, port: 8_080 });
    const inside = bench.fromBackend(syn(5_000, "10.1.1.1:443")).toWire;
    expect(inside.map(read), "not translated").toMatchObject([{ flow: `${DIP}:5000 > 10.1.1.1:443` }]);
  });
});
