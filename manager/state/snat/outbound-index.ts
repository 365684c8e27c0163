/**
 * Finds the VIPs from which a DIP may get SNAT ports: those whose `outbound` names a pool of the DIP, in the spec.
 * Every allocation needs this, while the configuration seldom changes. Results are therefore cached until the next
 * change of a pool or of such a VIP.
 */
import type { DipId, IpAddress, VipId } from "../../../lib/core/brands.js";
import { groupKey } from "../../../lib/core/destinations.js";
import { type DipRecord, type DipTable, poolsNaming } from "../dip-table.js";
import type { VipOutbound } from "../../../lib/objects/vip.js";
import { PORTS_PER_RANGE } from "./port-ranges.js";
import { hasBackend } from "../pool-members.js";
import type { VipMap } from "../vip-map.js";

export interface OutboundVip {
  readonly vipId: VipId;
  readonly address: IpAddress;
  /** Name for messages: "default/web". */
  readonly name: string;
  /** Maximum number of ranges that the DIP may own here, per protocol. */
  readonly maxRanges: number;
  /** False before the first activation of the VIP, when MUXes do not know it yet. */
  readonly isActive: boolean;
  /** Number of ranges guaranteed to each member, per protocol. */
  readonly minRanges: number;
  /** True when the DIP uses only one of its VIPs. */
  readonly isPaired: boolean;
  readonly groupKey: string;
}

export interface VipLending {
  readonly tenant: string;
  readonly members: ReadonlySet<DipId>;
  /** Minimum and maximum number of ranges per member and protocol. */
  readonly minRanges: number;
  readonly maxRanges: number;
}

/** Optional fields of `outbound`. */
type OutboundExtras = VipOutbound & { readonly minPorts?: number; readonly selection?: string };

/** Cache of `groupKey`, which joins up to 1,280 prefixes. Specs are immutable, so a VIP's members share one key. */
const keys = new WeakMap<VipOutbound, string>();

function keyOf(outbound: VipOutbound): string {
  return keys.getOrInsertComputed(outbound, () => groupKey(outbound));
}

export class OutboundIndex {
  readonly #known = new Map<DipId, readonly OutboundVip[]>();
  /** VIPs that occur in a cached result. */
  readonly #inAnswers = new Set<VipId>();
  readonly #objects: VipMap;
  readonly #dips: DipTable;

  constructor(objects: VipMap, dips: DipTable) {
    this.#objects = objects;
    this.#dips = dips;
  }

  /** VIPs in order of id. */
  vipsFor(dip: DipRecord): readonly OutboundVip[] {
    const known = this.#known.get(dip.dipId);
    if (known !== undefined) return known;
    const found = this.#find(dip);
    this.#known.set(dip.dipId, found);
    for (const { vipId } of found) this.#inAnswers.add(vipId);
    return found;
  }

  /** VIPs of the DIP in the group that contains the VIP with this id; without an id, those without destinations. */
  groupFor(dip: DipRecord, groupId: number | undefined): readonly OutboundVip[] {
    const vips = this.vipsFor(dip);
    const key = groupId === undefined ? "" : vips.find(({ vipId }) => vipId === groupId)?.groupKey;
    return vips.filter((vip) => vip.groupKey === key);
  }

  /** Clears the cache after a change of a pool or of a VIP with `outbound`. */
  objectsChanged(): void {
    this.#known.clear();
    this.#inAnswers.clear();
  }

  /**
   * Handles a change of a VIP that now has no `outbound`. The cache is cleared only if a result contains the VIP, which
   * is rare.
   */
  plainVipChanged(vipId: VipId): void {
    if (this.#inAnswers.has(vipId)) this.objectsChanged();
  }

  /** DIPs that may own ports of the VIP, and their limits; null: none may. */
  lendingOf(address: IpAddress): VipLending | null {
    const vip = this.#objects.vipAt(address);
    const outbound: OutboundExtras | null = vip === null || vip.deleting ? null : vip.spec.outbound;
    if (vip === null || outbound === null) return null;
    const { tenant } = vip.ref;
    const members = new Set<DipId>();
    for (const name of outbound.pools) {
      const pool = this.#objects.pool(tenant, name);
      if (pool === null || pool.deleting) continue;
      for (const { dipId } of this.#dips.mustAll(tenant, pool.spec.members)) members.add(dipId);
    }
    const minRanges = Math.floor((outbound.minPorts ?? 0) / PORTS_PER_RANGE);
    return { tenant, members, minRanges, maxRanges: Math.floor(outbound.maxPorts / PORTS_PER_RANGE) };
  }

  #find(dip: DipRecord): readonly OutboundVip[] {
    const found = new Map<VipId, OutboundVip>();
    for (const poolId of poolsNaming(dip)) {
      const pool = this.#objects.poolById(poolId);
      if (pool === null || pool.deleting || !hasBackend(pool.spec, dip)) continue;
      for (const vip of this.#objects.usersOf(poolId)) {
        const { address } = vip.spec;
        const outbound: OutboundExtras | null = vip.spec.outbound;
        if (vip.deleting || outbound === null || !outbound.pools.includes(pool.ref.name)) continue;
        const name = `${vip.ref.tenant}/${vip.ref.name}`;
        const maxRanges = Math.floor(outbound.maxPorts / PORTS_PER_RANGE);
        found.set(vip.vipId, {
          vipId: vip.vipId,
          address,
          name,
          maxRanges,
          isActive: vip.active !== null,
          minRanges: Math.floor((outbound.minPorts ?? 0) / PORTS_PER_RANGE),
          isPaired: outbound.selection === "paired",
          groupKey: keyOf(outbound),
        });
      }
    }
    return [...found.values()].sort((a, b) => a.vipId - b.vipId);
  }
}
