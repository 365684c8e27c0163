// Copy of the open flows: which flows the next agent process continues, and how much is written for them.
import { describe, expect, it } from "vitest";
import type { ChangedPart } from "../../../agent/dataplane/flows/flow-copy.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { createRandom } from "../../../lib/core/random.js";
import { testSeed } from "../../kit/virtual-world.js";
import { read, tcp, udp } from "../../packet/packet-kit.js";
import {
  AgentBench,
  DIP,
  dipItem,
  endpointItem,
  HOST,
  muxItem,
  outboundItem,
  rangeItem,
  remove,
  upsert,
  VIP,
} from "./agent-kit.js";
import { Kernel } from "./fake-kernel.js";

const CLIENT = "198.51.100.7:40000";
const REMOTE = "192.0.2.99:443";
const SEED = 7;
const TICK_MS = 20;

/** The file. It outlives the process. */
class File {
  bytes = new Uint8Array(0);
  writes = 0;

  write(part: ChangedPart | null): void {
    if (part === null) return;
    this.writes++;
    const end = part.offset + part.bytes.length;
    const bytes = new Uint8Array(Math.max(end, this.bytes.length));
    bytes.set(this.bytes);
    bytes.set(part.bytes, part.offset);
    this.bytes = bytes;
  }
}

/** Starts an agent process on the file. */
function start(file: File, items: readonly HostItem[] = HOST, seed = SEED, kernel?: Kernel): AgentBench {
  const bench = new AgentBench([], { kernel: kernel ?? null });
  bench.agent.inheritFlows(file.bytes, seed);
  bench.agent.restarted();
  bench.agent.tables.apply({ kind: "snapshot", items }, bench.agent.tables.index());
  bench.elapse(TICK_MS);
  return bench;
}

function run(bench: AgentBench, file: File, ms: number): void {
  for (let passed = 0; passed < ms; passed += TICK_MS) {
    bench.elapse(TICK_MS);
    file.write(bench.agent.copyFlows(bench.nowMs));
  }
}

function connect(bench: AgentBench, client = CLIENT, vip = `${VIP}:80`, server = `${DIP}:8080`): void {
  bench.fromMux(tcp(client, vip, "S", { sequence: 100 }));
  bench.fromBackend(tcp(server, client, "SA", { sequence: 5_000, acknowledgement: 101 }));
  bench.fromMux(tcp(client, vip, "A", { sequence: 101, acknowledgement: 5_001 }));
}

const flowsOf = (bench: AgentBench): readonly string[] => {
  const found: string[] = [];
  bench.agent.flows.list(0, 10_000, bench.nowMs, (flows) => {
    for (const { tuple, state, dipId, vipId } of flows)
      found.push(
        `${tuple.protocol} ${tuple.source}:${tuple.sourcePort} > ${tuple.destination}:${tuple.destinationPort} ` +
          `${state} of ${dipId} by ${vipId}`,
      );
  });
  return found.sort();
};

/** Open flows. A connection with a doubtful reset is established again after a restart. */
const openFlows = (bench: AgentBench): readonly string[] =>
  flowsOf(bench)
    .filter((flow) => /established|closing|udp |keepalive/.test(flow))
    .map((flow) => flow.replace(/closing|keepalive/, "established"))
    .sort();

/** Rules by which the next process alone could not translate the old connection. */
const CHANGES: readonly { readonly what: string; readonly after: readonly HostItem[] }[] = [
  { what: "its rule has another backend port", after: [dipItem(1), endpointItem(80, 8_081), muxItem()] },
  { what: "its rule has another pool", after: [dipItem(1), muxItem()] },
  {
    what: "a second VIP leads to the same port",
    after: [...HOST, endpointItem(80, 8_080, 1, "203.0.113.11")],
  },
];

