import { expect, test } from "vitest";
import { backoffMs } from "../../lib/core/retry.js";

const pauses = (random: number, randomShare?: number): readonly number[] =>
  [1, 2, 3, 4, 5, 2_000].map((failures) =>
    backoffMs(
      { minMs: 100, maxMs: 1_000, ...(randomShare === undefined ? {} : { randomShare }) },
      failures,
      () => random,
    ),
  );

test("a pause doubles with each failure up to its maximum, and half of it is random", () => {
  expect(pauses(1)).toEqual([100, 200, 400, 800, 1_000, 1_000]);
  expect(pauses(0)).toEqual([50, 100, 200, 400, 500, 500]);
  expect(pauses(0, 0.25)).toEqual([75, 150, 300, 600, 750, 750]);
});
