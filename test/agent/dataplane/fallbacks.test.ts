// The fallbacks of a slot, compared with the Maglev tables that MUXes build without some members.
import { expect, it } from "vitest";
import type { DipId } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import { buildMaglevTable, maglevMember, maglevSize } from "../../../lib/dataplane/maglev.js";
import { Fallbacks } from "../../../agent/dataplane/tables/fallbacks.js";
import { SEED } from "../../packet/packet-kit.js";

const LIST = 8;
/** Share of the slots that move. In 650 random pools, the mean was 0.8 % and the maximum 2.8 %. */
const MISSED_MAX = 0.05;

it.each([
  { count: 8, missing: 7, weightMax: 100, missedMax: 0 },
  { count: 30, missing: 3, weightMax: 1, missedMax: MISSED_MAX },
  { count: 100, missing: 10, weightMax: 1, missedMax: MISSED_MAX },
  { count: 100, missing: 10, weightMax: 100, missedMax: MISSED_MAX },
  { count: 30, missing: 15, weightMax: 1, missedMax: MISSED_MAX },
])(
  "fallbacks include the slot's member when $missing of $count with weights up to $weightMax are left out",
  ({ count, missing, weightMax, missedMax }) => {
    const random = createRandom(SEED);
    const firstId = 1 + random.below(10_000);
    const members = Array.from({ length: count }, (_, at) => ({
      dipId: (firstId + at) as DipId,
      weight: 1 + random.below(weightMax),
    }));
    const size = maglevSize(count);
    const [whole, reduced] = [buildMaglevTable(size, members), buildMaglevTable(size, members.slice(missing))];
    const fallbacks = new Fallbacks(size, members, LIST);
    const list = new Int32Array(LIST);
    let [moved, missed, incomplete] = [0, 0, 0];
    for (let slot = 0; slot < size; slot++) {
      list[0] = maglevMember(whole, slot);
      if (fallbacks.append(slot, list, 1) !== LIST || new Set(list).size !== LIST) incomplete++;
      if (list[0] !== maglevMember(reduced, slot)) moved++;
      if (!list.includes(maglevMember(reduced, slot))) missed++;
    }
    expect(incomplete).toBe(0);
    expect(missed / moved).toBeLessThanOrEqual(missedMax);
  },
);
