/**
 * Registers a Host Agent that has started. The steps are:
 *
 *   1. Check the declared DIPs (`host-dips`). If some fail, a list with a `revision` is accepted without them, and any
 *      other list is refused.
 *   2. With the same boot id, the registration (*hello*) is a repetition, which may only add DIPs unless its list has a
 *      `revision`. A new boot id begins a new incarnation, whose DIPs are exactly those it lists.
 *   3. Ranges that its DIPs own but that it does not declare are orphaned: they are unused, and their quarantine
 *      begins. This covers its previous and current DIPs. In a repetition it covers only added and removed DIPs,
 *      because the running process may have got more ranges since it wrote its hello. The first hello after a restore
 *      covers all DIPs, and ranges that are unknown to the state are taken over (see `orphans`, `cluster-epoch`).
 *      From feature level 6 on, a DIP that the host no longer runs loses its ranges even if they are declared.
 *   4. DIPs without ports get their first ones (see `first-ports`).
 *   5. Declared ranges that its DIPs do not own are refused: the agent must stop using them at once.
 */
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { given } from "../../../lib/core/present.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import * as field from "../commands/command-fields.js";
import { defineCommand, type FieldsOf } from "../commands/command-table.js";
import { DECLARED_DIP, type DeclaredDip } from "../commands/dip-codec.js";
import { formerBootsAfter } from "../former-boots.js";
import type { DipRecord } from "../dip-table.js";
import { byNumber } from "../order.js";
import {
  END_RANGE,
  FIRST_RANGE,
  HELD_RANGE,
  type HeldRange,
  type RangeBlock,
  type SnatProtocol,
  isRangeBlock,
} from "../snat/port-ranges.js";
import type { CommandResult } from "../commands/results.js";
import type { Host } from "../hosts-and-muxes.js";
import { refuseRemoved } from "../servers/admission.js";
import type { State } from "../state.js";
import { RESERVE_MIN } from "../snat/reserves.js";
import { grantFirstPorts } from "./first-ports.js";
import {
  awaitHealthChecksOf,
  dipProblem,
  isFresh,
  placeDips,
  placementOf,
  runningRecord,
  tenantProblem,
} from "./host-dips.js";
import { heldByDip, orphan, takeOverHeld } from "./orphans.js";
import { DIPS_MAX, tooManyDips } from "./limits.js";
import { type ApplyContext, refuse, succeed } from "./outcome.js";

/** Registers a Host Agent, or a third-party client with DIPs of its own. The same `bootId` gets the same answer. */
export const REGISTER_HOST = defineCommand({
  kind: "register-host",
  isLong: true,
  fields: {
    name: field.label,
    /** Random id of the process, 32 hex digits. */
    bootId: field.text,
    dips: field.list(DECLARED_DIP),
    heldRanges: field.list(field.record(HELD_RANGE)),
    /** Number of this list of DIPs within the process. A numbered list is complete. */
    revision: field.optional(field.count, LEVEL_OF.dipIdentity, "a numbered list of DIPs"),
  },
  apply(context, command): CommandResult {
    const { state, index } = context;
    const removed = refuseRemoved(context, command.name);
    if (removed !== null) return removed;
    const before = state.hosts.named(command.name);
    const sameProcess = before !== null && before.bootId === command.bootId;
    const { revision } = command;
    const earlier = sameProcess ? before.declared : undefined;
    const isOutdated = (revision ?? 0) < (earlier?.revision ?? 0);
    const wanted = isOutdated ? [] : command.dips;
    const [foreign] = wanted.flatMap((dip) => tenantProblem(state, command.name, dip) ?? []);
    if (foreign !== undefined) return refuse(context, "PERMISSION_DENIED", foreign, { host: command.name });
    const isPossible = (dip: DeclaredDip): boolean => dipProblem(state, before?.hostId ?? null, dip) === null;
    const accepted = revision === undefined ? wanted : wanted.filter(isPossible);
    const problem = findProblem(context, { ...command, dips: accepted }, before);
    if (problem !== null) return problem;

    const hostId = before?.hostId ?? state.hosts.nextId;
    // A backend whose new locator is refused stays as it is.
    const stayingIds = new Set(wanted.flatMap((dip) => runningRecord(state, hostId, dip)?.dipId ?? []));
    const listed = accepted.map((dip) => placementOf(context, dip));
    const listedIds = new Set(listed.map(({ dip }) => dip.dipId));
    const hadIds = new Set(before?.dips.filter((id) => state.dips.must(id).isReplaced !== true));
    const isComplete = !sameProcess || (revision !== undefined && !isOutdated);
    const dropped = new Set(isComplete ? [...hadIds].filter((id) => !stayingIds.has(id)) : []);
    const dips = [...new Set([...hadIds, ...listedIds])].filter((id) => !dropped.has(id)).sort(byNumber);
    // All DIPs whose ranges this registration declares, including those that the host no longer runs.
    const declaring = [...new Set([...hadIds, ...listedIds])].sort(byNumber);
    // In an epoch that is not settled, the first registration declares the ranges of all DIPs, because the state is
    // older than the process.
    const isFirstOfEpoch = state.epoch.hears(before?.hostId ?? null);
    const orphanable =
      sameProcess && !isFirstOfEpoch ? declaring.filter((id) => !hadIds.has(id) || dropped.has(id)) : declaring;

    const keeping = new Set(state.has("forgetting") ? dips : declaring);
    const held = heldByDip(state, command.heldRanges, keeping);
    // Orphaned before DIPs are placed, so that a host that takes over a DIP never sees ranges of another host.
    let orphaned = 0;
    for (const id of orphanable) orphaned += orphan(context, state.dips.must(id), held);
    const isMoved = placeDips(state, hostId, listed, [...dropped]);
    const declared = revision !== undefined && revision > (earlier?.revision ?? 0) ? { revision, index } : earlier;
    state.hosts.put({
      hostId,
      name: command.name,
      incarnation: sameProcess ? before.incarnation : (before?.incarnation ?? 0) + 1,
      bootId: command.bootId,
      formerBootIds: formerBootsAfter(before, command.bootId),
      dips,
      isExpired: false,
      ...given({ drain: before?.drain, declared, unrouted: before?.unrouted, server: before?.server }),
      registeredIndex: sameProcess ? before.registeredIndex : index,
    });
    state.fences.delete(hostId);
    awaitHealthChecksOf(
      context,
      dips.filter((id) => !hadIds.has(id)),
    );
    if (isFirstOfEpoch) takeOverHeld(context, command.heldRanges, keeping);
    state.epoch.settle(hostId);
    // Grant only the minimum if ranges were orphaned: an agent in a restart loop would quarantine many whole reserves.
    grantFirstPorts(context, dips, orphaned > 0 ? RESERVE_MIN : Infinity);
    // A repeated registration on a new stream does not change the host's view.
    if (!sameProcess || isMoved || before.isExpired) state.projection.hostChanged(hostId);
    // The host is no longer silent. Update all its DIPs, because a repeated hello may list fewer than it has.
    if (before?.isExpired === true)
      for (const { dipId } of state.dips.onHost({ hostId, dips })) state.projection.dipChanged(dipId);
    return succeed(context, {
      kind: "host-registered",
      hostId,
      incarnation: state.hosts.must(hostId).incarnation,
      dips: dips.map((id) => state.dips.must(id)).map(({ tenant, address, dipId }) => ({ tenant, address, dipId })),
      refusedRanges: refusedRanges(state, command.heldRanges, new Set(declaring)),
    });
  },
});

