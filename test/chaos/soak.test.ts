import { expect, test } from "vitest";
import { growthOf } from "./soak.js";

const series = (valueAt: (at: number) => number): readonly number[] =>
  Array.from({ length: 40 }, (_, at) => valueAt(at));

test("a leak grows; a warm-up and a saw-tooth are flat", () => {
  expect(
    growthOf(
      series((at) => 10 * at),
      5,
    ),
  ).toEqual({ from: 290, to: 390 });
  expect(
    growthOf(
      series((at) => 10 * Math.min(at, 15)),
      5,
    ),
  ).toBeNull();
  expect(
    growthOf(
      series((at) => 100 * (at % 7)),
      5,
    ),
  ).toBeNull();
});
