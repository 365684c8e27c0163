// Second chance in situations with many packets (the packet fixtures test single ones): a restart, a flood, and the
// counters.
import { describe, expect, it } from "vitest";
import type { DipId, IpAddress, LogIndex, MuxId, PoolId, VipId } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { createAgentDataplane } from "../../../agent/dataplane/agent-dataplane.js";
import { IPV4_TTL, writeIpv4Checksum } from "../../../lib/packet/ipv4.js";
import { batchOf, encapsulate, packetsOf, read, SEED, tcp } from "../../packet/packet-kit.js";
import { AgentBench, DIP, endpointItem, HOST, MUX, type Sent, SMALL_LAYOUT, VIP } from "./agent-kit.js";

const POOL = 1 as PoolId;
const FORMER = "10.0.0.9";
const owned = (revision: number, id: number, locator: string): readonly HostItem[] => {
  const dipId = id as DipId;
  return [
    { kind: "table", poolId: POOL, revision, maxMembers: 1, members: [{ dipId, weight: 1 }] },
    { kind: "owner", poolId: POOL, dipId, locator: locator as IpAddress },
  ];
};
const RULE: readonly HostItem[] = [
  { kind: "site", hashKey: new Uint8Array(8) },
  { kind: "rule", poolId: POOL, vipId: 1 as VipId, vip: VIP as IpAddress, port: 80 },
];
/** DIP 1 now has the slots that DIP 9 had. */
const ITEMS: readonly HostItem[] = [...HOST, ...RULE, ...owned(1, 9, FORMER), ...owned(2, 1, DIP)];
const segment = (port: number): Uint8Array => tcp(`198.51.100.7:${port}`, `${VIP}:80`, "A");

describe("servers that are MUX and DIP with one address", () => {
  const alsoMux = (address: string): HostItem => ({ kind: "mux", muxId: 9 as MuxId, address: address as IpAddress });
  /** Returns destination and TTL of what a host sends for a segment without a flow. */
  const arrive = (shared: string, source: string, ttl: number): readonly (string | number)[] => {
    const agent = createAgentDataplane({ random: createRandom(SEED), layout: SMALL_LAYOUT });
    agent.tables.apply({ kind: "snapshot", items: [...ITEMS, alsoMux(shared)] }, 1 as LogIndex);
    const batch = batchOf(encapsulate(segment(1_001), source, DIP));
    batch.view.setUint8(IPV4_TTL, ttl);
    writeIpv4Checksum(batch.view, 0, 20);
    const out = new PacketBatch();
    agent.processFromWire(batch, 0, out);
    return packetsOf(out).flatMap((packet) => [read(packet).destination, packet[IPV4_TTL]!]);
  };

  it("mark the segments that they pass on", () => {
    expect(arrive(DIP, MUX, 60)).toEqual([FORMER, 59 + 128]);
  });

  it("do not get back what their agent has passed on, unlike what their MUX has sent", () => {
    expect(arrive(FORMER, FORMER, 60)).toEqual([FORMER, 59]);
    expect(arrive(FORMER, FORMER, 60 + 128)[0]).toBe(DIP);
    expect(arrive(FORMER, FORMER, 127), "its TTL is over").not.toContain(FORMER);
  });
});

describe("a segment that a former owner has passed on", () => {
  const NEWEST = "10.0.0.8";
  /** Owners of every slot, newest first: `NEWEST`, `FORMER`, and this host's DIP. */
  const OLDEST: readonly HostItem[] = [
    ...HOST,
    ...RULE,
    ...owned(1, 1, DIP),
    ...owned(2, 9, FORMER),
    ...owned(3, 8, NEWEST),
  ];
  const arrive = (bench: AgentBench, from: string, ttl: number): readonly string[] => {
    const packet = encapsulate(segment(1_001), from, DIP);
    packet[IPV4_TTL] = ttl;
    writeIpv4Checksum(new DataView(packet.buffer, packet.byteOffset), 0, 20);
    const { toBackend, toWire } = bench.wire(packet);
    return [
      ...toBackend.map(() => "backend"),
      ...toWire.map((sent) => `${read(sent).destination}, TTL ${sent[IPV4_TTL]}`),
    ];
  };
  const refuse = (bench: AgentBench) => bench.fromBackend(tcp(`${DIP}:8080`, "198.51.100.7:1001", "R")).toWire.length;

  it("gets a second round after a refusal, and its reset at the end of that", () => {
    const bench = new AgentBench(OLDEST);
    expect([arrive(bench, FORMER, 60), refuse(bench)]).toEqual([["backend"], 0]);
    expect(arrive(bench, FORMER, 60)).toEqual([`${NEWEST}, TTL 32`]);
    expect([arrive(bench, FORMER, 30), refuse(bench)]).toEqual([["backend"], 1]);
  });

  it("gets none if it comes from the newest owner", () => {
    const bench = new AgentBench(OLDEST);
    expect([arrive(bench, NEWEST, 60), refuse(bench)]).toEqual([["backend"], 0]);
    expect([arrive(bench, NEWEST, 60), refuse(bench)]).toEqual([["backend"], 1]);
  });

  it("gets it at once from a host that is no owner", () => {
    const bench = new AgentBench([...HOST, ...RULE, ...owned(2, 9, FORMER), ...owned(3, 8, NEWEST)]);
    expect(arrive(bench, FORMER, 60)).toEqual([`${NEWEST}, TTL 32`]);
    expect(arrive(bench, FORMER, 30)).toEqual(["backend"]);
  });
});

