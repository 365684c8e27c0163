/**
 * Use of the SNAT table by tenants. Every MUX holds this table, and all tenants share it. Its size is that of the
 * smallest live MUX. Ports of a VIP belong to its tenant, but entries of this table do not.
 *
 *     |<------------------------------ table of the smallest live MUX ----------------------------->|
 *     | owned by tenants            | reserved: minPorts, less what is owned | plenty    | last 1/16 |
 *
 * (T1) Reserved entries are free, but only for the DIPs that lack them. A configuration that reserves more than is left
 * is refused, and so is a MUX whose table is smaller than the owned and reserved entries.
 * (T2) Any tenant may use unreserved entries, up to the last sixteenth of the table.
 * (T3) That part is shared by weighted max-min: it is distributed first to the tenants that have least for their
 * weight. A tenant never loses what it owns or has reserved, and gets no more than its VIPs could ever own.
 * (T4) A grant within the tenant's share changes no other share. The level is therefore computed once, and again only
 * when a tenant releases ranges, takes more than its share, or the configuration or the table changes. It is derived
 * from the state and is not in snapshots.
 */
import { assert } from "../../../lib/core/assert.js";
import type { IpAddress } from "../../../lib/core/brands.js";

/** Fraction of the table below which sharing begins. Of 262,144 ranges, 16,384 are kept for tenants that have few. */
const SCARCE_SHARE = 1 / 16;

/** Ranges of both protocols that a VIP allows its tenant's DIPs to own. */
export interface VipGuarantee {
  readonly tenant: string;
  /** Guaranteed ranges that are not owned yet. */
  readonly reserved: number;
  /** Maximum number of ranges that the VIP's DIPs could ever own together. */
  readonly most: number;
}

/** Table entries of a tenant, in ranges. */
export interface TenantShare {
  readonly tenant: string;
  readonly weight: number;
  readonly owned: number;
  readonly reserved: number;
  /** Maximum number of entries that the tenant may own and have reserved. */
  readonly share: number;
}

interface Stock {
  owned: number;
  reserved: number;
  most: number;
}

/** Fair share per unit of weight in a table of `capacity` ranges: `ranges / weight`, as integers to stay exact. */
interface Level {
  readonly capacity: number;
  readonly ranges: number;
  readonly weight: number;
}

export class TenantRanges {
  ownedTotal = 0;
  reservedTotal = 0;
  readonly #stocks = new Map<string, Stock>();
  readonly #guarantees = new Map<IpAddress, VipGuarantee>();
  readonly #weightOf: (tenant: string) => number;
  /** Cached level; null: must be computed again. */
  #known: Level | null = null;

  constructor(weightOf: (tenant: string) => number) {
    this.#weightOf = weightOf;
  }

