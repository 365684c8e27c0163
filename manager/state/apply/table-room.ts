/**
 * Checks whether the MUXes' tables have room for more ranges of a tenant (see `snat/tenant-ranges`), and builds the
 * error if not.
 */
import type { DipId } from "../../../lib/core/brands.js";
import type { DipRecord } from "../dip-table.js";
import type { PortSpace } from "../snat/port-space.js";
import type { CommandResult } from "../commands/results.js";
import type { State } from "../state.js";
import type { TenantShare } from "../snat/tenant-ranges.js";
import { type ApplyContext, refuse } from "./outcome.js";

/** Retry time in ms when the table is full. Any tenant may release ranges at any time. */
const FULL_RETRY_MS = 1_000;
/** Retry time in ms when the tenant has its share. Its own hosts release ranges that were unused for two minutes. */
const SHARE_RETRY_MS = 10_000;
/** Maximum number of tenants named in the error. */
const TENANTS_NAMED_MAX = 3;

/** Free room in ranges. */
export interface TableRoom {
  readonly free: number;
  /** Part of `free` that the tenant may use beyond what is reserved for the requesting DIP. */
  readonly forTenant: number;
}

/** Returns the free room. A MUX must be live. Values above `enough` may be too low. */
export function tableRoom({ muxes, snat }: State, tenant: string, enough: number): TableRoom {
  const { snatRanges } = muxes.smallestCapacity;
  return { free: snatRanges - snat.ownedTotal, forTenant: snat.tenants.grantable(tenant, snatRanges, enough) };
}

/** Number of ranges that the DIP may get of the VIP's ports as far as the tables allow. */
export const roomIn = ({ free, forTenant }: TableRoom, space: PortSpace, dip: DipId): number =>
  Math.min(free, forTenant + space.missingRanges(dip));

/**
 * Error when the table is full or the rest is reserved for others. It names the tenants that own most for their weight,
 * and the retry time.
 */
export function refuseTable(context: ApplyContext, dip: DipRecord): CommandResult {
  const { tenants } = context.state.snat;
  const { snatRanges } = context.state.muxes.smallestCapacity;
  const shares = tenants.shares(snatRanges);
  const own = shares.find(({ tenant }) => tenant === dip.tenant);
  const { owned = 0, weight = 1 } = own ?? {};
  const share = tenants.shareOf(dip.tenant, snatRanges);
  const free = snatRanges - tenants.ownedTotal;
  const left = Math.max(0, free - tenants.reservedTotal);
  const isFull = left === 0;
  const who = `tenant ${dip.tenant}, of weight ${weight}, owns ${owned}; its share is ${share}`;
  const what = isFull
    ? `${tenants.ownedTotal} are owned, and the other ${free} reserved for DIPs below their minPorts`
    : `the last ${left} are left to tenants below their share`;
  const most = shares.slice(0, TENANTS_NAMED_MAX).map(describeShare).join(", ");
  const retryAfterMs = isFull ? FULL_RETRY_MS : SHARE_RETRY_MS;
  const message =
    `the SNAT table of the smallest live MUX holds ${snatRanges} ranges: ${what}; ${who}; most for their weight own ${most};` +
    ` ranges come back when hosts have not used them for 120 s: ask again in ${retryAfterMs / 1_000} s`;
  return refuse(context, "SNAT_PORTS_EXHAUSTED", message, {
    dip: dip.address,
    reason: isFull ? "mux-table-full" : "mux-table-share",
    snatRanges,
    ownedRanges: owned,
    shareRanges: share,
    weight,
    free: left,
    topOwners: most,
    retryAfterMs,
  });
}

const describeShare = ({ tenant, weight, owned }: TenantShare): string => `${tenant} (${owned}, weight ${weight})`;
