/** The bound on the series of VIPs and members. */
import { expect, test } from "vitest";
import { noCounts } from "../../lib/dataplane/traffic-counts.js";
import { BoundedSeries } from "../../manager/bounded-series.js";

const HOUR_MS = 3_600_000;

/** Takes a reading of new packets by VIP, and returns the sums by VIP; "": all others. */
function update(series: BoundedSeries<null>, nowMs: number, packets: Record<string, number>): Record<string, number> {
  const readings = Object.entries(packets).map(([vip, packetsIn]) => {
    return { labels: { vip }, open: 0, counts: { ...noCounts(), packetsIn }, facts: null };
  });
  Array.from(series.updating(readings, nowMs));
  return Object.fromEntries(series.all().map(({ labels, counts }) => [labels["vip"] ?? "", counts.packetsIn]));
}

test("the busiest get series, and the others add up in one", () => {
  const series = new BoundedSeries<null>(2);
  expect(update(series, 0, { a: 1, b: 5, c: 9, d: 2 })).toEqual({ c: 9, b: 5, "": 3 });
  expect(update(series, 1, { a: 100, b: 1, c: 0, d: 0 }), "a series goes on").toEqual({ c: 9, b: 6, "": 103 });
});

test("a series gives way when it was never busy, after an idle hour, and when its object is gone", () => {
  const series = new BoundedSeries<null>(2);
  expect(update(series, 0, { a: 1, b: 0, c: 0 })).toEqual({ a: 1, b: 0, "": 0 });
  expect(update(series, 1, { a: 0, b: 0, c: 4 })).toEqual({ a: 1, c: 4, "": 0 });
  expect(update(series, HOUR_MS, { a: 0, b: 7, c: 0 })).toEqual({ b: 7, c: 4, "": 0 });
  expect(update(series, HOUR_MS, { a: 2, b: 0 })).toEqual({ a: 2, b: 7, "": 0 });
});
