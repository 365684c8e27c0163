/** The measure of memory counts what is kept, and does not depend on when the garbage collector ran. */
import { expect, test } from "vitest";
import { reachableBytes } from "./reachable.js";

const COUNT = 1_000;
const objects = (): object[] => Array.from({ length: COUNT }, () => ({}));

class Holder {
  readonly keys: object[];
  readonly kept: unknown;

  constructor(kept: unknown, keys: object[] = []) {
    this.kept = kept;
    this.keys = keys;
  }
}

test("weak collections count with the values of their living keys, and not with their tables", async () => {
  const [living, noted] = [objects(), objects()];
  const measured = await reachableBytes([
    new Holder(new WeakMap(objects().map((key) => [key, 1]))),
    new Holder(new WeakSet(objects())),
    new Holder(new Set(objects())),
    new Holder(null, living),
    new Holder(new WeakMap(noted.map((key) => [key, new Uint8Array(100)])), noted),
  ]);
  const [weakMap, weakSet, set, keys, keysAndValues] = measured.map((places) =>
    [...places.values()].reduce((sum, bytes) => sum + bytes),
  );
  expect(weakMap).toBeLessThan(COUNT);
  expect(weakSet).toBeLessThan(COUNT);
  expect(set).toBeGreaterThan(16 * COUNT);
  expect(keysAndValues! - keys!).toBeGreaterThan(100 * COUNT);
});