describe("a segment for the ports of a connection in TIME-WAIT", () => {
  const [CLIENT, BACKEND] = ["198.51.100.7:1001", `${DIP}:8080`];
  const newer = tcp(CLIENT, `${VIP}:80`, "A", { sequence: 9_000_000, acknowledgement: 7_000_000 });
  const arrive = (bench: AgentBench): readonly string[] => {
    const { toBackend, toWire } = bench.fromMux(newer);
    return [...toBackend.map(() => "backend"), ...toWire.map((packet) => read(packet).destination)];
  };

  it.each([
    ["is passed on if the backend answers with both old numbers", 100, 200, 0, FORMER],
    ["stays if the backend acknowledges it", 100, 9_000_000, 1, "backend"],
    ["stays if the backend has sent what it acknowledges", 7_001_000, 200, 1, "backend"],
  ])("%s", (_, sequence, acknowledgement, answers, next) => {
    const bench = new AgentBench(ITEMS);
    bench.agent.restarted();
    expect(arrive(bench)).toEqual(["backend"]);
    expect(bench.fromBackend(tcp(BACKEND, CLIENT, "A", { sequence, acknowledgement })).toWire).toHaveLength(answers);
    expect(arrive(bench)).toEqual([next]);
  });
});

describe("a connection that a host first sees in mid-stream", () => {
  const fromClient = (bench: AgentBench, flags: string) => bench.fromMux(tcp("198.51.100.7:1001", `${VIP}:80`, flags));
  const fromBackend = (bench: AgentBench, flags: string, payload = "") =>
    bench.fromBackend(tcp(`${DIP}:8080`, "198.51.100.7:1001", flags, { payload: Buffer.from(payload) }));

  it.each<[string, number, (bench: AgentBench) => unknown]>([
    ["a segment without an answer", 0, (bench) => fromClient(bench, "A")],
    ["an acknowledged FIN", 0, (bench) => [fromClient(bench, "FA"), fromBackend(bench, "A")]],
    ["an acknowledged segment", 1, (bench) => [fromClient(bench, "A"), fromBackend(bench, "A")]],
    ["a FIN, and data of the backend", 1, (bench) => [fromClient(bench, "FA"), fromBackend(bench, "A", "more")]],
  ])("after %s, is listed as open %i times", (_, count, exchange) => {
    const bench = new AgentBench();
    exchange(bench);
    expect(bench.agent.findFlows({ state: "open" }, 10, bench.nowMs).flows).toHaveLength(count);
  });
});

describe("a restarted host", () => {
  it("keeps its backend's flows, which it does not know, and passes packets on again when MUXes have dropped idle ones", () => {
    const agent = createAgentDataplane({ random: createRandom(SEED), layout: SMALL_LAYOUT });
    const out = new PacketBatch();
    const arrive = (port: number, nowMs: number): readonly string[] => {
      out.clear();
      agent.processFromWire(batchOf(encapsulate(segment(port), MUX, DIP)), nowMs, out);
      return packetsOf(out).map((packet) => read(packet).destination);
    };
    agent.restarted();
    // the rules from before the restart
    expect(agent.tables.apply({ kind: "snapshot", items: ITEMS }, 0 as LogIndex)).toBe("in-force");
    expect(arrive(1_001, 5_000)).toEqual([DIP]); // before its first tick
    agent.tick(5_000, out);
    // the Managers' view
    expect(agent.tables.apply({ kind: "snapshot", items: ITEMS }, 7 as LogIndex)).toBe("in-force");
    expect(arrive(1_002, 244_000)).toEqual([DIP]);
    expect(arrive(1_003, 246_000)).toEqual([FORMER]);
    expect(arrive(1_002, 246_000), "this flow is known now").toEqual([DIP]);
  });
});

