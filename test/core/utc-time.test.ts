/** `parseUtcTime` agrees with `Date.parse`, and refuses what is no time. */
/* oxlint-disable no-restricted-globals -- Date is the reference here, not a clock */
import { expect, test } from "vitest";
import { createRandom } from "../../lib/core/random.js";
import { parseUtcTime } from "../../lib/core/utc-time.js";
import { SEED } from "../packet/packet-kit.js";

const text = (ms: number): string => `${new Date(ms).toISOString().slice(0, 19)}Z`;

test("times of two hundred years are those of Date", () => {
  const random = createRandom(SEED);
  for (let round = 0; round < 5_000; round++) {
    const ms = random.below(2_000_000) * 3_155_000;
    const at = text(ms - (ms % 1_000));
    expect(parseUtcTime(at), at).toBe(Date.parse(at));
  }
  for (const day of ["2000-02-29", "2028-02-29", "2027-12-31", "1970-01-01"])
    expect(parseUtcTime(`${day}T00:00:00Z`), day).toBe(Date.parse(day));
});

test.each([
  "2027-02-29T00:00:00Z",
  "2100-02-29T00:00:00Z",
  "2026-04-31T00:00:00Z",
  "2026-00-01T00:00:00Z",
  "2026-13-01T00:00:00Z",
  "2026-01-01T24:00:00Z",
  "2026-01-01T00:60:00Z",
  "2026-01-01T00:00:00",
  "2026-01-01T00:00:00+01:00",
  "tomorrow",
])("%s is no time", (wrong) => {
  expect(parseUtcTime(wrong)).toBeNull();
});
