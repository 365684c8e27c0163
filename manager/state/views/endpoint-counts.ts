/**
 * Number of endpoints of each host once all changes are activated: one for each rule and inbound NAT port, and each
 * backend of the host that it leads to. Kept up to date with the views, because counting takes a pass over millions.
 */
import type { DipId, HostId } from "../../../lib/core/brands.js";
import { portCount } from "../../../lib/core/rule-ports.js";
import { SNAT_PROTOCOLS } from "../snat/port-ranges.js";
import { protocolsOf, type VipSpec } from "../../../lib/objects/vip.js";

export class EndpointCounts {
  /** Endpoints by DIP, without zeros. Not an array: ids are never reused, so that would grow without bound. */
  readonly #ofDips = new Map<DipId, number>();
  readonly #ofHosts = new Map<HostId, number>();

  ofHost(host: HostId): number {
    return this.#ofHosts.get(host) ?? 0;
  }

  /** Sets the number of endpoints of a DIP, which `host` runs or has run until now. */
  set(host: HostId, dip: DipId, count: number): void {
    this.#ofHosts.set(host, this.ofHost(host) + count - (this.#ofDips.get(dip) ?? 0));
    if (count === 0) this.#ofDips.delete(dip);
    else this.#ofDips.set(dip, count);
  }

  /** Forgets a host that was removed. */
  delete(host: HostId): void {
    this.#ofHosts.delete(host);
  }
}

/** Endpoints of one member of a pool. */
interface MemberEndpoints {
  /** Number of endpoints for the VIP's rules. Draining members keep them. */
  readonly rules: number;
  readonly nat: number;
}

const NONE: MemberEndpoints = { rules: 0, nat: 0 };
/** Cache of `endpointsByPool`. Specs are immutable, so it never becomes stale. */
const known = new WeakMap<VipSpec, ReadonlyMap<string, MemberEndpoints>>();

/** Endpoints that each member of a pool has because of the VIP, by name of the pool. */
export function endpointsByPool(spec: VipSpec): ReadonlyMap<string, MemberEndpoints> {
  const before = known.get(spec);
  if (before !== undefined) return before;
  const byPool = new Map<string, MemberEndpoints>();
  const add = (pool: string, rules: number, nat: number): void => {
    const { rules: ofRules, nat: ofNat } = byPool.get(pool) ?? NONE;
    byPool.set(pool, { rules: ofRules + rules, nat: ofNat + nat });
  };
  for (const rule of spec.rules)
    add(rule.pool, (rule.protocol === "all" ? SNAT_PROTOCOLS : protocolsOf(rule.protocol)).length * portCount(rule), 0);
  for (const { pool } of spec.inboundNat) add(pool, 0, 1);
  known.set(spec, byPool);
  return byPool;
}

/** Endpoints of a member, or of a former one that still drains. */
export function endpointsOf(
  vip: { readonly spec: VipSpec; readonly deleting: boolean },
  pool: string,
): MemberEndpoints {
  return vip.deleting ? NONE : (endpointsByPool(vip.spec).get(pool) ?? NONE);
}
