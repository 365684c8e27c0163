/**
 * On a busy machine a live leader is sometimes silent for a while. Electing another one, on an equally busy machine,
 * would not help.
 */
import { describe, expect, test } from "vitest";
import { nodeId } from "../../lib/core/brands.js";
import { append, One, OTHER } from "./one-core.js";

const MIN_TICKS = 15;
const MAX_TICKS = 25;

/** Sends a message of the leader after this number of silent ticks. */
function hear(one: One, silenceTicks: number): void {
  one.tick(silenceTicks);
  one.step(append(1, [0, 0], []));
}

/** Number of silent ticks after which the follower starts an election. */
function patience(one: One): number {
  let ticks = 0;
  for (; one.core.state.role.kind === "follower" && ticks < 1_000; ticks++) one.tick(1);
  return ticks;
}

describe("a follower", () => {
  test("uses the configured timeout while its leader sends in time", () => {
    const one = new One({ term: 1 });
    for (let beat = 0; beat < 50; beat++) hear(one, 7);
    const ticks = patience(one);
    expect(ticks).toBeGreaterThanOrEqual(MIN_TICKS);
    expect(ticks).toBeLessThan(MAX_TICKS);
  });

  test("tolerates twice the longest recent silence, up to three times the shortest timeout", () => {
    for (const [silence, least] of [
      [12, 24],
      [14, 28],
    ] as const) {
      const one = new One({ term: 1 });
      hear(one, 3);
      hear(one, silence);
      expect(patience(one)).toBeGreaterThanOrEqual(least);
    }
    const one = new One({ term: 1 });
    hear(one, 3);
    for (const silence of [14, 28, 44]) hear(one, silence);
    const ticks = patience(one);
    expect(ticks).toBeGreaterThanOrEqual(3 * MIN_TICKS);
    expect(ticks).toBeLessThan(3 * MIN_TICKS + (MAX_TICKS - MIN_TICKS));
  });

  test("returns to the configured timeout within seconds", () => {
    const one = new One({ term: 1 });
    hear(one, 3);
    hear(one, 14);
    for (let beat = 0; beat < 300; beat++) hear(one, 3);
    for (let beat = 0; beat < 300; beat++) hear(one, 3);
    const ticks = patience(one);
    expect(ticks).toBeLessThan(MAX_TICKS);
  });

  test.each([
    ["one pause of 3 s", [300], 0, MIN_TICKS],
    ["eight waits of 100 ms", Array<number>(8).fill(10), 0, MIN_TICKS],
    ["a pause of 3 s after three such waits", [10, 10, 10, 300], 0, MIN_TICKS],
    ["waits of 100 ms, again and again", Array<number>(30).fill(10), 0, 280],
    ["waits of 1 s, again and again", Array<number>(20).fill(100), 0, 32 * MAX_TICKS],
    ["such waits 45 s ago", Array<number>(20).fill(100), 4_500, MIN_TICKS],
  ])("follows its own waits for the processor: %s", (_, waits, quietTicks, least) => {
    const one = new One({ term: 1 });
    hear(one, 3);
    for (const ticks of waits) {
      one.core.tick(ticks);
      hear(one, 0);
    }
    for (let left = quietTicks; left > 0; left -= 3) hear(one, 3);
    const ticks = patience(one);
    expect(ticks).toBeGreaterThanOrEqual(least * 0.9);
    expect(ticks).toBeLessThan(least + MAX_TICKS);
  });

  test("does not count time without any leader as silence of a leader", () => {
    const one = new One({ term: 1 });
    hear(one, 3);
    one.tick(100); // it requests votes in vain
    one.step(append(2, [0, 0], [])); // first message of another leader
    expect(patience(one)).toBeLessThan(MAX_TICKS);
  });

  test("waits only for its rank when the process of a slow leader has ended", () => {
    const one = new One({ size: 5, term: 1, config: { id: nodeId(3) } });
    one.step(append(1, [0, 0], []));
    for (const silence of [14, 28, 44]) hear(one, silence);
    one.core.leaderUnreachable(OTHER);
    expect(patience(one), "ticks until it requests votes").toBeLessThanOrEqual(5);
  });

  test("extends its timeout again for a leader whose connections broke and who is heard again", () => {
    const one = new One({ size: 5, term: 1, config: { id: nodeId(3) } });
    for (const silence of [3, 14, 28]) hear(one, silence);
    one.core.leaderUnreachable(OTHER);
    hear(one, 1);
    expect(patience(one)).toBeGreaterThanOrEqual(3 * MIN_TICKS);
  });

  test("forgets a partition of an hour within seconds", () => {
    const one = new One({ term: 1 });
    hear(one, 3);
    one.core.tick(1); // it requests pre-votes all the time and gets none
    hear(one, 30_000);
    for (let beat = 0; beat < 600; beat++) hear(one, 3);
    expect(patience(one)).toBeLessThan(MAX_TICKS);
  });
});