describe("a connection to a VIP whose agent is killed", () => {
  it.each(CHANGES)("goes on in both directions when $what", ({ after }) => {
    const file = new File();
    const before = start(file);
    connect(before);
    run(before, file, 1_000);
    const bench = start(file, after);
    const { toWire } = bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "PA", { sequence: 5_001, acknowledgement: 101 }));
    expect(toWire.map((packet) => read(packet).flow)).toEqual([`${VIP}:80 > ${CLIENT}`]);
    const { toBackend } = bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 101, acknowledgement: 5_002 }));
    expect(toBackend.map((packet) => read(packet).flow)).toEqual([`${CLIENT} > ${DIP}:8080`]);
  });

  it("goes on when the client uses one port towards two VIPs, and each keeps its own", () => {
    const second = "203.0.113.11";
    const items = [...HOST, endpointItem(80, 8_080, 1, second)];
    const file = new File();
    const before = start(file, items);
    connect(before);
    const { toBackend } = before.fromMux(tcp(CLIENT, `${second}:80`, "S", { sequence: 100 }));
    const seen = read(toBackend[0]!).flow.split(" ")[0]!; // the client as the backend sees it
    expect(seen).not.toBe(CLIENT);
    before.fromBackend(tcp(`${DIP}:8080`, seen, "SA", { sequence: 5_000, acknowledgement: 101 }));
    before.fromMux(tcp(CLIENT, `${second}:80`, "A", { sequence: 101, acknowledgement: 5_001 }));
    run(before, file, 1_000);
    const bench = start(file, items);
    for (const [client, vip] of [
      [CLIENT, VIP],
      [seen, second],
    ] as const) {
      const { toWire } = bench.fromBackend(tcp(`${DIP}:8080`, client, "PA", { sequence: 5_001, acknowledgement: 101 }));
      expect(toWire.map((packet) => read(packet).flow)).toEqual([`${vip}:80 > ${CLIENT}`]);
    }
  });

  it("is asked with a keepalive when it was quiet before and after, and ends only if nobody answers", () => {
    const items = [...HOST, { ...endpointItem(80, 8_080), idleSeconds: 60 } as HostItem];
    const file = new File();
    const before = start(file, items);
    connect(before);
    run(before, file, 4_000);
    const bench = start(file, items);
    const { toBackend } = bench.elapse(61_000);
    expect(toBackend.map(read)).toMatchObject([{ flow: `${CLIENT} > ${DIP}:8080`, flags: "A" }]);
    bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 5_001, acknowledgement: 101 }));
    bench.elapse(10_000);
    expect(flowsOf(bench)).toHaveLength(1);
  });

  it("ends when its drain was over meanwhile", () => {
    const file = new File();
    const before = start(file);
    connect(before);
    run(before, file, 1_000);
    const bench = start(file, [dipItem(1), { ...endpointItem(80, 8_080), ended: true } as HostItem, muxItem()]);
    expect(flowsOf(bench)).toEqual([]);
  });

  it("ends when its backend has left the host", () => {
    const file = new File();
    const before = start(file);
    connect(before);
    run(before, file, 1_000);
    expect(flowsOf(start(file, [dipItem(2), muxItem()]))).toEqual([]);
  });
});

describe("a connection by SNAT whose agent is killed", () => {
  const items = [...HOST, rangeItem(2_000), rangeItem(2_000, 1, 17)];

  it("goes on with its port, and no other one to the same destination gets this port", () => {
    const file = new File();
    const before = start(file, items);
    const outbound = before.fromBackend(tcp(`${DIP}:5000`, REMOTE, "S", { sequence: 1 }));
    const from = read(outbound.toWire[0]!).flow.split(" ")[0]!;
    before.fromMux(tcp(REMOTE, from, "SA", { sequence: 9, acknowledgement: 2 }));
    before.fromBackend(tcp(`${DIP}:5000`, REMOTE, "A", { sequence: 2, acknowledgement: 10 }));
    run(before, file, 1_000);
    const bench = start(file, HOST); // the Managers have not confirmed the range yet
    const { toWire } = bench.fromBackend(tcp(`${DIP}:5000`, REMOTE, "PA", { sequence: 2, acknowledgement: 10 }));
    expect(toWire.map((packet) => read(packet).flow)).toEqual([`${from} > ${REMOTE}`]);
    bench.change(upsert(rangeItem(2_000)));
    bench.elapse(TICK_MS);
    const others = Array.from(
      { length: 8 },
      (_, at) => bench.fromBackend(tcp(`${DIP}:${6_000 + at}`, REMOTE, "S")).toWire,
    );
    const ports = others.flat().map((packet) => read(packet).flow.split(" ")[0]!);
    expect(ports).toHaveLength(7);
    expect(ports).not.toContain(from);
  });

  it("ends when its range belongs to the host no more", () => {
    const file = new File();
    const before = start(file, items);
    before.fromBackend(udp(`${DIP}:5000`, REMOTE));
    run(before, file, 1_000);
    const bench = start(file, HOST);
    expect(flowsOf(bench)).toHaveLength(1);
    bench.elapse(11_000);
    expect(flowsOf(bench)).toEqual([]);
  });
});

