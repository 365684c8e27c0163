/** The Maglev table of pools with agentless members, and the fallbacks of its slots. */
import { expect, test } from "vitest";
import { Fallbacks } from "../../agent/dataplane/tables/fallbacks.js";
import type { DipId } from "../../lib/core/brands.js";
import { buildMaglevTable, maglevMember } from "../../lib/dataplane/maglev.js";
import type { MuxPoolMember } from "../../lib/dataplane/mux-items.js";

const SIZE = 2_039;
const SLOTS = [...Array(SIZE).keys()];
const plain = (dipId: number, weight: number): MuxPoolMember => ({ dipId: dipId as DipId, weight });
/** Carrier DIP 21 is the first of member 2. */
const carrier = (dipId: number, weight: number): MuxPoolMember => ({
  ...plain(dipId, weight),
  memberId: Math.floor(dipId / 10) as DipId,
});
const MIXED = [plain(1, 100), carrier(21, 300), carrier(22, 300), carrier(23, 300), carrier(31, 50)];

function owners(members: readonly MuxPoolMember[]): number[] {
  const table = buildMaglevTable(SIZE, members);
  return SLOTS.map((slot) => maglevMember(table, slot));
}

test("an agentless member has the slots that it would have with an agent, spread evenly over its carriers", () => {
  const all = owners(MIXED);
  expect(all.map((id) => (id < 10 ? id : Math.floor(id / 10)))).toEqual(
    owners([plain(1, 100), plain(2, 300), plain(3, 50)]),
  );
  for (const id of [21, 22, 23]) expect(all.filter((one) => one === id).length / SIZE).toBeCloseTo(2 / 9, 1);
  expect(owners(MIXED.toReversed())).toEqual(all);
});

test("the loss of a carrier moves only its slots, to the carrier that hosts take for the first fallback", () => {
  const [before, after] = [owners(MIXED), owners(MIXED.filter(({ dipId }) => dipId !== 22))];
  const fallbacks = new Fallbacks(SIZE, MIXED, 8, buildMaglevTable(SIZE, MIXED).slots);
  expect(after).toEqual(before.map((id, slot) => (id === 22 ? fallbacks.first(slot, (other) => other !== 22) : id)));
  expect(new Set(after.filter((_, slot) => before[slot] === 22))).toEqual(new Set([21, 23]));
});
