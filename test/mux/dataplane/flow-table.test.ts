/** Compares the flow table with a plain Map that follows the same documented rules. */
import { describe, expect, it } from "vitest";
import { createRandom } from "../../../lib/core/random.js";
import { TOUCH_MS } from "../../../lib/dataplane/aged-queues.js";
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import { MUX_LAYOUT } from "../../../lib/dataplane/layouts.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { createPacketHeader } from "../../../lib/packet/header.js";
import { FlowTable } from "../../../mux/dataplane/flow-table.js";
import { SEED } from "../../packet/packet-kit.js";

interface ModelFlow {
  trusted: boolean;
  seenMs: number;
  member: number;
  idleMs: number;
}

describe("the flow table", () => {
  it("has the same content as a Map, under random packets, quotas and times", () => {
    const random = createRandom(SEED);
    const [untrustedMs, trustedMs] = [10_000, 60_000];
    const table = new FlowTable({ ...MUX_LAYOUT, trustedFlows: 20, untrustedFlows: 10 }, { untrustedMs, trustedMs });
    const model = new Map<number, ModelFlow>();
    const header = createPacketHeader();
    const idleTimes = [trustedMs, 5_000, 90_000];
    const classes = [0, 5_000, 90_000].map((idleMs) => table.idleClass(idleMs));
    const lifetime = (flow: ModelFlow): number => (flow.trusted ? flow.idleMs : untrustedMs);
    const countOf = (trusted: boolean): number => [...model.values()].filter((flow) => flow.trusted === trusted).length;
    let now = 0;
    const expire = (): void => {
      table.expire(now);
      for (const [key, flow] of model) if (now - flow.seenMs >= lifetime(flow)) model.delete(key);
    };
    for (let round = 0; round < 10_000; round++) {
      now += random.below(2_000);
      if (random.below(3) > 0) now -= now % 2; // some times repeat
      expire(); // so that it does not matter which expired entry a full quota reuses
      const n = random.below(50);
      // Half of the flows are IPv6 and differ in only one word, so that hashes collide.
      [header.source0, header.source1, header.source2, header.source3] = [n & 1, n & 2, n & 4, n >> 3];
      const key = [header, 7, (n << 16) | 80, 6] as const;
      const hash = mixWords(n % 20, 0, 0, 0);
      const entry = table.find(hash, ...key);
      const flow = model.get(n);
      expect(entry === NOT_FOUND, `seed ${SEED} round ${round}`).toBe(flow === undefined);
      if (flow === undefined) {
        const member = random.below(4);
        const kind = random.below(3);
        const inserted = table.insert(hash, ...key, member, 0, classes[kind]!, now);
        expect(inserted === NOT_FOUND).toBe(countOf(false) >= 10);
        if (inserted !== NOT_FOUND) model.set(n, { trusted: false, seenMs: now, member, idleMs: idleTimes[kind]! });
      } else if (random.below(4) === 0) {
        const member = random.below(4);
        table.restart(entry, member, 0, now);
        if (flow.trusted && countOf(false) >= 10) model.delete(n);
        else model.set(n, { ...flow, trusted: false, seenMs: now, member });
      } else {
        table.confirm(entry, now);
        if (!flow.trusted && countOf(true) < 20) model.set(n, { ...flow, trusted: true, seenMs: now });
        else if (now - flow.seenMs >= TOUCH_MS) flow.seenMs = now;
      }
      const after = table.find(hash, ...key);
      const expected = model.get(n);
      if (expected === undefined) expect(after).toBe(NOT_FOUND);
      else {
        expect(table.isTrusted(after)).toBe(expected.trusted);
        expect(table.member(after)).toBe(expected.member);
      }
      expect([table.sizeOf(0), table.sizeOf(1)]).toEqual([countOf(false), countOf(true)]);
    }
  });

  it("grows without a kernel, and its flows still expire in their order", () => {
    const table = new FlowTable(MUX_LAYOUT, { untrustedMs: 100_000, trustedMs: 60_000 });
    const [header, firstEnd, count] = [createPacketHeader(), table.end, 50_000];
    const keyOf = (n: number) => [n, Object.assign(header, { source0: n, source3: 1 }), 7, 80, 6] as const;
    for (let n = 0; n < count; n++) {
      table.makeRoom();
      table.insert(...keyOf(n), 0, 0, table.idleClass(0), n);
    }
    table.expire(100_999);
    const sources = Array.from({ length: count }, (_, n) => table.find(...keyOf(n)))
      .filter((entry) => entry !== NOT_FOUND)
      .map((entry) => table.key(entry).source[0]);
    expect(firstEnd).toBeLessThan(count);
    expect(sources).toEqual(Array.from({ length: count - 1_000 }, (_, at) => 1_000 + at));
  });

  it("trusts no more flows than its quota, and further ones when those have expired", () => {
    const timeouts = { untrustedMs: 10_000, trustedMs: 60_000 };
    const table = new FlowTable({ ...MUX_LAYOUT, trustedFlows: 2, untrustedFlows: 4 }, timeouts);
    const becomesTrusted = (port: number, nowMs: number): boolean => {
      const entry = table.insert(port, createPacketHeader(), 7, (port << 16) | 80, 6, 0, 0, table.idleClass(0), nowMs);
      table.confirm(entry, nowMs);
      return table.isTrusted(entry);
    };
    expect([1, 2, 3].map((port) => becomesTrusted(port, 0))).toEqual([true, true, false]);
    expect([4, 5, 6].map((port) => becomesTrusted(port, timeouts.trustedMs))).toEqual([true, true, false]);
  });
});
