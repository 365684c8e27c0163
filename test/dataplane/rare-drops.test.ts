/**
 * Drops that need a full table, a full output or an overload, which fixtures do not have. Each is counted with its own
 * reason, and packets for which there is room pass.
 */
import { describe, expect, it } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import type { DipId } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { fullTables } from "../../lib/dataplane/table-use.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { AgentBench, endpointItem, HOST, rangeItem, SMALL_LAYOUT, VIP } from "../agent/dataplane/agent-kit.js";
import * as muxKit from "../mux/dataplane/mux-kit.js";
import { MuxBench } from "../mux/dataplane/mux-kit.js";
import { batchOf, encapsulate, SEED, tcp, udp } from "../packet/packet-kit.js";

const client = (n: number): string => `198.51.100.${1 + (n >> 8)}:${20_000 + n}`;
const syn = (n: number): Uint8Array => tcp(client(n), `${VIP}:80`, "S");

describe("a MUX", () => {
  it("that is overloaded drops packets only of the VIP above its share", () => {
    const [BIG, SMALL] = ["203.0.113.10", "203.0.113.11"];
    const items = [...muxKit.SITE, muxKit.vipItem(2, SMALL), muxKit.ruleItem(2, 80)];
    const bench = new MuxBench(items, { packetsPerSecondMax: 1_000 });
    let small = 0;
    let big = 0;
    const syns = (vip: string, count: number): Uint8Array[] =>
      Array.from({ length: count }, (_, n) => tcp(client(n), `${vip}:80`, "S"));
    const [few, many] = [syns(SMALL, 20), syns(BIG, 200)];
    for (let step = 0; step < 100; step++) {
      bench.elapse(100);
      small += bench.send(...few).length;
      big += bench.send(...many).length + bench.send(...many).length;
    }
    expect(small, "200 a second, beside 4,000").toBe(2_000);
    const { fair_share, ...others } = bench.drops();
    expect({ fair_share: fair_share! + big, others }).toEqual({ fair_share: 40_000, others: {} });
    expect(fair_share! / 40_000, "most of it").toBeGreaterThan(0.6);
  });

  it("whose output is full drops the rest of the batch", () => {
    const bench = new MuxBench();
    const out = new PacketBatch({ packets: 2 });
    bench.mux.process(batchOf(syn(1), syn(2), syn(3)), bench.nowMs, out);
    expect({ sent: out.count, drops: bench.drops() }).toEqual({ sent: 2, drops: { output_full: 1 } });
  });
});

describe("a host", () => {
  const FLOWS = 16;
  const small = (...more: readonly Parameters<typeof rangeItem>[]): AgentBench =>
    new AgentBench([...HOST, ...more.map((range) => rangeItem(...range))], {
      random: createRandom(SEED),
      layout: { ...SMALL_LAYOUT, flows: FLOWS },
    });

  it("whose NAT table is full starts no outbound flow, and keeps the existing ones", () => {
    const bench = small([2_000], [2_001], [2_002], [2_003]);
    const sent = Array.from(
      { length: FLOWS + 4 },
      (_, n) => bench.fromBackend(tcp(`10.0.0.1:${5_000 + n}`, "192.0.2.99:443", "S")).toWire.length,
    );
    expect(sent).toEqual([...Array<number>(FLOWS).fill(1), 0, 0, 0, 0]);
    expect(bench.drops()).toEqual({ nat_table_full: 4 });
    expect(bench.fromBackend(tcp("10.0.0.1:5000", "192.0.2.99:443", "S")).toWire).toHaveLength(1);
  });

  it.each([
    ["connections", (n: number) => [syn(n), tcp("10.0.0.1:8080", client(n), "SA"), tcp(client(n), `${VIP}:80`, "A")]],
    [
      "connections from before a restart",
      (n: number) => [
        tcp(client(n), `${VIP}:80`, "A"),
        tcp("10.0.0.1:8080", client(n), "A"),
        tcp(client(n), `${VIP}:80`, "A"),
      ],
    ],
  ])("that has more inbound %s than entries still starts outbound flows, and warns", (_, packetsOf) => {
    const bench = small([2_000]);
    const warnings = new Set<string>();
    for (let n = 0; n < 2 * FLOWS; n++) {
      const [request, answer, next] = packetsOf(n);
      expect(bench.fromMux(request!).toBackend).toHaveLength(1);
      expect(bench.fromBackend(answer!).toWire).toHaveLength(1);
      bench.fromMux(next!);
      for (const text of fullTables(bench.agent.telemetry.gauges())) warnings.add(text);
    }
    for (const port of [5_000, 5_001])
      expect(bench.fromBackend(tcp(`10.0.0.1:${port}`, "192.0.2.99:443", "S")).toWire).toHaveLength(1);
    expect([...warnings]).toEqual([
      "its table open-flows of 14 entries is more than 80 % full",
      "its table open-flows of 14 entries is full",
    ]);
  });

  it("does not warn of unanswered datagrams, which give way", () => {
    const bench = small();
    bench.change({ op: "upsert", item: { ...endpointItem(514, 514), protocol: 17, idleSeconds: 3_600 } as HostItem });
    for (let n = 0; n < 2 * FLOWS; n++) {
      bench.fromMux(udp(client(n), `${VIP}:514`));
      bench.elapse(60_000);
    }
    const gauges = bench.agent.telemetry.gauges();
    expect([gauges.flows, fullTables(gauges)]).toEqual([(3 * FLOWS) / 4, []]);
  });

  it("whose NAT table is full serves inbound flows by their endpoint if only one leads to the port", () => {
    const bench = small([2_000], [2_001]);
    for (let n = 0; n < FLOWS; n++) bench.fromBackend(tcp(`10.0.0.1:${5_000 + n}`, "192.0.2.99:443", "S"));
    expect(bench.agent.telemetry.gauges().flows).toBe(FLOWS);
    expect(bench.agent.untracked()).toBe(0);
    expect(bench.fromMux(syn(1)).toBackend).toHaveLength(1);
    expect(bench.fromBackend(tcp("10.0.0.1:8080", client(1), "SA")).toWire, "and its answer, likewise").toHaveLength(1);
    expect(bench.agent.untracked()).toBe(2);
    bench.change({ op: "upsert", item: endpointItem(81, 8_080) });
    expect(bench.fromMux(syn(2)).toBackend, "two rules lead there, so the response would be ambiguous").toEqual([]);
    expect(bench.drops()).toEqual({ nat_table_full: 1 });
  });

  it("whose output is full drops the rest, in both directions", () => {
    const bench = new AgentBench();
    const out = new PacketBatch({ packets: 1 });
    const fromMux = [1, 2, 3].map((n) => encapsulate(syn(n), "192.0.2.1", "10.0.0.1"));
    bench.agent.processFromWire(batchOf(...fromMux), bench.nowMs, out);
    out.clear();
    const answers = [1, 2].map((n) => udp(`10.0.0.1:${n}`, "10.9.9.9:53"));
    bench.agent.processFromBackend(1 as DipId, batchOf(...answers), bench.nowMs, out);
    expect(bench.drops()).toEqual({ output_full: 3 });
  });
});
