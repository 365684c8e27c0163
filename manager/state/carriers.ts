/**
 * Chooses the hosts that carry the connections of *agentless* members, and gives each member a *carrier DIP* on each of
 * them. To MUXes and hosts these are members that share the locator of the host's own DIP. Health is kept by carrier
 * DIP. Weights, drains and terms are kept by the member's DIP.
 *
 * (C1) The `pools` of a carrier DIP are those that choose its host for the member. The host runs their health checks.
 * (C2) The choice does not depend on health or silence, so that a short fault moves nothing.
 * (C3) A carrier DIP that no pool chooses stays on its host, because open connections go on. It is removed only when
 *      a limit is reached, or when its host can no longer be a carrier.
 */
import { familyOf } from "../../lib/core/address.js";
import type { HostId, IpAddress, LogIndex, PoolId } from "../../lib/core/brands.js";
import { addMember } from "../../lib/core/maps.js";
import { HOST_LAYOUT } from "../../lib/dataplane/layouts.js";
import { agentlessMembers, type BackendPoolSpec } from "../../lib/objects/backend-pool.js";
import { carrierRefusal, serverAddresses } from "./agentless-addresses.js";
import { awaitHealthCheck, hasHealthCheck } from "./apply/health.js";
import { AGENTLESS_MAX, CARRIER_DIPS_PER_MEMBER, tooManyDips } from "./apply/limits.js";
import type { DipRecord } from "./dip-table.js";
import type { Host } from "./hosts-and-muxes.js";
import { byNumber } from "./order.js";
import { memberDip } from "./pool-members.js";
import type { State } from "./state.js";
import { versionsOf } from "./vip-map.js";

/** Number of carriers of a pool without `spec.carriers`. With three, one may fail while another is drained. */
const AUTOMATIC_CARRIERS = 3;

/** Locator at which the host receives packets for this agentless address; undefined: the host cannot be a carrier. */
function locatorFor({ dips }: State, { hostId, server }: Host, address: IpAddress): IpAddress | undefined {
  const reached = server?.locators.filter((locator) => dips.allAtLocator(locator)[0]?.hostId === hostId) ?? [];
  return reached.find((locator) => familyOf(locator) === familyOf(address)) ?? reached[0];
}

/** Possible carriers for the tenant. Hosts with the backend's address family come first, then hosts that run a MUX. */
export function ableHosts(state: State, tenant: string, backend: IpAddress): readonly Host[] {
  const muxes = new Set(state.muxes.all().flatMap(({ name, address }) => [name, address]));
  const meritOf = ({ name, server }: Host): number =>
    2 * Number(server?.addresses.some((own) => familyOf(own) === familyOf(backend))) +
    Number([name, ...(server?.addresses ?? [])].some((one) => muxes.has(one)));
  return state.hosts
    .all()
    .filter((host) => locatorFor(state, host, backend) && (state.servers.named(host.name)?.tenant ?? tenant) === tenant)
    .map((host) => ({ host, merit: meritOf(host) }))
    .sort((a, b) => b.merit - a.merit || a.host.hostId - b.host.hostId)
    .map(({ host }) => host);
}

/** Carriers of one version of a pool (C2). `known` caches `ableHosts` for further calls on the same state. */
export function chosenHosts(
  state: State,
  tenant: string,
  spec: BackendPoolSpec,
  known = new Map<string, readonly Host[]>(),
): readonly Host[] {
  const [first] = agentlessMembers(spec);
  if (first === undefined) return [];
  const key = `${tenant} ${familyOf(first.dip)}`;
  const able = known.getOrInsertComputed(key, () => ableHosts(state, tenant, first.dip));
  const { carriers = [] } = spec;
  return carriers.length > 0 ? able.filter(({ name }) => carriers.includes(name)) : able.slice(0, AUTOMATIC_CARRIERS);
}

