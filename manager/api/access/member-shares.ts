/**
 * [pure] Shared resources that a VIP uses per member of its pools, so that the usage depends on several objects: the
 * tables of each host, and the SNAT ranges that `minPorts` reserves. Draining former members do not count, and a
 * backend in several pools of one VIP counts once per pool.
 */
import type { HostId } from "../../../lib/core/brands.js";
import { PORTS_PER_RANGE, SNAT_PROTOCOLS } from "../../../lib/core/ports.js";
import { HOST_LAYOUT, MUX_LAYOUT } from "../../../lib/dataplane/layouts.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import { type ApplyObject, objectKey, type ObjectRef, type ObjectSpec } from "../../../lib/objects/kinds.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import type { Mux } from "../../state/hosts-and-muxes.js";
import type { StateMachine } from "../../state/state-machine.js";
import { endpointsByPool } from "../../state/views/endpoint-counts.js";

export interface MemberResource {
  readonly noun: string;
  /** True: the limit applies to each host. False: it applies to the whole site. */
  readonly isPerHost: boolean;
  limit(muxes: readonly Mux[]): number;
  /** Amount that the VIP uses per member, by pool name. */
  perMember(vip: VipSpec): readonly (readonly [pool: string, amount: number])[];
}

const ofOutbound = ({ outbound }: VipSpec, amount: number) =>
  outbound?.pools.map((pool) => [pool, amount] as const) ?? [];

export const MEMBER_RESOURCES: readonly MemberResource[] = [
  {
    noun: "endpoints",
    isPerHost: true,
    limit: () => HOST_LAYOUT.endpoints,
    perMember: (vip) => Array.from(endpointsByPool(vip), ([pool, { rules, nat }]) => [pool, rules + nat]),
  },
  {
    noun: "outbound VIPs of backends",
    isPerHost: true,
    limit: () => HOST_LAYOUT.outbounds,
    perMember: (vip) => ofOutbound(vip, 1),
  },
  {
    noun: "SNAT ranges reserved by minPorts",
    isPerHost: false,
    limit: (muxes) => {
      const live = muxes.filter(({ state }) => state === "live");
      return live.length === 0 ? MUX_LAYOUT.snatRanges : Math.min(...live.map(({ capacity }) => capacity.snatRanges));
    },
    perMember: (vip) => ofOutbound(vip, ((vip.outbound?.minPorts ?? 0) / PORTS_PER_RANGE) * SNAT_PROTOCOLS.length),
  },
];

/** VIPs and pools as they would be after some requests. */
export interface Configuration {
  readonly vips: readonly { readonly ref: ObjectRef; readonly spec: VipSpec }[];
  readonly pools: ReadonlyMap<string, BackendPoolSpec>;
}

/** Overlays `requested` on the stored objects. Both are limited to `tenant`; null: all tenants. */
export function configurationAfter(
  requested: readonly ApplyObject[],
  tenant: string | null,
  state: Pick<StateMachine, "objects">,
): Configuration {
  const stored = [...state.objects("Vip", tenant), ...state.objects("BackendPool", tenant)];
  const objects = [
    ...stored.map(({ ref, spec }) => ({ ref, object: { kind: ref.kind, spec } as ObjectSpec })),
    ...requested,
  ];
  const vips = new Map<string, Configuration["vips"][number]>();
  const pools = new Map<string, BackendPoolSpec>();
  for (const { ref, object } of objects) {
    if (object.kind === "Vip") vips.set(objectKey(ref), { ref, spec: object.spec });
    if (object.kind === "BackendPool") pools.set(objectKey(ref), object.spec);
  }
  return { vips: [...vips.values()], pools };
}

/** Amount in use on each host, or under the key null in the site. O(rules + members). */
export function usageOf(
  resource: MemberResource,
  { vips, pools }: Configuration,
  state: Pick<StateMachine, "dipAt">,
): ReadonlyMap<HostId | null, number> {
  const byPool = new Map<string, { readonly tenant: string; readonly amount: number }>();
  for (const { ref, spec } of vips) {
    for (const [name, amount] of resource.perMember(spec)) {
      const key = objectKey({ kind: "BackendPool", tenant: ref.tenant, name });
      byPool.set(key, { tenant: ref.tenant, amount: amount + (byPool.get(key)?.amount ?? 0) });
    }
  }
  const usage = new Map<HostId | null, number>();
  for (const [key, { tenant, amount }] of byPool) {
    for (const { dip } of pools.get(key)?.members ?? []) {
      const host = resource.isPerHost ? (state.dipAt(tenant, dip)?.hostId ?? null) : null;
      if (host !== null || !resource.isPerHost) usage.set(host, amount + (usage.get(host) ?? 0));
    }
  }
  return usage;
}
