/**
 * Compares the ranges that a new process of a host declares with those that its DIPs own. Undeclared ranges are
 * orphaned: they are unused, and their quarantine begins. In an epoch that is not settled the declaration overrides the
 * restored state; see `cluster-epoch`.
 */
import type { DipId, HostId, IpAddress } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { DipRecord } from "../dip-table.js";
import { byNumber } from "../order.js";
import { END_RANGE, type HeldRange, type RangeBlock, SNAT_PROTOCOLS, type SnatProtocol } from "../snat/port-ranges.js";
import type { PortSpace } from "../snat/port-space.js";
import { RANGE_OWNED } from "../snat/range-records.js";
import { hasReserve } from "../snat/reserves.js";
import type { State } from "../state.js";
import { type ApplyContext, nothing } from "./outcome.js";

/** Declared ranges as bitmaps by DIP, address and protocol. */
export type Held = ReadonlyMap<string, Uint8Array>;

const heldKey = (dip: DipId, vip: IpAddress, protocol: SnatProtocol): string => `${dip}/${vip}/${protocol}`;

/** Converts declared ranges into bitmaps. Includes only those of the DIPs in `declaring`. */
export function heldByDip(state: State, heldRanges: readonly HeldRange[], declaring: ReadonlySet<DipId>): Held {
  const held = new Map<string, Uint8Array>();
  for (const { tenant, dip, vip, protocol, range, count } of heldRanges) {
    const record = state.dips.find(tenant, dip);
    if (record === null || !declaring.has(record.dipId)) continue;
    const key = heldKey(record.dipId, vip, protocol);
    held.getOrInsertComputed(key, () => new Uint8Array(END_RANGE)).fill(1, range, range + count);
  }
  return held;
}

const NOTHING: Held = new Map();

/**
 * Begins the quarantine of every range in `spaces` that the DIP owns and its host did not declare. Returns their
 * number.
 */
export function orphan(
  context: ApplyContext,
  dip: DipRecord,
  held: Held,
  spaces = context.state.snat.spacesOf(dip.dipId),
): number {
  const { state, index, nowMs } = context;
  let ranges = 0;
  for (const space of spaces) {
    const marks = held.get(heldKey(dip.dipId, space.vip, space.protocol));
    const orphaned: RangeBlock[] = [];
    space.visitOwned(dip.dipId, (first, count) => {
      for (let range = first; range < first + count; range++) {
        if (marks?.[range] === 1) continue;
        const last = orphaned.at(-1);
        if (last !== undefined && last.range + last.count === range)
          orphaned[orphaned.length - 1] = { ...last, count: last.count + 1 };
        else orphaned.push({ vip: space.vip, protocol: space.protocol, range, count: 1 });
      }
    });
    for (const block of orphaned) {
      state.snat.release(space, block.range, block.count, dip.dipId, { nowMs, index });
      state.projection.rangesReleased(block, dip);
      ranges += block.count;
    }
  }
  return ranges;
}

/** Like `orphan`, for a host that declares nothing. */
export const orphanAll = (context: ApplyContext, dip: DipRecord): number => orphan(context, dip, NOTHING);

/** DIPs with a port reserve that own ranges of the address although it has no VIP, in order of id. */
function strandedOwners(state: State, vip: IpAddress): readonly DipRecord[] {
  if (state.objects.vipAt(vip) !== null) return [];
  const owners = new Set(spacesAt(state, vip).flatMap(({ ownedByDip }) => [...ownedByDip.keys()]));
  return [...owners]
    .sort(byNumber)
    .map((id) => state.dips.must(id))
    .filter((dip) => hasReserve(state, dip));
}

const spacesAt = ({ snat }: State, vip: IpAddress): readonly PortSpace[] =>
  SNAT_PROTOCOLS.flatMap((protocol) => snat.space(vip, protocol) ?? []);

/** Hosts that `reclaim-ranges` would take ranges from, by address. O(addresses with ranges). */
export function strandedRanges(state: State): ReadonlyMap<IpAddress, readonly HostId[]> {
  const stranded = new Map<IpAddress, readonly HostId[]>();
  for (const vip of state.snat.addresses()) {
    const owners = strandedOwners(state, vip);
    if (owners.length > 0) stranded.set(vip, [...new Set(owners.flatMap(({ hostId }) => hostId ?? []))]);
  }
  return stranded;
}

/** Orphans ranges of deleted VIPs at hosts that have the removal in force. Skips an address that has a VIP again. */
export const RECLAIM_RANGES = defineCommand({
  kind: "reclaim-ranges",
  level: LEVEL_OF.portReserve,
  isLong: true,
  fields: { vips: field.list(field.record({ vip: field.address, hosts: field.list(field.hostId) })) },
  apply(context, command) {
    const { state } = context;
    for (const { vip, hosts } of command.vips)
      for (const dip of strandedOwners(state, vip))
        if (dip.hostId !== null && hosts.includes(dip.hostId)) orphan(context, dip, NOTHING, spacesAt(state, vip));
    return nothing(context);
  },
});

/**
 * Gives the host's DIPs the declared ranges that the restored state does not assign to them: free or quarantined
 * ranges, and those of a DIP whose host has not declared yet. Never a range with a rule's port, or of an address
 * without a VIP.
 */
export function takeOverHeld(
  context: ApplyContext,
  heldRanges: readonly HeldRange[],
  declaring: ReadonlySet<DipId>,
): void {
  const { state } = context;
  for (const { tenant, dip: address, vip, protocol, range, count } of heldRanges) {
    const dip = state.dips.find(tenant, address);
    if (dip === null || !declaring.has(dip.dipId)) continue;
    if (state.snat.space(vip, protocol) === null && state.objects.vipAt(vip) === null) continue;
    const space = state.snat.openSpace(vip, protocol);
    for (let at = range; at < range + count; at++) takeOver(context, space, at, dip);
  }
}

function takeOver(context: ApplyContext, space: PortSpace, range: number, dip: DipRecord): void {
  const { state, index } = context;
  const was = space.stateOf(range);
  if (space.isWanted(range) || space.isOwnedBy(range, dip.dipId)) return;
  const block = { vip: space.vip, protocol: space.protocol, range, count: 1 };
  if (was === RANGE_OWNED) {
    const owner = state.dips.must(space.ownerOf(range));
    // the owner's host has declared this range itself
    if (owner.hostId !== null && !state.epoch.mustStillDeclare(owner.hostId)) return;
    state.projection.rangesReleased(block, owner);
  }
  state.snat.takeOver(space, range, dip.dipId, index);
  state.projection.rangesGranted(block, dip);
}
