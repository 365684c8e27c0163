/** Vip in the state: the ranges that its rules hold, its ports of inbound NAT, and the DIPs that may get SNAT ports. */
import type { IpAddress, Port, VipId } from "../../../lib/core/brands.js";
import { poolsAfter } from "../addresses/pools.js";
import { INTERNAL_VIPS_MAX, RULES_DEFAULT_MAX, VIPS_MAX } from "../apply/limits.js";
import { checkVip } from "../apply/vip-checks.js";
import type { Mux } from "../hosts-and-muxes.js";
import { assignNatPorts } from "../nat-ports.js";
import type { VipObject } from "../objects.js";
import type { ObjectFields } from "../snapshot/snapshot-lines.js";
import type { State } from "../state.js";
import { isSpecNew, ruleRows, versionsOf } from "../vip-map.js";
import { memberIds } from "./backend-pool.js";
import type { Behaviour } from "./behaviour.js";
import { poolWith } from "../../../lib/objects/address-pool.js";

type Line = readonly [
  VipId,
  ...ObjectFields,
  natPorts: readonly (readonly [rule: string, dip: IpAddress, port: Port])[],
];

export const vip: Behaviour<VipObject> = {
  activation: "staged",
  snapshotTag: "vip",
  shared: [
    { noun: "VIPs", limit: VIPS_MAX },
    { noun: "internal VIPs", limit: INTERNAL_VIPS_MAX, amount: ({ scope }) => Number(scope === "internal") },
    { noun: "rules", limit: rulesMax, amount: ruleRows },
  ],
  check: checkVip,
  create: ({ objects }, object) => ({ ...object, vipId: objects.nextVipId++ as VipId, natPorts: [] }),
  store,
  remove,
  // A VIP is activated only after MUXes have all its pools.
  mustWait: ({ objects }, object) =>
    !object.deleting && objects.poolsNamedBy(object).some(({ active }) => active === null),
  statusRevision: ({ placements }) => placements.revision,
  idOf: ({ vipId }) => vipId,
  line: {
    write: (fields, { vipId, natPorts }): Line => [
      vipId,
      ...fields,
      natPorts.map(({ rule, dip, port }) => [rule, dip, port]),
    ],
    read: ([vipId, tenant, name, labels, versions, counters, natPorts]: Line) => [
      [tenant, name, labels, versions, counters],
      { vipId, natPorts: natPorts.map(([rule, dip, port]) => ({ rule, dip, port })) },
    ],
  },
};

function rulesMax(muxes: readonly Mux[]): number {
  const live = muxes.filter((mux) => mux.state === "live");
  return live.length === 0 ? RULES_DEFAULT_MAX : Math.min(...live.map(({ capacity }) => capacity.rules));
}

function store(state: State, object: VipObject, before: VipObject | null): void {
  const { address, outbound } = object.spec;
  if (before === null) state.addresses.take(address);
  else vipChanged(state, before);
  state.objects.put({ ...object, natPorts: assignNatPorts(state.objects, object) });
  state.snat.rulesChanged(address, state.time.nowMs);
  if (isSpecNew(object, before)) state.snat.lendingChanged(address);
  if (object.deleting || outbound === null) state.snat.dropClaims(address, state.time.nowMs);
  vipChanged(state, object);
}

function remove(state: State, object: VipObject): void {
  const { address } = object.spec;
  vipChanged(state, object);
  state.withdrawals.remove(object.vipId);
  state.backoffs.remove(object.vipId);
  state.objects.remove(object);
  state.snat.rulesChanged(address, state.time.nowMs);
  state.snat.lendingChanged(address);
  state.snat.dropClaims(address, state.time.nowMs);
  state.snat.closeIfEmpty(address);
  releaseAddress(state, object);
}

/** Frees the address. One of an AddressPool is quarantined first, because clients and DNS caches still use it. */
function releaseAddress(state: State, { ref: { tenant, name }, spec: { address } }: VipObject): void {
  state.addresses.free(address);
  const restMs = (poolWith(poolsAfter(state, []), address)?.spec.restSeconds ?? 0) * 1_000;
  if (restMs > 0) state.addresses.rest({ address, tenant, name, untilMs: state.time.nowMs + restMs });
}

function vipChanged(state: State, object: VipObject): void {
  if (versionsOf(object).some(({ outbound }) => outbound !== null)) state.outbound.objectsChanged();
  else state.outbound.plainVipChanged(object.vipId);
  state.projection.vipChanged(object.vipId);
  for (const pool of state.objects.poolsNamedBy(object)) {
    state.projection.poolChanged(pool.poolId); // hosts have the rules of a pool in their views
    for (const id of memberIds(state, pool)) state.projection.memberChanged(id);
    for (const { dipId } of state.drains.leftOf(pool.poolId)) state.projection.memberChanged(dipId);
  }
}
