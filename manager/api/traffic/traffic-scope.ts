/** The VIPs, members and hosts that a question about traffic concerns, from the replicated state. */
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { given } from "../../../lib/core/present.js";
import { DEFAULT_TENANT } from "../../../lib/objects/kinds.js";
import type { MemberCode, MemberHealth } from "../../../lib/objects/member-cause.js";
import { memberName } from "../../../lib/objects/member-names.js";
import type { Host } from "../../state/hosts-and-muxes.js";
import type { Dip, PoolObject, Stored, VipObject } from "../../state/objects.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isVip } from "../../state/vip-map.js";
import { memberCauses, memberRows } from "../objects/pool-status.js";

/** Filters by name. An empty string matches all. */
export interface TrafficSelection {
  readonly tenant: string;
  readonly vip: string;
  readonly pool: string;
}

export interface Member {
  readonly dip: string;
  /** Present if the member may share its address with another member. */
  readonly port?: number;
  /** Fields as in `MemberStatus`. Health "left": the backend is in no pool of the VIP, and still has flows. */
  readonly host: string;
  readonly health: MemberHealth | "left";
  readonly reason: string;
  readonly standby: boolean;
  /** Hosts that count its flows: its own, and its carriers. */
  readonly hosts: readonly string[];
}

/** Backends of some pools. VIPs with the same pools share one object. */
export interface Members {
  readonly byId: ReadonlyMap<DipId, Member>;
  readonly countByHealth: Readonly<Record<string, number>>;
  /** Numbers of members that do not serve, by cause. A backend in several pools counts once for each of its causes. */
  readonly countByCause: Readonly<Record<string, number>>;
  /** Number of members that are "down" only because another member is the primary. */
  readonly standbys: number;
  /** Number of members, except standbys, that fail a health check. */
  readonly failing: number;
  readonly hosts: ReadonlySet<string>;
}

/** The inbound or the outbound flows of a VIP. */
export interface Service {
  readonly vip: VipObject;
  readonly isOutbound: boolean;
  readonly members: Members;
  /** False if the VIP has no rules for this direction. Flows of deleted rules may still exist. */
  readonly isConfigured: boolean;
}

export interface TrafficScope {
  /** By `serviceKey`. */
  readonly services: ReadonlyMap<number, Service>;
  /** Hosts that may have flows of these services. Former members keep theirs, so all hosts of the tenant count. */
  readonly hosts: readonly Host[];
  /** Ids of the VIPs and DIPs that hosts are asked about; empty: all. */
  readonly vipIds: readonly number[];
  readonly dipIds: readonly number[];
}

export const serviceKey = (vipId: number, isOutbound: boolean): number => 2 * vipId + (isOutbound ? 1 : 0);

/** DIP under which a DIP's flows are shown: the agentless member for a carrier DIP, otherwise the DIP itself. */
export const countedAs = (state: StateMachine, dipId: number): DipId =>
  state.dip(dipId as DipId)?.member?.dipId ?? (dipId as DipId);

export const countingHosts = (state: StateMachine, dipId: DipId): readonly string[] =>
  state.hostsOfDip(dipId).map(({ name }) => name);

const withCarriers = (state: StateMachine, dipId: DipId): readonly DipId[] =>
  state.withPortDips([dipId]).filter((id) => countedAs(state, id) === dipId);

