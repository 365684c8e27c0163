/**
 * Gives a host its DIPs and takes them away: at its registration (`hosts`), and while its agent runs (`change-dips`).
 *
 * (M1) An agent numbers its lists of DIPs. A list never replaces one with a higher number, however late it arrives: it
 *      would take the ports of a backend that uses them.
 * (M2) A DIP that leaves its host loses its ports. They get the full quarantine, because its flows were cut off.
 * (M3) Another identity at an address is another DIP, with a new id. Ports, flows, health and drains are kept by id, so
 *      it inherits none of them. Pools name addresses, and pass to the new DIP.
 */
import { familyOf } from "../../../lib/core/address.js";
import type { DipId, HostId, IpAddress } from "../../../lib/core/brands.js";
import type { ErrorFacts } from "../../../lib/core/errors.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import * as field from "../commands/command-fields.js";
import { defineCommand, type FieldsOf } from "../commands/command-table.js";
import { DECLARED_DIP, type DeclaredDip } from "../commands/dip-codec.js";
import { carriersOf, type DipRecord, poolsNaming, withPortDips } from "../dip-table.js";
import { byNumber } from "../order.js";
import type { State } from "../state.js";
import { grantFirstPorts } from "./first-ports.js";
import { awaitHealthCheck } from "./health.js";
import { DIPS_MAX, tooManyDips } from "./limits.js";
import { orphanAll } from "./orphans.js";
import { type ApplyContext, nothing, refuse } from "./outcome.js";

export interface DipProblem {
  readonly message: string;
  readonly facts: ErrorFacts;
}

/**
 * Returns the reason why the host cannot have the DIP now, or null. `hostId` null: a new host. `freesLocator` tells
 * whether a DIP of this host gives up its locator in the same command.
 */
export function dipProblem(
  state: State,
  hostId: HostId | null,
  { tenant, address, locator }: DeclaredDip,
  freesLocator: (reached: DipRecord) => boolean = () => false,
): DipProblem | null {
  const name = `${tenant}/${address}`;
  const owner = state.dips.find(tenant, address)?.hostId ?? null;
  if (owner !== null && owner !== hostId) {
    const host = state.hosts.must(owner).name;
    return { message: `DIP ${name} is registered by host ${host}`, facts: { dip: address, host } };
  }
  const short = familyOf(locator) === "ipv6" ? state.muxes.liveWithoutIpv6() : null;
  if (short !== null) {
    const message = `locator ${locator} of DIP ${name} is an IPv6 address, and the live MUX ${short.name} has none to reach it from`;
    return { message, facts: { locator, mux: short.name } };
  }
  const reached = state.dips.atLocator(locator);
  const mayShare = state.has("sharedLocators");
  if (reached !== null && (reached.hostId !== hostId || !(mayShare || freesLocator(reached)))) {
    const host = reached.hostId === null ? "" : state.hosts.must(reached.hostId).name;
    const message = `locator ${locator} of DIP ${name} already reaches DIP ${reached.tenant}/${reached.address} of host ${host}`;
    return { message, facts: { locator, host } };
  }
  const mux = state.muxes.liveAt(locator);
  if (mux !== null && !state.has("sharedAddress")) {
    const message = `locator ${locator} of DIP ${name} is the outer address of MUX ${mux.name}; that needs feature level ${LEVEL_OF.sharedAddress}`;
    return { message, facts: { locator, mux: mux.name } };
  }
  for (const text of [address, locator]) {
    const vip = state.objects.vipAt(text);
    if (vip === null) continue;
    const message = `${text} of DIP ${name} is the address of VIP ${vip.ref.tenant}/${vip.ref.name}`;
    return { message, facts: { dip: address } };
  }
  return null;
}