describe("a segment that a restarted host delivered first", () => {
  const restarted = (): AgentBench => {
    const bench = new AgentBench(ITEMS);
    bench.agent.restarted();
    return bench;
  };
  const arrive = (bench: AgentBench): readonly string[] => {
    const { toBackend, toWire } = bench.fromMux(segment(1_001));
    return [...toBackend.map(() => "backend"), ...toWire.map((packet) => read(packet).destination)];
  };
  const refuse = (bench: AgentBench) => bench.fromBackend(tcp(`${DIP}:8080`, "198.51.100.7:1001", "R")).toWire;

  it("is passed on when it comes again, if the backend has refused it", () => {
    const bench = restarted();
    expect(arrive(bench)).toEqual(["backend"]);
    expect(refuse(bench), "the client gets no reset yet").toEqual([]);
    expect([arrive(bench), arrive(bench)]).toEqual([[FORMER], [FORMER]]);
  });

  it("is passed on for as long as the connection lasts, although the time after the restart is over", () => {
    const bench = restarted();
    bench.elapse(239_000);
    arrive(bench);
    refuse(bench);
    for (let seconds = 0; seconds < 60; seconds += 3) {
      expect(arrive(bench), `after ${seconds} s`).toEqual([FORMER]);
      bench.elapse(3_000);
    }
  });

  it("is passed on if several came before the backend refused them: the client gets none of the resets", () => {
    const bench = restarted();
    expect([arrive(bench), arrive(bench), arrive(bench)]).toEqual([["backend"], ["backend"], ["backend"]]);
    expect([refuse(bench), refuse(bench), refuse(bench)]).toEqual([[], [], []]);
    expect(arrive(bench)).toEqual([FORMER]);
  });

  it("is passed on if it was the client's FIN, with the last acknowledgement at once behind it", () => {
    const bench = restarted();
    expect(bench.fromMux(tcp("198.51.100.7:1001", `${VIP}:80`, "FA")).toBackend).toHaveLength(1);
    expect(arrive(bench)).toEqual(["backend"]);
    expect([refuse(bench), refuse(bench)]).toEqual([[], []]);
    expect(bench.fromMux(tcp("198.51.100.7:1001", `${VIP}:80`, "FA")).toWire).toHaveLength(1);
  });

  it("gets its reset if no other host can have it", () => {
    const bench = new AgentBench([...HOST, ...RULE, ...owned(1, 1, DIP)]);
    bench.agent.restarted();
    arrive(bench);
    expect(refuse(bench), "this host does not know yet whether it comes again").toEqual([]);
    expect(arrive(bench)).toEqual(["backend"]);
    expect(refuse(bench)).toHaveLength(1);
  });

  it("is passed on when it comes again after a second, if the backend has answered none of three", () => {
    const bench = restarted();
    bench.elapse(238_000);
    expect([arrive(bench), arrive(bench), arrive(bench)]).toEqual([["backend"], ["backend"], ["backend"]]);
    bench.elapse(1_000);
    expect(arrive(bench)).toEqual([FORMER]);
    bench.elapse(3_000);
    expect(arrive(bench), "after the time that follows a restart").toEqual([FORMER]);
  });

  it("stays after one or two without an answer: they may have been lost, or may need none", () => {
    const bench = restarted();
    for (let sent = 0; sent < 3; sent++) {
      expect(arrive(bench)).toEqual(["backend"]);
      bench.elapse(1_000);
    }
  });

  it("stays if the backend has answered late", () => {
    const bench = restarted();
    for (let sent = 0; sent < 3; sent++) arrive(bench);
    bench.elapse(1_000);
    expect(arrive(bench)).toEqual([FORMER]);
    bench.fromBackend(tcp(`${DIP}:8080`, "198.51.100.7:1001", "A"));
    expect(arrive(bench)).toEqual(["backend"]);
  });

  it("stays if the backend has answered, also with a reset later", () => {
    const bench = restarted();
    arrive(bench);
    bench.fromBackend(tcp(`${DIP}:8080`, "198.51.100.7:1001", "A"));
    bench.elapse(1_000);
    expect(arrive(bench)).toEqual(["backend"]);
    expect(refuse(bench)).toHaveLength(1);
    expect(arrive(bench)).toEqual(["backend"]);
  });
});

