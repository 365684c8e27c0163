import { describe, expect, it } from "vitest";
import type { DipId } from "../../lib/core/brands.js";
import { createRandom } from "../../lib/core/random.js";
import { buildMaglevTable, maglevMember, maglevOffset, maglevSize, maglevSkip } from "../../lib/dataplane/maglev.js";
import type { MuxPoolMember } from "../../lib/dataplane/mux-items.js";
import { SEED } from "../packet/packet-kit.js";

const member = (dipId: number, weight = 1): MuxPoolMember => ({ dipId: dipId as DipId, weight });
const members = (count: number): MuxPoolMember[] => Array.from({ length: count }, (_, i) => member(i + 1));

function slotsPerDip(size: number, pool: readonly MuxPoolMember[]): Map<number, number> {
  const table = buildMaglevTable(size, pool);
  const counts = new Map<number, number>();
  for (let slot = 0; slot < size; slot++) {
    const dipId = maglevMember(table, slot);
    counts.set(dipId, (counts.get(dipId) ?? 0) + 1);
  }
  return counts;
}

describe("the size of a Maglev table", () => {
  const rows = [
    { given: 1, then: 127 },
    { given: 2, then: 251 },
    { given: 10, then: 1_021 },
    { given: 327, then: 32_749 },
    { given: 655, then: 65_537 },
    { given: 656, then: 262_147 },
    { given: 10_000, then: 262_147 },
  ];
  it.each(rows)(
    "for $given members at most is $then: a prime, with 100 slots each where possible",
    ({ given, then }) => {
      expect(maglevSize(given)).toBe(then);
    },
  );
});

/** Slots as every release computes them, round by round. `pool` is in order of id. */
function plainSlots(size: number, pool: readonly MuxPoolMember[]): readonly number[] {
  const weightMax = Math.max(...pool.map(({ weight }) => weight));
  const players = pool.map(({ dipId, weight }) => ({
    dipId,
    weight,
    credit: weightMax,
    slot: maglevOffset(dipId, size),
  }));
  const slots = new Array<number>(size).fill(-1);
  for (let filled = 0; filled < size;)
    players.forEach((player, at) => {
      if (player.credit >= weightMax && filled++ < size) {
        player.credit -= weightMax;
        while (slots[player.slot] !== -1) player.slot = (player.slot + maglevSkip(player.dipId, size)) % size;
        slots[player.slot] = at;
      }
      player.credit += player.weight;
    });
  return slots;
}

describe("a Maglev table", () => {
  it(`is that of the plain algorithm, for any weights (seed ${SEED})`, () => {
    const random = createRandom(SEED);
    for (let run = 0; run < 100; run++) {
      const [size, most] = [[127, 251, 2_039][run % 3]!, [1, 2, 7, 100, 1_000][run % 5]!];
      const pool = members(1 + random.below(127)).map(({ dipId }) => member(dipId, 1 + random.below(most)));
      if (run % 4 === 0) pool[0] = member(1, 1_000);
      expect(buildMaglevTable(size, pool).slots.join()).toBe(plainSlots(size, pool).join());
    }
  });

  it("depends only on the set of members, not on their order", () => {
    const random = createRandom(SEED);
    const pool = Array.from({ length: 40 }, (_, i) => member(i * 7 + 1, random.below(10)));
    const shuffled = [...pool].sort(() => random.nextFloat() - 0.5);
    expect(buildMaglevTable(4_093, shuffled)).toEqual(buildMaglevTable(4_093, pool));
  });

  it("distributes slots by weight, to within two percent of the share", () => {
    const pool = [member(1, 1), member(2, 2), member(3, 3), member(4, 4)];
    const counts = slotsPerDip(1_021, pool);
    for (const { dipId, weight } of pool) {
      expect(Math.abs(counts.get(dipId)! - (1_021 * weight) / 10)).toBeLessThan(1_021 * 0.02);
    }
  });

  it("gives equal weights shares that differ by at most one slot (Maglev §5.3)", () => {
    const counts = [...slotsPerDip(65_537, members(600)).values()];
    expect(counts).toHaveLength(600);
    expect(Math.max(...counts) - Math.min(...counts)).toBeLessThanOrEqual(1);
  });

  it("gives any weight above 0 a slot, and weight 0 none", () => {
    const counts = slotsPerDip(127, [member(1, 1_000), member(2, 1), member(3, 0)]);
    expect(counts.get(2)).toBeGreaterThanOrEqual(1);
    expect(counts.has(3)).toBe(false);
    expect(maglevMember(buildMaglevTable(127, [member(3, 0)]), 5)).toBe(0);
  });

  it("has room for as many members as it has slots", () => {
    expect(slotsPerDip(127, members(127)).size).toBe(127);
  });

  it("moves few flows beyond the share of a removed member", () => {
    const size = maglevSize(20);
    const before = buildMaglevTable(size, members(20));
    const after = buildMaglevTable(
      size,
      members(20).filter(({ dipId }) => dipId !== 7),
    );
    let moved = 0;
    for (let slot = 0; slot < size; slot++) {
      const owner = maglevMember(before, slot);
      if (owner !== 7 && owner !== maglevMember(after, slot)) moved++;
    }
    expect(moved / size).toBeLessThan(0.05);
  });
});