describe("the copy", () => {
  it("is not used when it is of another cluster, and damaged records are left out", () => {
    const file = new File();
    const before = start(file);
    connect(before);
    connect(before, "198.51.100.8:40000");
    run(before, file, 1_000);
    expect(flowsOf(start(file, HOST, SEED + 1))).toEqual([]);
    file.bytes[40]! ^= 1;
    expect(flowsOf(start(file))).toHaveLength(1);
  });

  it("costs no writes for packets of offloaded flows, and none without traffic", () => {
    const file = new File();
    const bench = start(file);
    connect(bench);
    run(bench, file, 1_000);
    const { writes } = file;
    expect(writes).toBeLessThanOrEqual(2);
    for (let n = 0; n < 200; n++) {
      bench.fromMux(tcp(CLIENT, `${VIP}:80`, "A", { sequence: 101 + n, acknowledgement: 5_001 }));
      bench.fromBackend(tcp(`${DIP}:8080`, CLIENT, "A", { sequence: 5_001 + n, acknowledgement: 101 }));
      run(bench, file, TICK_MS);
    }
    expect(file.writes).toBe(writes);
    run(bench, file, 4_000);
    expect(file.writes, "its sequence numbers, once it is quiet").toBe(writes + 1);
  });

  it("has the same flows as the agent, after any traffic and any number of restarts", () => {
    const random = createRandom(testSeed("flow copy"));
    const servers: readonly HostItem[] = [
      ...[1, 2, 3].flatMap((dip) => [dipItem(dip), endpointItem(80, 8_080, dip), outboundItem(dip)]),
      ...[1, 2, 3].flatMap((dip) => [rangeItem(2_000 + dip, dip), rangeItem(2_000 + dip, dip, 17)]),
      ...[1, 2, 3].map((dip) => endpointItem(53, 53, dip, VIP, 17)),
      muxItem(),
    ];
    const file = new File();
    let bench = start(file, servers);
    for (let round = 0; round < 30; round++) {
      for (let step = 0; step < 40; step++) {
        const dip = 1 + random.below(3);
        const [client, own] = [`198.51.100.${random.below(50)}:40000`, `10.0.0.${dip}`];
        const flags = ["S", "A", "A", "FA", "R"][random.below(5)]!;
        const numbers = { sequence: random.below(1_000), acknowledgement: random.below(1_000) };
        if (random.below(3) === 0) bench.fromBackendOf(dip, udp(`${own}:${5_000 + random.below(20)}`, REMOTE));
        else if (random.below(2) === 0) bench.fromMux(tcp(client, `${VIP}:80`, flags, numbers), own);
        else bench.fromBackendOf(dip, tcp(`${own}:8080`, client, flags === "S" ? "SA" : flags, numbers));
      }
      run(bench, file, 1_000 + random.below(3_000));
      const open = openFlows(bench);
      file.write(bench.agent.copyFlows(bench.nowMs, true));
      bench = start(file, servers);
      expect(openFlows(bench)).toEqual(open);
      expect(bench.agent.telemetry.gauges().flows).toBe(open.length);
      if (round % 5 === 4) bench.change(remove("endpoint/1/6/80/2"));
    }
  });
});

describe("a connection that the kernel knew", () => {
  /** Returns the flows of the next process. `meanwhile`: what happens between the two. */
  function afterRestart(items: readonly HostItem[], server: string, meanwhile?: (kernel: Kernel) => void) {
    const [file, kernel] = [new File(), new Kernel()];
    const before = start(file, items, SEED, kernel);
    connect(before, CLIENT, `${VIP}:80`, server);
    run(before, file, 2_000);
    expect(kernel.flows).toHaveLength(1);
    kernel.tookOver = true;
    meanwhile?.(kernel);
    return openFlows(start(file, items, SEED, kernel));
  }

  it("is not inherited if the kernel has ended it", () => {
    expect(afterRestart(HOST, `${DIP}:8080`)).toHaveLength(1);
    expect(afterRestart(HOST, `${DIP}:8080`, ({ records }) => void records.fill(99))).toEqual([]);
  });

  it("keeps its backend with floating IP at a shared locator", () => {
    const floating = { ...endpointItem(80, 80), floating: true } as HostItem;
    const items = [dipItem(1), dipItem(2, "10.0.0.2", DIP), floating, muxItem()];
    expect(afterRestart(items, `${VIP}:80`)).toEqual([expect.stringContaining("established of 1")]);
  });
});