describe("a pool of two members, of which this host's owns the slot", () => {
  const members = [1, 9].map((id) => ({ dipId: id as DipId, weight: id === 1 ? 1_000 : 1 }));
  const items: readonly HostItem[] = [
    ...[...HOST, ...RULE, ...owned(1, 1, DIP), ...owned(1, 9, FORMER)].filter(({ kind }) => kind !== "table"),
    { kind: "table", poolId: POOL, revision: 1, maxMembers: 20, members },
  ];
  const CLIENT = "198.51.100.7:1001";
  const places = ({ toBackend, toWire }: Sent): readonly string[] => [
    ...toBackend.map(() => "backend"),
    ...toWire.map((packet) => read(packet).destination),
  ];
  const answer = (bench: AgentBench, flags: string, sequence = 0): number =>
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, flags, { sequence })).toWire.length;
  const inHandshake = (): AgentBench => {
    const bench = new AgentBench(items);
    bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S"));
    expect(answer(bench, "SA", 500)).toBe(1);
    expect(places(bench.fromMux(segment(1_001)))).toEqual(["backend"]);
    return bench;
  };

  it("asks the fallback after its own backend has refused, for as long as segments come", () => {
    const bench = new AgentBench(items);
    expect(places(bench.fromMux(segment(1_001)))).toEqual(["backend"]);
    expect(answer(bench, "R")).toBe(0);
    for (let seconds = 0; seconds < 60; seconds += 10) {
      expect(places(bench.fromMux(segment(1_001)))).toEqual([FORMER]);
      bench.elapse(10_000);
    }
  });

  it.each([75, 120])("asks the fallback also if the next segment comes after %i s, and forgets it later", (pause) => {
    const bench = new AgentBench(items);
    const wait = (seconds: number): void => {
      for (let left = seconds; left > 0; left -= 5) bench.elapse(5_000);
    };
    bench.fromMux(segment(1_001));
    answer(bench, "R");
    wait(pause);
    expect(places(bench.fromMux(segment(1_001)))).toEqual([FORMER]);
    wait(200);
    expect(places(bench.fromMux(segment(1_001)))).toEqual(["backend"]);
  });

  it("forgets refused connections early when its table is crowded", () => {
    const bench = new AgentBench(items);
    const refuse = (port: number): void => {
      bench.fromMux(segment(port));
      bench.fromBackend(tcp(`${DIP}:8080`, `198.51.100.7:${port}`, "R"));
    };
    for (let port = 1_001; port < 1_001 + SMALL_LAYOUT.flows * 0.85; port++) refuse(port);
    bench.elapse(17_000);
    expect(places(bench.fromMux(segment(1_001)))).toEqual(["backend"]);
  });

  it("does not take its backend's silence for a refusal, even after a restart", () => {
    const bench = new AgentBench(items);
    bench.agent.restarted();
    bench.fromMux(segment(1_001));
    bench.elapse(2_000);
    expect(places(bench.fromMux(segment(1_001)))).toEqual(["backend"]);
  });

  it("lets its backend reset a connection that the fallback does not have", () => {
    const bench = new AgentBench(items);
    const fromFallback = () => places(bench.wire(encapsulate(segment(1_001), FORMER, DIP)));
    expect([fromFallback(), answer(bench, "R"), fromFallback(), answer(bench, "R")]).toEqual([
      ...[["backend"], 0],
      ...[["backend"], 1],
    ]);
  });

  it("withholds the reset that answers the handshake of another backend, and forwards further segments", () => {
    const bench = inHandshake();
    expect(answer(bench, "R", 9_000)).toBe(0);
    expect(places(bench.fromMux(segment(1_001)))).toEqual([FORMER]);
  });

  it("passes the reset of a backend that gives up its own handshake, or a connection that it has served", () => {
    expect(answer(inHandshake(), "R", 501)).toBe(1);
    const bench = inHandshake();
    answer(bench, "A", 501);
    expect(answer(bench, "R", 9_000)).toBe(1);
  });
});

describe("a host that starts for the first time", () => {
  it("passes packets on at once", () => {
    const bench = new AgentBench(ITEMS);
    expect(bench.fromMux(segment(1_001)).toWire).toHaveLength(1);
  });
});

