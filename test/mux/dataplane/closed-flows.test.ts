/** Closed connections give way in a crowded flow table, and all others keep their entries. */
import { describe, expect, it } from "vitest";
import { tcp } from "../../packet/packet-kit.js";
import { equalMembers, MuxBench, poolItem, SMALL_LAYOUT, upsert, VIP } from "./mux-kit.js";

const QUOTA = SMALL_LAYOUT.trustedFlows;
const numbers = (count: number, first = 0): readonly number[] => Array.from({ length: count }, (_, at) => first + at);

/** Member 1 has `count` connections, and member 2 gets all flows without an entry. */
function withConnections(count: number) {
  const bench = new MuxBench();
  const send = (clients: readonly number[], ...flags: readonly string[]): readonly number[] =>
    clients.flatMap((client) =>
      flags.map((each) => bench.send(tcp(`198.51.100.7:${40_000 + client}`, `${VIP}:80`, each))[0]![19]!),
    );
  const usePool = (dipId: number): void => void bench.change(upsert(poolItem(...equalMembers(dipId))));
  const pass = (seconds: number): void => numbers(seconds).forEach(() => bench.elapse(1_000));
  usePool(1);
  send(numbers(count), "S", "A");
  usePool(2);
  return { send, usePool, pass, trusted: () => bench.mux.telemetry.gauges().entries["flows-trusted"] };
}

describe("a full flow table", () => {
  it.each(["FA", "R"])("has room again 10 s after its connections have ended with %s", (flags) => {
    const { send, usePool, pass, trusted } = withConnections(QUOTA);
    send(numbers(QUOTA), flags);
    pass(9);
    expect(trusted()).toBe(QUOTA);
    pass(1);
    expect(trusted()).toBe(0.75 * QUOTA);
    send(numbers(8, 100), "S", "A");
    usePool(3);
    pass(60);
    expect(new Set(send(numbers(8, 100), "A"))).toEqual(new Set([2]));
  });

  it("keeps idle connections, and half-closed ones whose clients still send", () => {
    const { send, pass, trusted } = withConnections(QUOTA);
    send(numbers(QUOTA / 2), "FA");
    for (let round = 0; round < 12; round++) {
      pass(5);
      send(numbers(QUOTA / 2), "A");
    }
    expect([trusted(), new Set(send(numbers(QUOTA), "A"))]).toEqual([QUOTA, new Set([1])]);
  });
});

it("a flow table with room keeps closed connections for their idle time", () => {
  const { send, pass } = withConnections(QUOTA / 2);
  send(numbers(QUOTA / 2), "FA");
  pass(200);
  expect(new Set(send(numbers(QUOTA / 2), "A"))).toEqual(new Set([1]));
});
