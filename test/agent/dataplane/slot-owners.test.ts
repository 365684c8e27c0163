// Owners of a slot: the agent's tables compared with a simple model, and their limits.
import { describe, expect, it } from "vitest";
import type { DipId, IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { HostOwnerItem, HostRuleItem, HostTableItem } from "../../../lib/dataplane/host-items.js";
import { HOST_LAYOUT, type HostLayout } from "../../../lib/dataplane/layouts.js";
import { buildMaglevTable, maglevMember, maglevSize } from "../../../lib/dataplane/maglev.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { Addresses, NO_ADDRESS } from "../../../agent/dataplane/tables/addresses.js";
import { SlotOwners } from "../../../agent/dataplane/tables/slot-owners.js";
import { SEED } from "../../packet/packet-kit.js";

const POOL = 1 as PoolId;
const KEY = new Uint8Array(8);
const table = (revision: number, ...dipIds: readonly number[]): HostTableItem => ({
  kind: "table",
  poolId: POOL,
  revision,
  maxMembers: 20,
  members: dipIds.map((dipId) => ({ dipId: dipId as DipId, weight: 1 })),
});
const owner = (dipId: number, poolId = POOL): HostOwnerItem => ({
  kind: "owner",
  poolId,
  dipId: dipId as DipId,
  locator: (dipId < 100 ? `10.0.0.${dipId}` : `fd00::${dipId}`) as IpAddress,
});
const rule = (poolId: number, port: number): HostRuleItem => ({
  kind: "rule",
  poolId: poolId as PoolId,
  vipId: 1 as VipId,
  vip: "2001:db8:f::10" as IpAddress,
  port,
});

function slotOwners(layout: Partial<HostLayout> = {}): { readonly owners: SlotOwners; readonly addresses: Addresses } {
  const addresses = new Addresses(64, KEY);
  return {
    addresses,
    owners: new SlotOwners({ ...HOST_LAYOUT, rules: 4, owners: 64, ...layout }, addresses),
  };
}
const found = (owners: SlotOwners, hash: number): number[] => [...owners.owners.slice(0, owners.lookUp(POOL, hash))];

describe("owners of a slot", () => {
  it("are its distinct members, newest first, as in a simple model", () => {
    const random = createRandom(SEED);
    const { owners } = slotOwners();
    const known = new Map<number, HostTableItem>();
    const placed = new Set<number>();
    for (let step = 1; step <= 60; step++) {
      const chosen = Array.from({ length: 12 }, (_, i) => i + 1).filter(() => random.below(2) === 0);
      const item = table(step, ...(chosen.length === 0 ? [1] : chosen));
      known.set(step, item);
      owners.putTable(item, 0);
      const gone = [...known.keys()][random.below(known.size)]!;
      if (known.size > 6) {
        owners.removeTable(known.get(gone)!);
        known.delete(gone);
      }
      const dipId = 1 + random.below(12);
      if (placed.delete(dipId)) owners.removeOwner(owner(dipId));
      else {
        placed.add(dipId);
        owners.putOwner(owner(dipId));
      }
      if (random.below(3) === 0) owners.tick();
      for (let i = 0; i < 20; i++) {
        const hash = random.below(0x1_0000_0000) | 0;
        const plain = [...known.values()]
          .sort((a, b) => b.revision - a.revision)
          .map(({ members }) => maglevMember(buildMaglevTable(maglevSize(20), members), hash))
          .filter((member, at, all) => all.indexOf(member) === at && placed.has(member));
        expect(found(owners, hash)).toEqual(plain.slice(0, 8));
      }
    }
    expect(owners.tableCount).toBe(known.size);
  });

  it("have at most eight locators, and further ones are counted", () => {
    const { owners } = slotOwners();
    for (let dipId = 1; dipId <= 10; dipId++) {
      owners.putOwner(owner(dipId));
      owners.putTable(table(dipId, dipId), 0);
    }
    expect(found(owners, 5)).toEqual([10, 9, 8, 7, 6, 5, 4, 3]);
    expect(owners.overflowed).toBe(1);
  });

  it("drop the oldest tables when there is no room, and are never refused", () => {
    const { owners } = slotOwners({ tableSlots: 3 * maglevSize(20) });
    for (let dipId = 1; dipId <= 5; dipId++) {
      owners.putOwner(owner(dipId));
      owners.putTable(table(dipId, dipId), 0);
    }
    owners.tick();
    expect(found(owners, 5)).toEqual([5, 4, 3]);
    expect(owners.forgotten).toBe(2);
    owners.removeTable(table(1, 1)); // dropped before
    owners.removeTable(table(5, 5));
    expect(found(owners, 5)).toEqual([4, 3]);
  });

  it("release their addresses, also those of two pools and of moved rules", () => {
    const { owners, addresses } = slotOwners();
    const other = 2 as PoolId;
    for (const item of [owner(100), owner(101), owner(100, other)]) owners.putOwner(item);
    owners.putRule(rule(1, 80));
    owners.removeRule(rule(1, 80)); // in one delta, removals come first
    owners.putRule(rule(2, 80));
    const vip = addresses.find("2001:db8:f::10");
    expect(owners.poolId(owners.findRule(vip, 80, 6))).toBe(2);
    owners.removeRule(rule(1, 80)); // it belongs to the other pool now
    expect(owners.findRule(vip, 80, 6)).not.toBe(NOT_FOUND);
    owners.removeOwner(owner(100));
    const locator = addresses.find("fd00::100");
    expect([owners.hasOwnerAt(locator), owners.hasOwnerAt(locator, POOL)]).toEqual([true, false]);
    expect(owners.locatorOf(POOL, 100)).toBe(NO_ADDRESS);
    owners.removeOwner(owner(100, other));
    owners.removeOwner(owner(101));
    owners.removeRule(rule(2, 80));
    expect(addresses.records.size).toBe(0);
  });
});

it("the first fallback comes before the candidates, because it is the owner for hosts that lack this one", () => {
  const { owners } = slotOwners();
  owners.putTable(table(1, 1, 2, 3, 4, 5), 0);
  for (const dipId of [1, 2, 3, 4, 5]) owners.putOwner(owner(dipId));
  owners.putRule(rule(POOL, 80));
  owners.putRule({ ...rule(POOL, 81), dispatch: {} });
  const secondOf = (at: number, hash: number): number | undefined => {
    owners.addFallbacks(at, hash, owners.lookUp(POOL, hash));
    return owners.owners[1];
  };
  for (let hash = 0; hash < 100; hash++) expect(secondOf(1, hash)).toBe(secondOf(0, hash));
});

describe("DIPs that share a locator", () => {
  /** DIPs 1 to 30, three at each locator, with one rule that hashes and one that dispatches. */
  function sharing(): SlotOwners {
    const { owners } = slotOwners();
    for (let dipId = 1; dipId <= 30; dipId++)
      owners.putOwner({ ...owner(dipId), locator: owner(Math.ceil(dipId / 3)).locator });
    owners.putRule(rule(POOL, 80));
    owners.putRule({ ...rule(POOL, 81), dispatch: {} });
    return owners;
  }
  const dipsUpTo = (last: number): number[] => Array.from({ length: last }, (_, at) => at + 1);
  const locatorsIn = (owners: SlotOwners, count: number): number =>
    new Set(owners.owners.slice(0, count).map((dipId) => owners.locatorOf(POOL, dipId))).size;

  it("count as one of the eight former owners", () => {
    const owners = sharing();
    for (const dipId of dipsUpTo(24)) owners.putTable(table(dipId, dipId), 0);
    expect([found(owners, 5), owners.overflowed]).toEqual([dipsUpTo(24).toReversed(), 0]);
    owners.putTable(table(25, 25), 0);
    expect([found(owners, 5), owners.overflowed]).toEqual([dipsUpTo(25).toReversed().slice(0, 22), 1]);
  });

  it.each([
    { kind: "fallbacks", ruleAt: 0 },
    { kind: "candidates and fallbacks", ruleAt: 1 },
  ])("count as one among $kind, so that the search reaches eight locators", ({ ruleAt }) => {
    for (const members of [24, 30]) {
      const owners = sharing();
      owners.putTable({ ...table(1, ...dipsUpTo(members)), maxMembers: 30 }, 0);
      for (let hash = 0; hash < 200; hash++)
        expect(locatorsIn(owners, owners.addFallbacks(ruleAt, hash, owners.lookUp(POOL, hash)))).toBe(8);
    }
  });
});