describe("a host whose table has no room", () => {
  it("keeps the flows that it served without an entry: during a flood of SYNs, and until they get one", () => {
    const bench = new AgentBench(ITEMS);
    const flood = Array.from({ length: SMALL_LAYOUT.flows / 2 }, (_, i) =>
      tcp(`192.0.2.77:${1_024 + i}`, `${VIP}:80`, "S"),
    );
    for (let i = 0; i < flood.length; i += 128) for (const syn of flood.slice(i, i + 128)) bench.fromMux(syn);
    expect(bench.fromMux(tcp("198.51.100.7:1001", `${VIP}:80`, "S")).toBackend, "without an entry").toHaveLength(1);
    expect(bench.fromBackend(tcp(`${DIP}:8080`, "198.51.100.7:1001", "SA")).toWire).toHaveLength(1);
    expect(bench.fromMux(segment(1_001)).toBackend, "last segment of its handshake").toHaveLength(1);
    bench.elapse(31_000); // the flood's entries have expired
    expect(bench.fromMux(segment(1_001)).toBackend, "known from now on").toHaveLength(1);
    bench.fromBackend(tcp(`${DIP}:8080`, "198.51.100.7:1001", "A"));
    expect(
      bench.wire(encapsulate(segment(1_002), FORMER, DIP)).toBackend,
      "what an owner sends is on its way to others",
    ).toHaveLength(1);
    bench.elapse(240_000);
    expect(bench.fromMux(segment(1_003)).toWire.map((packet) => read(packet).destination)).toEqual([FORMER]);
    expect(bench.fromMux(segment(1_001)).toBackend).toHaveLength(1);
  });
});

describe("segments without state", () => {
  it("are counted when they leave, arrive, and find their flow", () => {
    const bench = new AgentBench(ITEMS);
    expect(bench.fromMux(segment(1_001)).toWire.map((packet) => read(packet).destination)).toEqual([FORMER]);
    bench.fromMux(tcp("198.51.100.7:1002", `${VIP}:80`, "S"));
    expect(bench.wire(encapsulate(segment(1_002), FORMER, DIP)).toBackend).toHaveLength(1);
    // no other owner is left, so the backend resets it
    expect(bench.wire(encapsulate(segment(1_003), FORMER, DIP)).toBackend).toHaveLength(1);
    expect(bench.agent.secondChance()).toEqual({ passed: 1, received: 2, found: 1, ownersLeftOut: 0, forgotten: 0 });
    expect(bench.drops()).toEqual({});
  });

  it("are passed on if each one fits the path, also when the kernel has joined them to a longer packet", () => {
    const bench = new AgentBench(ITEMS);
    const joined = tcp("198.51.100.7:1001", `${VIP}:80`, "A", { payload: new Uint8Array(5_000) });
    const arrive = (segmentBytes: number): readonly string[] => {
      const [batch, out] = [batchOf(encapsulate(joined, MUX, DIP)), new PacketBatch()];
      batch.segmentBytes = segmentBytes;
      bench.agent.processFromWire(batch, bench.nowMs, out);
      return packetsOf(out).map((packet) => read(packet).destination);
    };
    expect(arrive(1_400)).toEqual([FORMER]);
    expect(arrive(4_000)).not.toContain(FORMER);
    expect(bench.drops()).toEqual({ too_big: 1 });
  });

  it("are passed on at most 50,000 times a second per pool: a flood is not multiplied, and other pools are not affected", () => {
    const other = 2 as PoolId;
    const ofOther = ITEMS.flatMap((item): readonly HostItem[] =>
      item.kind === "rule"
        ? [{ ...item, poolId: other, port: 81 }]
        : "poolId" in item
          ? [{ ...item, poolId: other }]
          : [],
    );
    const bench = new AgentBench([...ITEMS, endpointItem(81, 8_081), ...ofOther]);
    const packets = Array.from({ length: 200 }, (_, i) => encapsulate(segment(1_000 + i), MUX, DIP));
    for (let i = 0; i < 300; i++) bench.wire(...packets);
    expect(bench.agent.secondChance().passed).toBe(50_000);
    expect(bench.drops()).toEqual({ second_chance_limit: 10_000 });
    expect(bench.fromMux(tcp("198.51.100.7:1001", `${VIP}:81`, "A")).toWire).toHaveLength(1);
    bench.elapse(100);
    for (let i = 0; i < 30; i++) bench.wire(...packets);
    expect(bench.agent.secondChance().passed).toBe(55_001);
  });
});

it("owners that were skipped, and tables without room, are counted", () => {
  const owners = Array.from({ length: 10 }, (_, n) => owned(10 + n, 20 + n, `10.0.9.${n + 1}`)).flat();
  const bench = new AgentBench([...ITEMS, ...owners]);
  bench.fromMux(segment(1_001));
  expect(bench.agent.secondChance()).toMatchObject({ ownersLeftOut: 1, forgotten: 0 });
  const small = new AgentBench([...ITEMS, ...owners], { layout: { ...SMALL_LAYOUT, owners: 4 } });
  expect(small.agent.secondChance().forgotten).toBe(8);
});