/** Updates all carrier DIPs. Call it after the commands of an entry, if one of them `decidesCarriers`. */
export function settleCarriers(state: State, index: LogIndex): void {
  const { dips, hosts, objects } = state;
  for (const carrier of dips.carriers()) {
    const host = hosts.must(carrier.hostId!); // a carrier DIP that has not ended has a host
    const locator = objects.vipAt(carrier.address) ? undefined : locatorFor(state, host, carrier.address);
    if (locator === undefined) endCarrier(state, carrier);
    else if (locator !== carrier.locator) {
      dips.place(carrier, { hostId: host.hostId, locator });
      state.projection.dipChanged(carrier.dipId);
    }
  }
  const wanted = wantedPools(state);
  for (const carrier of dips.carriers())
    setPools(state, carrier, wanted.get(carrier.member!)?.get(carrier.hostId!) ?? new Set(), index);
  for (const hostId of new Set(dips.carriers().map((carrier) => carrier.hostId!)))
    shrink(state, dips.carriersOn(hostId), roomOn(state, hosts.must(hostId)), true);
  for (const [member, byHost] of wanted)
    for (const [hostId, pools] of byHost) {
      if (member.hostId !== null || member.carriers?.has(hostId) === true) continue;
      const host = hosts.must(hostId);
      const hasRoom =
        tooManyDips(state, 1) === null &&
        shrink(state, [...(member.carriers?.values() ?? [])], CARRIER_DIPS_PER_MEMBER - 1) &&
        shrink(state, dips.carriersOn(hostId), roomOn(state, host) - 1);
      if (!hasRoom) continue;
      const locator = locatorFor(state, host, member.address)!; // the host is one of `ableHosts`
      setPools(state, dips.createCarrier(member, { hostId, locator }), pools, index);
    }
}

/** The pools that choose each host for each member's DIP. */
function wantedPools(state: State): ReadonlyMap<DipRecord, ReadonlyMap<HostId, ReadonlySet<PoolId>>> {
  const wanted = new Map<DipRecord, Map<HostId, Set<PoolId>>>();
  if (state.agentlessPools.size === 0) return wanted;
  const servers = serverAddresses(state, true);
  const able = new Map<string, readonly Host[]>();
  for (const poolId of [...state.agentlessPools].sort(byNumber)) {
    const pool = state.objects.poolById(poolId)!; // a removed pool leaves the set
    const { tenant } = pool.ref;
    for (const spec of versionsOf(pool)) {
      const hosts = chosenHosts(state, tenant, spec, able);
      for (const member of agentlessMembers(spec)) {
        if (carrierRefusal(state, tenant, member.dip, servers) !== null) continue;
        const dip = memberDip(poolId, member, state.dips.getOrCreate(tenant, member.dip));
        const byHost = wanted.getOrInsertComputed(dip, () => new Map());
        for (const { hostId, server } of hosts)
          if (!server?.addresses.includes(member.dip)) addMember(byHost, hostId, poolId);
      }
    }
  }
  return wanted;
}

/** Number of carrier DIPs that the host's table holds beside its backends. */
const roomOn = ({ dips }: State, host: Host): number =>
  Math.min(AGENTLESS_MAX, HOST_LAYOUT.dips - dips.withPortDips(host.dips).length);

/** Evicts the oldest carrier DIPs without pools (C3), with `mustFit` also others. True if at most `most` remain. */
function shrink(state: State, carriers: readonly DipRecord[], most: number, mustFit = false): boolean {
  const excess = carriers.length - most;
  if (excess <= 0) return true;
  const spare = carriers.filter(({ pools }) => mustFit || pools.size === 0).sort((a, b) => a.pools.size - b.pools.size);
  for (const carrier of spare.slice(0, excess)) endCarrier(state, carrier);
  return spare.length >= excess;
}

/** (C1) Sets the pools of a carrier DIP. It keeps its last health in a pool in which its member still drains. */
function setPools(state: State, carrier: DipRecord, pools: ReadonlySet<PoolId>, index: LogIndex): void {
  const { dipId, pools: before, member } = carrier;
  const added = [...pools].filter((poolId) => !before.has(poolId));
  const left = [...before].filter((poolId) => !pools.has(poolId));
  const draining = new Set(state.drains.poolsLeftBy(member!.dipId));
  for (const poolId of left) if (!draining.has(poolId)) state.health.remove(poolId, dipId);
  for (const poolId of pools) if (!hasHealthCheck(state, poolId)) state.health.remove(poolId, dipId);
  if (added.length + left.length === 0) return;
  state.dips.setPools(carrier, pools);
  for (const poolId of added) awaitHealthCheck(state, poolId, dipId, index);
  state.projection.dipChanged(dipId);
}

export function endCarrier({ dips, drains, health, projection }: State, carrier: DipRecord): void {
  const { dipId, pools, member } = carrier;
  for (const poolId of [...pools, ...drains.poolsLeftBy(member!.dipId)]) health.remove(poolId, dipId);
  dips.endCarrier(carrier);
  projection.dipChanged(dipId);
}
