/** The store of captured packets keeps what it says: up to its size, the newest as a ring, or what is around events. */
import { expect, test } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { PacketStore } from "../../lib/dataplane/capture/packet-store.js";
import { SEED } from "../packet/packet-kit.js";

const ARENA = Uint8Array.from({ length: 4_000 }, (_, at) => at);
const add = (store: PacketStore, timeMs: number, length: number): boolean =>
  store.add({ timeMs, point: 3, drop: timeMs % 5 === 0 ? 7 : -1, originalBytes: 4_000 }, ARENA, 100, length);

/** Reads everything in small pages. */
function all(store: PacketStore): readonly { readonly timeMs: number; readonly length: number }[] {
  const found = [];
  for (let from = 0; from < store.end;) {
    const { packets, next } = store.read(from, 10_000);
    expect(next).toBeGreaterThan(from);
    for (const { timeMs, bytes, drop, point, originalBytes } of packets) {
      const isRight = drop === (timeMs % 5 === 0 ? 7 : -1) && point === 3 && originalBytes === 4_000;
      if (!isRight || Buffer.compare(bytes, ARENA.subarray(100, 100 + bytes.length)) !== 0)
        expect.fail(`packet of ${timeMs} ms: ${JSON.stringify({ drop, point, originalBytes })}`);
      found.push({ timeMs, length: bytes.length });
    }
    from = next;
  }
  return found;
}

test("a full store refuses packets and keeps the first ones", () => {
  const store = new PacketStore({ bytesMax: 200_000, isRing: false, aroundMs: null });
  let added = 0;
  while (add(store, added, 1_000)) added++;
  expect(added).toBe(3 * Math.floor(65_536 / 1_016));
  expect(store.usedBytes).toBeLessThanOrEqual(200_000);
  expect(all(store).map(({ timeMs }) => timeMs)).toEqual(Array.from({ length: added }, (_, at) => at));
});

test("a ring keeps the newest packets, whatever their sizes", () => {
  const random = createRandom(SEED);
  const store = new PacketStore({ bytesMax: 500_000, isRing: true, aroundMs: null });
  const added: { timeMs: number; length: number }[] = [];
  for (let timeMs = 0; timeMs < 3_000; timeMs++) {
    const length = random.below(3_000);
    if (!add(store, timeMs, length) || store.usedBytes > 500_000) expect.fail(`packet ${timeMs} does not fit`);
    added.push({ timeMs, length });
  }
  const kept = all(store);
  expect(kept).toEqual(added.slice(-kept.length));
  expect(kept.reduce((sum, { length }) => sum + length, 0)).toBeGreaterThan(350_000);
});

test("with events, packets within a minute of one of them stay", () => {
  const store = new PacketStore({ bytesMax: 1_000_000, isRing: true, aroundMs: 60_000 });
  const events = [300_000, 340_000, 3_000_000];
  for (let timeMs = 0; timeMs < 3_600_000; timeMs += 1_000) {
    add(store, timeMs, 500);
    if (events.includes(timeMs)) store.mark(timeMs);
    store.tick(timeMs);
    expect(store.usedBytes, "old packets without an event are discarded").toBeLessThan(500_000);
  }
  const seconds = (from: number, to: number): number[] => Array.from({ length: to - from + 1 }, (_, at) => from + at);
  expect(all(store).map(({ timeMs }) => timeMs / 1_000)).toEqual([...seconds(240, 400), ...seconds(2_940, 3_060)]);
});
