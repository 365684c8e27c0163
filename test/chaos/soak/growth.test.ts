import { expect, test } from "vitest";
import { type Measure, trendsOf } from "./growth.js";

const STEADY = { heapBytes: 3e7, openFiles: 40, dataBytes: 2e7, metricSeries: 300, codeBytes: 1e7, residentBytes: 1e8 };

/** Trends that are not flat, if this measure of one of two processes take these values. */
const grown = (valueAt: (second: number) => number, measure: Measure = "openFiles") =>
  trendsOf(
    Array.from({ length: 40 }, (_, second) => [
      { ...STEADY, second, process: "mux-1" },
      { ...STEADY, second, process: "host-1", [measure]: valueAt(second) },
    ]).flat(),
  ).filter(({ isFlat }) => !isFlat);

test("a leak is found in its process and measure", () => {
  expect(grown((second) => second)).toEqual([
    { process: "host-1", measure: "openFiles", from: 24.5, to: 34.5, isFlat: false },
  ]);
});

test("a warm-up in the first half, a saw-tooth and a single peak are flat", () => {
  expect(grown((second) => 10 * Math.min(second, 20))).toEqual([]);
  expect(grown((second) => 100 * (second % 5))).toEqual([]);
  expect(grown((second) => (second === 35 ? 60 : 40))).toEqual([]);
});

test("peaks of the heap neither count as growth nor hide it", () => {
  const peak = (second: number, from: number): number => (second >= from && second < from + 3 ? 8 * 2 ** 20 : 0);
  expect(grown((second) => 3e7 + peak(second, 35), "heapBytes")).toEqual([]);
  expect(grown((second) => 3e7 + 120_000 * second + peak(second, 25), "heapBytes")).toMatchObject([
    { process: "host-1", measure: "heapBytes" },
  ]);
});

test("series that move to another leader are flat, unless they also grow", () => {
  const grownWith = (ofLeader: (second: number) => number) =>
    trendsOf(
      Array.from({ length: 40 }, (_, second) =>
        ["manager-1", "manager-2"].map((process, at) => {
          const leads = at === (second < 33 ? 0 : 1);
          return { ...STEADY, second, process, metricSeries: leads ? ofLeader(second) : 130 };
        }),
      ).flat(),
    ).filter(({ isFlat }) => !isFlat);
  expect(grownWith(() => 760)).toEqual([]);
  expect(grownWith((second) => 760 + second)).toHaveLength(2);
});