/** Returns the reason if the host's server is bound to another tenant than the DIP's, or null. */
export function tenantProblem({ servers }: State, host: string, { tenant, address }: DeclaredDip): string | null {
  const own = servers.named(host)?.tenant ?? tenant;
  return own === tenant ? null : `host ${host} has joined for tenant ${own}, and may not run DIP ${tenant}/${address}`;
}

/** True if the DIP would count towards `DIPS_MAX`, and does not yet. */
export function isFresh({ dips }: State, { tenant, address }: DeclaredDip): boolean {
  const dip = dips.find(tenant, address);
  return dip === null || (dip.hostId === null && dip.pools.size === 0);
}

/** Record with the declared address and identity if the host runs it, else null. */
export function runningRecord({ dips }: State, hostId: HostId | null, declared: DeclaredDip): DipRecord | null {
  const dip = dips.find(declared.tenant, declared.address);
  return dip !== null && hostId !== null && dip.hostId === hostId && dip.identity === declared.identity ? dip : null;
}

export interface Placement {
  readonly dip: DipRecord;
  readonly locator: IpAddress;
}

/** Finds or creates the record of a backend that no other host has. It replaces a DIP of another identity (M3). */
export function placementOf(context: ApplyContext, declared: DeclaredDip): Placement {
  const { dips } = context.state;
  const { tenant, address, identity, locator, name } = declared;
  const known = dips.getOrCreate(tenant, address, identity);
  const dip = known.identity === identity ? known : replace(context, known, identity);
  dips.rename(dip, name);
  return { dip, locator };
}

function replace(context: ApplyContext, former: DipRecord, identity: string | undefined): DipRecord {
  const { dips, drains, health, objects, outbound, projection, snat } = context.state;
  orphanAll(context, former);
  dips.place(former, null);
  projection.dipChanged(former.dipId);
  for (const { dipId, pools } of withPortDips(former))
    for (const poolId of [...pools, ...drains.poolsLeftBy(dipId)]) {
      drains.remove(poolId, dipId);
      for (const one of [dipId, ...carriersOf(dips.must(dipId)).map((carrier) => carrier.dipId)])
        health.remove(poolId, one);
      projection.memberChanged(dipId);
      projection.poolChanged(poolId);
    }
  const dip = dips.replace(former, identity);
  if (poolsNaming(dip).size > 0) outbound.objectsChanged();
  for (const vip of new Set([...poolsNaming(dip)].sort(byNumber).flatMap((poolId) => objects.usersOf(poolId)))) {
    if (vip.natPorts.length > 0) projection.vipChanged(vip.vipId);
    if (vip.spec.outbound !== null) snat.lendingChanged(vip.spec.address);
  }
  return dip;
}

/** Places the DIPs. Returns true when any DIP was added, removed, or got another locator. */
export function placeDips(
  state: State,
  hostId: HostId,
  listed: readonly Placement[],
  dropped: readonly DipId[],
): boolean {
  const moving = listed.filter(({ dip, locator }) => dip.hostId !== hostId || dip.locator !== locator);
  // Remove all locators first, because two DIPs may exchange theirs.
  for (const dip of [...dropped.map((id) => state.dips.must(id)), ...moving.map((placement) => placement.dip)]) {
    if (dip.hostId !== null) state.dips.place(dip, null);
    state.projection.dipChanged(dip.dipId);
  }
  for (const { dip, locator } of moving) state.dips.place(dip, { hostId, locator });
  // Health that was reported at another host, or by an ended agent, may not apply here.
  for (const dip of moving.flatMap((placement) => withPortDips(placement.dip)))
    for (const pool of [...dip.pools, ...state.drains.poolsLeftBy(dip.dipId)]) state.health.remove(pool, dip.dipId);
  return moving.length + dropped.length > 0;
}

/** DIPs that are new on their host are not up until their first health check. */
export function awaitHealthChecksOf({ state, index }: ApplyContext, dipIds: readonly DipId[]): void {
  for (const { dipId, pools } of state.dips.withPortDips(dipIds))
    for (const poolId of pools) awaitHealthCheck(state, poolId, dipId, index);
}

