/**
 * Grants and releases SNAT ports. This is the hot path of the state machine: a grant is a few look-ups and one
 * search in a bitmap.
 */
import { assert } from "../../../lib/core/assert.js";
import type { DipId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { DipRecord } from "../dip-table.js";
import type { OutboundVip } from "../snat/outbound-index.js";
import {
  END_RANGE,
  FIRST_RANGE,
  PORTS_PER_RANGE,
  RANGE_BLOCK,
  type RangeBlock,
  RANGES_PER_SPACE,
  formatBlock,
  isRangeBlock,
} from "../snat/port-ranges.js";
import { QUARANTINE_MS, SHORT_QUARANTINE_MS } from "../snat/quarantine.js";
import { hasReserve } from "../snat/reserves.js";
import type { State } from "../state.js";
import type { Claim, PortSpace } from "../snat/port-space.js";
import { claimRanges } from "./claims.js";
import { candidates, grantRanges, spaceOf } from "./grants.js";
import type { CommandResult } from "../commands/results.js";
import { type ApplyContext, refuse, succeed } from "./outcome.js";
import { refuseTable } from "./table-room.js";

const HOSTS_NAMED_MAX = 5;
/** Retry time in ms after a restore, whose duration depends on how fast the hosts return. */
const EPOCH_RETRY_MS = 1_000;
/** Retry time in ms when free ports are reserved for others, who may release some at any time. */
const KEPT_RETRY_MS = 1_000;

/**
 * Retry time in ms when ports are recalled. They return only as their flows end, so an earlier retry would find
 * few. Well below the time after which a claim expires.
 */
const CLAIM_RETRY_MS = 10_000;

/**
 * A DIP with a port reserve claims this multiple of what it owns, up to its fair share. Its host can only request
 * what the flows of the moment need, and each round of recalls may take more than a minute.
 */
const CLAIM_GROWTH = 32;

/** Maximum number of owners named in the error. */
const OWNERS_NAMED_MAX = 3;

const REQUESTER = { hostId: field.hostId, incarnation: field.count, dipId: field.dipId };

/**
 * Grants ports of the VIP that has the most free ones, as many as its other DIPs leave (see `snat/share`). If possible
 * it grants one block of the next power of two, which may exceed the request, otherwise several blocks or less.
 *
 * Refuses with NOT_FOUND, STALE_INCARNATION, PERMISSION_DENIED, INVALID_ARGUMENT, SNAT_NOT_CONFIGURED,
 * FAILED_PRECONDITION (VIP not activated yet), UNAVAILABLE (the epoch is not settled), NO_LIVE_MUX, SNAT_LIMIT_REACHED
 * (the DIP owns `maxPorts` everywhere) or SNAT_PORTS_EXHAUSTED (nothing is free for this DIP, or for its tenant in the
 * MUXes' tables). If others own more than their fair share, the refused DIP gets a claim to what it lacks of its own,
 * and they are asked to return ports.
 */
export const ALLOCATE_SNAT = defineCommand({
  kind: "allocate-snat",
  fields: {
    ...REQUESTER,
    protocol: field.protocol,
    /** Number of ports wanted, rounded up to ranges. A grant has from one range up to the next power of two. */
    ports: field.integer(1, RANGES_PER_SPACE * PORTS_PER_RANGE),
    /** Id of a VIP in the wanted group (lib/core/destinations.ts). Absent: VIPs without destinations. */
    groupId: field.optional(field.count, LEVEL_OF.destinations),
  },
  apply(context, command) {
    const { state } = context;
    const dip = requester(context, command);
    if ("ok" in dip) return dip;
    const rangesWanted = Math.ceil(command.ports / PORTS_PER_RANGE);
    if (!(rangesWanted >= 1 && rangesWanted <= RANGES_PER_SPACE)) {
      return refuse(
        context,
        "INVALID_ARGUMENT",
        `ports wanted are 1 to ${RANGES_PER_SPACE * PORTS_PER_RANGE}, not ${command.ports}`,
      );
    }
    const vips = state.outbound.groupFor(dip, command.groupId);
    const [first] = vips;
    if (first === undefined) {
      const rest = state.outbound.vipsFor(dip).length > 0 ? " for these destinations" : "";
      return refuse(
        context,
        "SNAT_NOT_CONFIGURED",
        `no VIP's outbound names a pool with member ${dip.tenant}/${dip.address}${rest}`,
        { dip: dip.address },
      );
    }
    if (!vips.some((vip) => vip.isActive)) {
      return refuse(context, "FAILED_PRECONDITION", `VIP ${first.name} is being configured on the MUXes; ask again`, {
        vip: first.address,
      });
    }
    if (!state.epoch.isSettled) return refuseUnsettled(context);
    if (state.muxes.liveCount === 0)
      return refuse(context, "NO_LIVE_MUX", "no MUX is live, so none could deliver the replies");
    const blocks = grantRanges(context, dip, vips, command.protocol, rangesWanted);
    if (blocks === "table") return refuseTable(context, dip);
    if (blocks === "ports")
      return refuseForLackOfPorts(context, vips, dip, { protocol: command.protocol, rangesWanted });
    return succeed(context, { kind: "snat-allocated", blocks });
  },
});

/** Error after a restore. It names the hosts that must still declare their ranges, or the remaining quarantine. */
function refuseUnsettled(context: ApplyContext): CommandResult {
  const { state, nowMs } = context;
  const unsettled = state.epoch.unsettled(state.site?.clusterEpoch ?? 0);
  assert(unsettled !== null, "an epoch that is not settled says why");
  const waitMs = Math.max(0, unsettled.notBeforeMs - nowMs);
  const names = unsettled.missing.slice(0, HOSTS_NAMED_MAX).map((id) => state.hosts.must(id).name);
  const more = unsettled.missing.length - names.length;
  const listed = `${names.join(", ")}${more > 0 ? ` and ${more} more` : ""}`;
  const hosts = `hosts have yet to declare their ports or be fenced: ${listed}`;
  const rest = `ports that may have been in use rest for another ${Math.ceil(waitMs / 1000)} s`;
  const why = [...(names.length > 0 ? [hosts] : []), ...(waitMs > 0 ? [rest] : [])].join("; ");
  return refuse(context, "UNAVAILABLE", `epoch ${unsettled.clusterEpoch} began with a restore: ${why}`, {
    reason: "epoch-unsettled",
    clusterEpoch: unsettled.clusterEpoch,
    hostsMissing: unsettled.missing.length,
    retryAfterMs: Math.max(waitMs, EPOCH_RETRY_MS),
  });
}

/** Error when nothing can be granted: the DIP has reached its limit, or all ports are in use. */
function refuseForLackOfPorts(
  context: ApplyContext,
  vips: readonly OutboundVip[],
  dip: DipRecord,
  { protocol, rangesWanted }: { readonly protocol: 6 | 17; readonly rangesWanted: number },
): CommandResult {
  const active = candidates(context, vips, dip.dipId).map((vip) => ({ vip, space: spaceOf(context, vip, protocol) }));
  const below = active.filter(({ vip, space }) => space.ownedBy(dip.dipId) < vip.maxRanges);
  const first = active[0];
  assert(first !== undefined, "at least one VIP is active");
  if (below.length === 0) {
    const maxPorts = first.vip.maxRanges * PORTS_PER_RANGE;
    const owner = `DIP ${dip.tenant}/${dip.address}`;
    const message = `${owner} owns all ${maxPorts} ports that VIP ${first.vip.name} allows a DIP`;
    const ownedPorts = first.space.ownedBy(dip.dipId) * PORTS_PER_RANGE;
    return refuse(context, "SNAT_LIMIT_REACHED", message, {
      dip: dip.address,
      vip: first.vip.address,
      maxPorts,
      ownedPorts,
    });
  }
  for (const { vip, space } of below) {
    const owned = space.ownedBy(dip.dipId);
    const growth = hasReserve(context.state, dip) ? CLAIM_GROWTH * owned : 0;
    const wanted = Math.min(Math.max(rangesWanted, growth), vip.maxRanges - owned);
    const claim = claimRanges(context.state, { space, dip: dip.dipId, wanted }, context.nowMs);
    if (claim !== null && context.state.snat.recalls.surplusIn(space).length > 0)
      return refuseRecalling(context, dip, { vip, space, claim });
    if (claim !== null) break; // the ports in quarantine suffice
  }
  const kept = below.find(({ space }) => space.freeCount > 0);
  if (kept !== undefined) return refuseKept(context, dip, kept.vip, kept.space);
  const soonest = below.reduce((a, b) => (freeAtMs(b.space) < freeAtMs(a.space) ? b : a));
  const { vip, space } = soonest;
  const facts = {
    dip: dip.address,
    vip: vip.address,
    free: 0,
    owned: space.ownedCount,
    quarantined: space.quarantinedCount,
  };
  if (space.quarantinedCount === 0) {
    const message = `all ports of VIP ${vip.name} are owned, most of them by ${topOwners(context, space)}`;
    return refuse(context, "SNAT_PORTS_EXHAUSTED", message, { ...facts, reason: "all-owned" });
  }
  const atMs = freeAtMs(space);
  const waitMs = Math.max(0, atMs - context.nowMs);
  const rest = `${space.quarantinedCount} ranges rest, the first for another ${Math.ceil(waitMs / 1000)} s`;
  const message = `no port of VIP ${vip.name} is free; ${rest}`;
  return refuse(context, "SNAT_PORTS_EXHAUSTED", message, {
    ...facts,
    reason: "quarantine",
    freeAtMs: atMs,
    retryAfterMs: Math.min(waitMs, CLAIM_RETRY_MS),
  });
}

/** Error when ports are free but not for this DIP: they are reserved, or it has its share of the rest. */
function refuseKept(context: ApplyContext, dip: DipRecord, vip: OutboundVip, space: PortSpace): CommandResult {
  const isReserved = space.freeCount <= space.shortfall;
  const isContested = space.claims.size > 0;
  const free = space.freeCount * PORTS_PER_RANGE;
  const ownedPorts = space.ownedBy(dip.dipId) * PORTS_PER_RANGE;
  const why = isReserved
    ? `the last ${free} are reserved for DIPs below their minPorts`
    : isContested
      ? `others wait for their fair share, and get what is free before it, which owns ${ownedPorts}`
      : `the last ${free} are left to DIPs that own less than its ${ownedPorts}`;
  return refuse(
    context,
    "SNAT_PORTS_EXHAUSTED",
    `VIP ${vip.name} has no port for DIP ${dip.tenant}/${dip.address}: ${why}`,
    {
      dip: dip.address,
      vip: vip.address,
      free: space.freeCount,
      owned: space.ownedCount,
      quarantined: space.quarantinedCount,
      reason: isReserved ? "reserved" : "fair-share",
      topOwners: topOwners(context, space),
      retryAfterMs: isContested ? claimRetryMs(context.state, dip) : KEPT_RETRY_MS,
    },
  );
}

/** Error when others own more than their fair share and are asked to return it. */
function refuseRecalling(
  context: ApplyContext,
  dip: DipRecord,
  { vip, space, claim }: { readonly vip: OutboundVip; readonly space: PortSpace; readonly claim: Claim },
): CommandResult {
  const asked = context.state.snat.recalls.surplusIn(space);
  const recalled = asked.reduce((sum, { ranges }) => sum + ranges, 0) * PORTS_PER_RANGE;
  const names = asked.slice(0, OWNERS_NAMED_MAX).map(({ dip: id, ranges, sinceMs }) => {
    const { tenant, address } = context.state.dips.must(id);
    const owned = space.ownedBy(id) * PORTS_PER_RANGE;
    const seconds = Math.floor((context.nowMs - sinceMs) / 1_000);
    return `${ranges * PORTS_PER_RANGE} of the ${owned} of ${tenant}/${address}, for ${seconds} s`;
  });
  const more = asked.length > names.length ? ` and others` : "";
  const rests = space.quarantinedCount * PORTS_PER_RANGE;
  const rest =
    rests === 0
      ? ""
      : `; ${rests} rest, the first for another ${Math.ceil(Math.max(0, freeAtMs(space) - context.nowMs) / 1_000)} s`;
  const restMs = Math.max(...asked.map(({ dip: id }) => restMsOf(context.state, context.state.dips.must(id))));
  const waits = `DIP ${dip.tenant}/${dip.address} waits for ${claim.ranges * PORTS_PER_RANGE} ports of VIP ${vip.name}`;
  const message =
    `${waits}: others are asked for what they own above their fair share, ${names.join(", ")}${more}; ` +
    `ports come back when their flows are over, and rest for ${restMs / 1_000} s${rest}`;
  return refuse(context, "SNAT_PORTS_EXHAUSTED", message, {
    dip: dip.address,
    vip: vip.address,
    free: space.freeCount,
    owned: space.ownedCount,
    quarantined: space.quarantinedCount,
    reason: "recalling",
    waitingPorts: claim.ranges * PORTS_PER_RANGE,
    recalledPorts: recalled,
    topOwners: topOwners(context, space),
    retryAfterMs: claimRetryMs(context.state, dip),
  });
}

/** Text such as "default/10.0.0.1 (512), default/10.0.0.2 (64)": the largest owners, in ports. */
function topOwners(context: ApplyContext, space: PortSpace): string {
  return [...space.ownedByDip]
    .sort(([a, most], [b, more]) => more - most || a - b)
    .slice(0, OWNERS_NAMED_MAX)
    .map(([id, ranges]) => {
      const { tenant, address } = context.state.dips.must(id);
      return `${tenant}/${address} (${ranges * PORTS_PER_RANGE})`;
    })
    .join(", ");
}

/** Earliest cluster time at which a quarantined range of the space becomes free; Infinity without any. */
const freeAtMs = (space: PortSpace): number => space.firstQuarantine?.endMs ?? Infinity;

/** Quarantine in ms of the ranges that the DIP releases. */
const restMsOf = (state: State, dip: DipRecord): number =>
  hasReserve(state, dip) ? SHORT_QUARANTINE_MS : QUARANTINE_MS;

const claimRetryMs = (state: State, dip: DipRecord): number => Math.min(CLAIM_RETRY_MS, restMsOf(state, dip));

/**
 * Ends the ownership of the blocks, all or none, and begins their quarantine. Returns INVALID_ARGUMENT when the DIP
 * does not own a range.
 */
export const RELEASE_SNAT = defineCommand({
  kind: "release-snat",
  fields: { ...REQUESTER, blocks: field.list(field.record(RANGE_BLOCK)) },
  apply(context, command) {
    const { state, index, nowMs } = context;
    const dip = requester(context, command);
    if ("ok" in dip) return dip;
    const foreign = command.blocks.find((block) => !isRangeBlock(block) || !ownsBlock(context, block, dip.dipId));
    if (foreign !== undefined) {
      return refuse(
        context,
        "INVALID_ARGUMENT",
        `DIP ${dip.tenant}/${dip.address} does not own all of ${describe(foreign)}`,
        { dip: dip.address },
      );
    }
    if (overlap(command.blocks))
      return refuse(context, "INVALID_ARGUMENT", "a range is named twice in one release", { dip: dip.address });
    const restMs = restMsOf(state, dip);
    let ranges = 0;
    for (const block of command.blocks) {
      const space = state.snat.space(block.vip, block.protocol);
      assert(space !== null, "owned ranges lie in a space");
      state.snat.release(space, block.range, block.count, dip.dipId, { nowMs, index, restMs });
      state.projection.rangesReleased(block, dip);
      ranges += block.count;
    }
    return succeed(context, { kind: "snat-released", ranges });
  },
});

/** Returns the DIP for which a host sends the request, or the error if it may not. */
function requester(context: ApplyContext, request: field.ValuesOf<typeof REQUESTER>): DipRecord | CommandResult {
  const { hosts, dips } = context.state;
  const host = hosts.get(request.hostId);
  if (host === null) return refuse(context, "NOT_FOUND", `no host has id ${request.hostId}`);
  if (host.incarnation !== request.incarnation) {
    const current = `host ${host.name} is at incarnation ${host.incarnation}`;
    const message = `${current}; this request comes from ${request.incarnation}`;
    return refuse(context, "STALE_INCARNATION", message, { host: host.name, incarnation: host.incarnation });
  }
  const dip = dips.get(request.dipId);
  if (dip === null || dip.hostId !== host.hostId) {
    return refuse(context, "PERMISSION_DENIED", `DIP ${request.dipId} is not one of host ${host.name}`, {
      host: host.name,
    });
  }
  return dip;
}

function ownsBlock(context: ApplyContext, block: RangeBlock, dip: DipId): boolean {
  const space = context.state.snat.space(block.vip, block.protocol);
  if (space === null) return false;
  for (let range = block.range; range < block.range + block.count; range++) {
    if (!space.isOwnedBy(range, dip)) return false;
  }
  return true;
}

function overlap(blocks: readonly RangeBlock[]): boolean {
  if (blocks.length < 2) return false;
  const taken = new Map<string, Uint8Array>();
  for (const { vip, protocol, range, count } of blocks) {
    const key = `${vip}/${protocol}`;
    const marks = taken.getOrInsertComputed(key, () => new Uint8Array(END_RANGE));
    if (marks.subarray(range, range + count).includes(1)) return true;
    marks.fill(1, range, range + count);
  }
  return false;
}

const describe = (block: RangeBlock): string =>
  isRangeBlock(block)
    ? formatBlock(block)
    : `ranges ${block.range} + ${block.count} (ranges are ${FIRST_RANGE}..${END_RANGE - 1})`;