type Hello = FieldsOf<typeof REGISTER_HOST>;

function findProblem(context: ApplyContext, command: Hello, before: Host | null): CommandResult | null {
  const { state } = context;
  const fence = before === null ? undefined : state.fences.get(before.hostId);
  if (fence !== undefined && before?.bootId === command.bootId) {
    const remedy = "restart its agent, which then starts without ports";
    const message = `host ${command.name} was fenced (${fence.reason}); ${remedy}`;
    return refuse(context, "STALE_INCARNATION", message, { host: command.name });
  }
  if (before?.formerBootIds.includes(command.bootId) === true) {
    return refuse(context, "STALE_INCARNATION", `a later process of host ${command.name} has registered`, {
      host: command.name,
    });
  }
  const names = new Set<string>();
  const locators = new Map<IpAddress, DeclaredDip>();
  for (const declared of command.dips) {
    const { tenant, address, locator } = declared;
    const name = `${tenant}/${address}`;
    if (names.has(name))
      return refuse(context, "INVALID_ARGUMENT", `host ${command.name} lists DIP ${name} twice`, { dip: address });
    names.add(name);
    const twin = locators.get(locator);
    if (twin !== undefined && !state.has("sharedLocators")) {
      const both = `${twin.tenant}/${twin.address} and ${name}`;
      const message = `host ${command.name} gives locator ${locator} to two DIPs: ${both}`;
      return refuse(context, "INVALID_ARGUMENT", message, { locator });
    }
    locators.set(locator, declared);
    const problem = dipProblem(state, before?.hostId ?? null, declared, (reached) =>
      freesLocator(command, before, reached),
    );
    if (problem !== null) return refuse(context, "FAILED_PRECONDITION", problem.message, problem.facts);
  }
  const fresh = command.dips.filter((dip) => isFresh(state, dip));
  const tooMany = fresh.length > 0 ? tooManyDips(state, fresh.length) : null;
  if (tooMany !== null) {
    const message = `host ${command.name} brings ${fresh.length} new DIPs; a site holds at most ${DIPS_MAX}`;
    return refuse(context, "FAILED_PRECONDITION", message, { dips: tooMany - fresh.length });
  }
  for (const block of command.heldRanges) {
    if (isRangeBlock(block)) continue;
    const message =
      `held ranges are ${FIRST_RANGE}..${END_RANGE - 1} of protocol 6 or 17, ` +
      `not ${block.range} + ${block.count} of protocol ${block.protocol}`;
    return refuse(context, "INVALID_ARGUMENT", message, { dip: block.dip });
  }
  return null;
}

/** True if the registration redefines the locator of `reached`: it lists that DIP, or comes from a new process. */
function freesLocator(command: Hello, before: Host | null, reached: DipRecord): boolean {
  const listed = command.dips.some((dip) => dip.tenant === reached.tenant && dip.address === reached.address);
  return listed || before?.bootId !== command.bootId;
}

/**
 * Ranges that are declared but not owned by the declared DIP, or whose DIP is not on this host; in order of
 * declaration.
 */
function refusedRanges(
  state: State,
  heldRanges: readonly HeldRange[],
  declaring: ReadonlySet<DipId>,
): readonly RangeBlock[] {
  const refused: RangeBlock[] = [];
  for (const { tenant, dip, vip, protocol, range, count } of heldRanges) {
    const record = state.dips.find(tenant, dip);
    const space = state.snat.space(vip, protocol);
    let open: { vip: IpAddress; protocol: SnatProtocol; range: number; count: number } | null = null;
    for (let at = range; at < range + count; at++) {
      const owned =
        record !== null && declaring.has(record.dipId) && space !== null && space.isOwnedBy(at, record.dipId);
      if (owned) open = null;
      else if (open !== null) open.count += 1;
      else {
        open = { vip, protocol, range: at, count: 1 };
        refused.push(open);
      }
    }
  }
  return refused;
}