  /** Records a change of the owned ranges of the tenant at the VIP, and of its reserved ranges. */
  changed(
    tenant: string,
    vip: IpAddress,
    { owned, reserved }: { readonly owned: number; readonly reserved: number },
  ): void {
    const stock = this.#stockOf(tenant);
    stock.owned += owned;
    this.ownedTotal += owned;
    if (reserved !== 0) {
      const guarantee = this.#guarantees.get(vip);
      assert(guarantee?.tenant === tenant, "ports are reserved for the VIP's own tenant only");
      this.#guarantees.set(vip, { ...guarantee, reserved: guarantee.reserved + reserved });
      stock.reserved += reserved;
      this.reservedTotal += reserved;
    }
    if (owned + reserved !== 0 && !(owned > 0 && this.#isWithinShare(tenant, stock))) this.#known = null; // (T4)
    this.#forgetIfEmpty(tenant, stock);
  }

  /** Sets the limits of a VIP after a change of the configuration. Null: the VIP grants no ports. */
  setGuarantee(vip: IpAddress, guarantee: VipGuarantee | null): void {
    const before = this.#guarantees.get(vip);
    if (before !== undefined) this.#count(before, -1);
    if (guarantee === null) this.#guarantees.delete(vip);
    else {
      this.#guarantees.set(vip, guarantee);
      this.#count(guarantee, 1);
    }
    this.#known = null;
  }

  weightsChanged(): void {
    this.#known = null;
  }

  /**
   * Number of ranges, 0 or more, that the tenant may get beyond those reserved for the requesting DIP. Values above
   * `enough` may be too low, which saves time.
   */
  grantable(tenant: string, capacity: number, enough: number): number {
    const left = capacity - this.ownedTotal - this.reservedTotal;
    const plenty = left - scarceBelow(capacity);
    if (plenty >= enough) return plenty; // the usual case
    if (left <= 0) return 0;
    const { owned = 0, reserved = 0 } = this.#stocks.get(tenant) ?? {};
    return Math.max(plenty, Math.min(left, this.shareOf(tenant, capacity) - owned - reserved));
  }

  /** Number of entries that the tenant may own and have reserved when the table is scarce. */
  shareOf(tenant: string, capacity: number): number {
    const { owned, reserved, most } = this.#stocks.get(tenant) ?? { owned: 0, reserved: 0, most: 0 };
    const held = owned + reserved;
    const level = this.#level(capacity);
    if (level === null) return Math.max(held, most);
    // At least one range, so that a tenant without any finds one, however many tenants there are.
    const fair = Math.max(1, Math.floor((this.#weightOf(tenant) * level.ranges) / level.weight));
    return Math.max(held, Math.min(most, fair));
  }

  /**
   * Shares of all tenants that own ranges or have guaranteed ones. The tenant furthest above its weighted share comes
   * first.
   */
  shares(capacity: number): readonly TenantShare[] {
    return [...this.#stocks]
      .map(([tenant, { owned, reserved }]) => {
        return { tenant, owned, reserved, weight: this.#weightOf(tenant), share: this.shareOf(tenant, capacity) };
      })
      .sort((a, b) => b.owned * a.weight - a.owned * b.weight || (a.tenant < b.tenant ? -1 : 1));
  }

  /** Ranges guaranteed to DIPs of the VIP that are not owned yet. */
  reservedFor(vip: IpAddress): number {
    return this.#guarantees.get(vip)?.reserved ?? 0;
  }

  #stockOf(tenant: string): Stock {
    return this.#stocks.getOrInsertComputed(tenant, () => ({ owned: 0, reserved: 0, most: 0 }));
  }

  #count({ tenant, reserved, most }: VipGuarantee, sign: 1 | -1): void {
    const stock = this.#stockOf(tenant);
    stock.reserved += sign * reserved;
    stock.most += sign * most;
    this.reservedTotal += sign * reserved;
    this.#forgetIfEmpty(tenant, stock);
  }

  #forgetIfEmpty(tenant: string, { owned, reserved, most }: Stock): void {
    if (owned === 0 && reserved === 0 && most === 0) this.#stocks.delete(tenant);
  }

  #isWithinShare(tenant: string, { owned, reserved, most }: Stock): boolean {
    if (this.#known === null) return false;
    const { ranges, weight } = this.#known;
    return owned + reserved <= Math.min(most, Math.floor((this.#weightOf(tenant) * ranges) / weight));
  }

  /**
   * Fair share per unit of weight (T3). Null: all tenants could own everything that their VIPs allow. O(tenants log
   * tenants), but cached (T4).
   */
  #level(capacity: number): Level | null {
    if (this.#known?.capacity === capacity) return this.#known;
    const filled = levelOf(
      [...this.#stocks].map(([tenant, { owned, reserved, most }]) => {
        const held = owned + reserved;
        return { weight: this.#weightOf(tenant), held, most: Math.max(held, most) };
      }),
      capacity,
    );
    this.#known = filled === null ? null : { capacity, ...filled };
    return this.#known;
  }
}

/** Number of free and unreserved ranges below which the table is scarce. */
export const scarceBelow = (capacity: number): number => Math.max(1, Math.floor(capacity * SCARCE_SHARE));

interface TenantLimits {
  readonly weight: number;
  /** Ranges that the tenant owns or has reserved. */
  readonly held: number;
  /** Maximum number of ranges that the tenant can have; >= held. */
  readonly most: number;
}

/**
 * Computes the level, in ranges per unit of weight, at which all tenants together hold `capacity`. Each holds at least
 * `held` and at most `most`. Null: they cannot hold that much. It compares only integers, so that every replica gets
 * the same result.
 */
function levelOf(tenants: readonly TenantLimits[], capacity: number): { ranges: number; weight: number } | null {
  // The ranges of a tenant rise with the level between two marks, held / weight and most / weight.
  const marks = tenants.flatMap(({ weight, held, most }) => [
    { at: held, per: weight, rising: weight, still: -held },
    { at: most, per: weight, rising: -weight, still: most },
  ]);
  marks.sort((a, b) => a.at * b.per - b.at * a.per || b.rising - a.rising);
  let weight = 0;
  let still = tenants.reduce((sum, { held }) => sum + held, 0);
  for (const mark of marks) {
    if (still * mark.per + weight * mark.at >= capacity * mark.per) {
      // If nothing is left to distribute, the level is that of the poorest tenant, and no tenant gets more.
      return weight === 0 ? { ranges: mark.at, weight: mark.per } : { ranges: capacity - still, weight };
    }
    weight += mark.rising;
    still += mark.still;
  }
  return null;
}