/** Computes the scope, and yields after each VIP. Throws NOT_FOUND for an unknown VIP or pool. */
export function* findingScope(state: StateMachine, selection: TrafficSelection): Generator<void, TrafficScope> {
  const tenant = selection.tenant || (selection.vip || selection.pool ? DEFAULT_TENANT : null);
  const named = <Kind extends "Vip" | "BackendPool">(kind: Kind, name: string): Stored<Kind> => {
    const ref = { kind, tenant: tenant ?? DEFAULT_TENANT, name };
    const object = state.object(ref);
    if (object === null)
      throw new AnantaError("NOT_FOUND", `${kind} "${name}" does not exist in tenant "${ref.tenant}"`);
    return object as Stored<Kind>;
  };
  const vips = selection.vip === "" ? state.objects("Vip", tenant).filter(isVip) : [named("Vip", selection.vip)];
  const pool = selection.pool === "" ? null : named("BackendPool", selection.pool);
  const known = new Map<string, Members>();
  const services = new Map<number, Service>();
  for (const vip of vips) {
    for (const isOutbound of [false, true]) {
      const names = poolsOf(vip, isOutbound).filter((name) => pool === null || name === pool.ref.name);
      if (pool !== null && names.length === 0) continue;
      const ofNat = isOutbound ? [] : vip.spec.inboundNat.map((nat) => nat.pool);
      const key = [isOutbound, ...ofNat, "of", vip.ref.tenant, ...names].join(" ");
      const members = known.getOrInsertComputed(key, () => membersOf(state, vip.ref.tenant, names, isOutbound, ofNat));
      const isConfigured = names.length > 0 || (!isOutbound && vip.spec.outbound === null);
      services.set(serviceKey(vip.vipId, isOutbound), { vip, isOutbound, members, isConfigured });
    }
    yield;
  }
  const ofPool =
    pool === null
      ? null
      : new Set([...known.values()].flatMap(({ byId }) => [...byId.keys()].flatMap((id) => withCarriers(state, id))));
  const isWanted = (dip: Dip): boolean => ofPool?.has(dip.dipId) ?? (tenant === null || dip.tenant === tenant);
  return {
    services,
    hosts: services.size === 0 ? [] : state.hosts().filter((host) => state.dipsOn(host).some(isWanted)),
    vipIds: tenant === null ? [] : [...new Set([...services.values()].map(({ vip }) => vip.vipId))],
    dipIds: [...(ofPool ?? [])],
  };
}

/** @public Runs `findingScope` to completion. Kept because release 0.3.0 exports it. */
export function trafficScope(state: StateMachine, selection: TrafficSelection): TrafficScope {
  const steps = findingScope(state, selection);
  for (let step = steps.next(); ; step = steps.next()) if (step.done === true) return step.value;
}

function poolsOf({ spec }: VipObject, isOutbound: boolean): readonly string[] {
  if (isOutbound) return spec.outbound?.pools ?? [];
  return [...new Set([...spec.rules, ...spec.inboundNat].map(({ pool }) => pool))];
}

/** Flows of rules are counted by member. Outbound flows, and inbound NAT to the pools `ofNat`, count by backend. */
function membersOf(
  state: StateMachine,
  tenant: string,
  pools: readonly string[],
  isOutbound: boolean,
  ofNat: readonly string[],
): Members {
  const byId = new Map<DipId, Member>();
  const ofBackends = new Map<DipId, Member>();
  const failing = new Set<DipId>();
  const byCause = new Map<MemberCode, Set<string>>();
  for (const name of pools) {
    const pool = state.object({ kind: "BackendPool", tenant, name }) as PoolObject | null;
    if (pool === null) continue;
    const rows = memberRows(pool, state);
    const causes = memberCauses(
      pool,
      rows.map(([member]) => member),
    );
    for (const [at, [{ dip, port, host, health, reason, standby, verdict }, memberId]] of rows.entries()) {
      const code = causes[at]?.code;
      if (code !== undefined)
        byCause.set(code, (byCause.get(code) ?? new Set<string>()).add(memberName({ dip, port })));
      const dipId = isOutbound ? state.dipAt(tenant, dip as IpAddress)?.dipId : memberId;
      if (dipId === undefined) continue;
      if (verdict !== undefined && (code === "probe-down" || code === "not-listening")) failing.add(dipId);
      // A backend in several pools has its worst state: a standby is worse than up, and better than all others.
      const known = byId.get(dipId);
      if (known !== undefined && known.health !== "up" && (!known.standby || health === "up")) continue;
      const backendId = ofNat.includes(name) ? state.dip(dipId)?.portOf?.backendId : undefined;
      const facts = {
        host,
        health,
        reason,
        standby: standby === true,
        hosts: host === "" ? [] : countingHosts(state, dipId),
      };
      if (backendId !== undefined) ofBackends.set(backendId, { dip, ...facts });
      const own = isOutbound ? {} : given({ port: port || state.dip(dipId)?.portOf?.port });
      byId.set(dipId, { dip, ...own, ...facts });
    }
  }
  const countByHealth: Record<string, number> = {};
  for (const { health } of byId.values()) countByHealth[health] = (countByHealth[health] ?? 0) + 1;
  const standbys = [...byId.values()].filter(({ standby }) => standby).length;
  const hosts = new Set([...byId.values()].flatMap((member) => member.hosts));
  const countByCause = Object.fromEntries([...byCause].map(([code, { size }]) => [code, size]));
  return {
    byId: new Map([...ofBackends, ...byId]),
    countByHealth,
    countByCause,
    standbys,
    failing: failing.size,
    hosts,
  };
}