function refusalOf(state: State, hostId: HostId, declared: DeclaredDip): string | null {
  const foreign = tenantProblem(state, state.hosts.must(hostId).name, declared);
  if (foreign !== null) return foreign;
  const problem = dipProblem(state, hostId, declared);
  if (problem !== null) return problem.message;
  if (!isFresh(state, declared) || tooManyDips(state, 1) === null) return null;
  return `DIP ${declared.tenant}/${declared.address} is one too many; a site holds at most ${DIPS_MAX}`;
}

/** Differences between the DIPs that a host has and those that it declares. */
export interface DipChanges extends Pick<FieldsOf<typeof CHANGE_DIPS>, "removed" | "dips"> {
  /** One sentence for each DIP that the host cannot have now. */
  readonly refusals: readonly string[];
}

export function dipChanges(state: State, hostId: HostId, wanted: readonly DeclaredDip[]): DipChanges {
  const removed = new Set(state.hosts.must(hostId).dips);
  const dips: DeclaredDip[] = [];
  const refusals: string[] = [];
  for (const declared of wanted) {
    const dip = runningRecord(state, hostId, declared);
    if (dip !== null) removed.delete(dip.dipId);
    if (dip !== null && dip.locator === declared.locator && dip.name === declared.name) continue;
    const refusal = refusalOf(state, hostId, declared);
    if (refusal === null) dips.push(declared);
    else refusals.push(refusal);
  }
  return { removed: [...removed], dips, refusals };
}

/**
 * Changes the DIPs of a running agent from its list `baseRevision` to its list `revision`. A DIP that the host cannot
 * have is skipped; the other changes still apply.
 */
export const CHANGE_DIPS = defineCommand({
  kind: "change-dips",
  level: LEVEL_OF.dipIdentity,
  isLong: true,
  fields: {
    name: field.label,
    bootId: field.text,
    baseRevision: field.count,
    revision: field.count,
    removed: field.list(field.dipId),
    /** DIPs that are new, or have another locator or name. */
    dips: field.list(DECLARED_DIP),
  },
  apply(context, command) {
    const { state, index } = context;
    const { name, revision, baseRevision } = command;
    const host = state.hosts.named(name);
    if (host === null || host.bootId !== command.bootId || state.fences.has(host.hostId))
      return refuse(context, "STALE_INCARNATION", `this process of host ${name} is not registered`, { host: name });
    const stored = host.declared?.revision ?? 0;
    if (stored !== baseRevision || revision < stored)
      return refuse(context, "GENERATION_CONFLICT", `the DIPs of host ${name} are at revision ${stored}`); // (M1)
    const { hostId } = host;
    const removed = [...new Set(command.removed)].filter((id) => state.dips.get(id)?.hostId === hostId);
    for (const id of removed) orphanAll(context, state.dips.must(id)); // (M2)
    placeDips(state, hostId, [], removed);
    const added: DipId[] = [];
    const kept = new Set(host.dips.filter((id) => !removed.includes(id)));
    for (const declared of command.dips) {
      if (refusalOf(state, hostId, declared) !== null) continue;
      const placement = placementOf(context, declared);
      if (placeDips(state, hostId, [placement], [])) added.push(placement.dip.dipId);
    }
    const isHere = (id: DipId): boolean => state.dips.must(id).hostId === hostId;
    state.hosts.put({
      ...host,
      dips: [...new Set([...host.dips, ...added])].filter(isHere).sort(byNumber),
      // The agent relies on views from this index on to show no ports of the DIPs that it has left out.
      ...(revision === stored && removed.length === 0 ? {} : { declared: { revision, index } }),
    });
    grantFirstPorts(context, added.filter(isHere));
    awaitHealthChecksOf(
      context,
      added.filter((id) => !kept.has(id)),
    );
    return nothing(context);
  },
});
