/**
 * Writes the whole state as bytes, in steps. The result is the state at the time of the capture, whatever is applied
 * meanwhile (see `before-images`). The first byte is the format version, then lines follow (see `snapshot-lines`). The
 * order is canonical (ids ascending, addresses in order, queues oldest first) and every field has a fixed place. Equal
 * states therefore give equal bytes, and the state's digest is the hash of its snapshot.
 *
 * Derived data is not written: indexes, bitmaps, counts, excluded ranges, projections.
 */
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import type { Reading } from "./before-images.js";
import type { ActiveRecord, ActiveTable } from "../active-table.js";
import type { DipRecord } from "../dip-table.js";
import type { Drain } from "../drain-table.js";
import type { DownMember } from "../health-table.js";
import { OBJECT_KINDS } from "../../../lib/objects/kinds.js";
import { byNumber } from "../order.js";
import type { OverloadBackoff } from "../overload-backoff.js";
import { FIRST_RANGE } from "../snat/port-ranges.js";
import type { PortSpace, Quarantine } from "../snat/port-space.js";
import { QUARANTINE_MS } from "../snat/quarantine.js";
import type { Recall } from "../snat/recalls.js";
import type { SnatAllocator } from "../snat/allocator.js";
import { claimsInOrder } from "../snat/claims.js";
import type { SessionRecord } from "../sessions.js";
import {
  type EndLine,
  type HostLine,
  type Line,
  type OwnedRuns,
  snapshotFormatOf,
  type TableTuple,
} from "./snapshot-lines.js";
import type { EndpointHealthTable } from "../regions/endpoint-health.js";
import { type ObjectLine, objectLines } from "./object-lines.js";
import type { Host, Mux } from "../hosts-and-muxes.js";
import type { State } from "../state.js";
import type { PoolTables } from "../table-history.js";
import { ChunkWriter } from "./text-chunks.js";
import type { Withdrawal } from "../withdrawals.js";

/** Number of expired sessions per line. */
const EXPIRED_PER_LINE = 256;

/** Bytes written in one step: well below a millisecond. */
const STEP_BYTES = 32 * 1024;

/** A state that is being written. Call `end` also if the rest is not needed. */
export class StateCapture {
  readonly #reading: Reading;
  readonly #lines: Iterable<Line | ObjectLine>;
  readonly #featureLevel: number;

  constructor(state: State) {
    this.#featureLevel = state.featureLevel;
    this.#reading = state.images.begin();
    this.#lines = linesOf(state, this.#reading);
  }

  /** Writes the state in short steps. Each returns the chunks that are complete, of at most 1 MiB. Ends the capture. */
  *steps(): Generator<readonly Uint8Array[], void> {
    try {
      const writer = new ChunkWriter();
      writer.writeByte(snapshotFormatOf(this.#featureLevel));
      let count = 0;
      let bytes = 0;
      for (const line of this.#lines) {
        bytes += writer.writeLine(JSON.stringify(line));
        count += 1;
        if (bytes < STEP_BYTES) continue;
        yield writer.takeFull();
        bytes = 0;
      }
      const end: EndLine = ["end", count];
      writer.writeLine(JSON.stringify(end));
      yield writer.finish();
    } finally {
      this.end();
    }
  }

  /** Ends the capture and drops its copies. Safe to call twice. */
  end(): void {
    this.#reading.end();
  }
}

/** Writes all chunks without pauses. */
export function* writeSnapshot(capture: StateCapture): Generator<Uint8Array, void> {
  for (const chunks of capture.steps()) yield* chunks;
}

/** Collects the records to write now. Their content is read later, as it was when the reading began. */
function linesOf(state: State, reading: Reading): Iterable<Line | ObjectLine> {
  const { objects, sessions, snat, featureLevel } = state;
  return parts([
    [...headLines(state)],
    dipLines(state.dips.all(), reading, featureLevel),
    hostLines(state.hosts.all(), featureLevel),
    muxLines(state.muxes.all()),
    featureLevel < LEVEL_OF.forgetting ? [] : [["next-ids", state.dips.nextId, state.hosts.nextId, state.muxes.nextId]],
    ...OBJECT_KINDS.map((kind) => objectLines(kind, [...objects.all(kind)], featureLevel)),
    state.generations.all().map(({ tenant, key, text }): Line => ["generation", tenant, key, text]),
    state.lastGenerations.all().map((entry): Line => ["deleted", ...entry]),
    [...regionLines(state.regions)],
    healthLines(state.health.all()),
    activeLines(state.actives.all()),
    runLines(state.actives),
    state.addresses.rests.map(({ address, tenant, name, untilMs }): Line => ["rest", address, tenant, name, untilMs]),
    withdrawalLines(state.withdrawals.all()),
    backoffLines(state.backoffs.all()),
    drainLines(state.drains.all()),
    tableLines(state.tables.all(), featureLevel),
    snatLines([...snat.quarantines], snat.spaces(), reading),
    recallLines(snat.recalls.all()),
    [...claimLines(snat)],
    sessionLines(sessions.records(reading), [...sessions.expiredSessions()]),
  ]);
}

function* parts(lines: readonly Iterable<Line | ObjectLine>[]): Iterable<Line | ObjectLine> {
  for (const part of lines) yield* part;
}

function* headLines(state: State): Iterable<Line> {
  const { objects, site } = state;
  yield ["head", state.appliedIndex, state.time.nowMs, site, objects.nextPoolId, objects.nextVipId];
  const epoch = state.epoch.record();
  if (epoch !== null) yield ["epoch", epoch.atMs, epoch.index, epoch.missing];
  for (const [hostId, { index, reason }] of [...state.fences].sort(([a], [b]) => a - b))
    yield ["fence", hostId, index, reason];
  for (const replica of [...state.replicas.values()].sort((a, b) => a.nodeId - b.nodeId)) {
    yield ["replica", replica.nodeId, replica.incarnation, replica.bootId];
  }
  for (const server of state.servers.all()) yield ["server", server];
  for (const token of state.servers.tokens()) yield ["token", token];
  for (const credential of state.servers.credentials()) yield ["credential", credential];
  if (state.servers.rotation !== null) yield ["rotation", state.servers.rotation];
}

function* dipLines(dips: readonly DipRecord[], reading: Reading, featureLevel: number): Iterable<Line> {
  for (const dip of dips) {
    const { tenant, address, hostId, locator, identity = "", name = "", isReplaced = false, pools } = reading.of(dip);
    const line = ["dip", tenant, address, hostId ?? 0, locator ?? 0] as const;
    if (dip.member)
      yield ["carrier-dip", dip.dipId, dip.member.dipId, hostId ?? 0, locator ?? 0, [...pools].sort(byNumber)];
    else if (dip.portOf)
      yield ["port-dip", dip.dipId, dip.portOf.backendId, dip.portOf.poolId, dip.portOf.port, isReplaced ? 1 : 0];
    else if (identity !== "" || name !== "" || isReplaced)
      yield [...line, dip.dipId, [identity, name, isReplaced ? 1 : 0]];
    else yield featureLevel < LEVEL_OF.forgetting ? [...line] : [...line, dip.dipId];
  }
}

function* hostLines(hosts: readonly Host[], featureLevel: number): Iterable<Line> {
  for (const host of hosts) {
    const { silentSinceMs, drain, declared } = host;
    const line: HostLine = [
      "host",
      host.hostId,
      host.name,
      host.incarnation,
      host.bootId,
      [...host.dips].sort(byNumber),
      host.registeredIndex,
      host.formerBootIds,
      host.isExpired ? 1 : 0,
    ];
    if (featureLevel >= LEVEL_OF.silentHosts) {
      line.push(silentSinceMs ?? 0);
      line.push(drain === undefined ? 0 : [drain.reason, drain.sinceMs]);
    }
    if (declared !== undefined) line.push([declared.revision, declared.index]);
    yield line;
    if (host.unrouted !== undefined) yield ["unrouted", host.hostId, host.unrouted];
    if (host.server !== undefined) yield ["host-server", host.hostId, host.server];
  }
}

function* muxLines(muxes: readonly Mux[]): Iterable<Line> {
  for (const mux of muxes) {
    const { rules, snatRanges, ipv6 } = mux.capacity;
    yield [
      "mux",
      mux.muxId,
      mux.name,
      mux.incarnation,
      mux.bootId,
      mux.address,
      rules,
      snatRanges,
      mux.state,
      mux.joinedIndex,
      mux.formerBootIds,
      ipv6 === true ? 1 : 0,
      mux.addressIpv6 ?? 0,
      mux.drain === undefined ? 0 : [mux.drain.reason, mux.drain.sinceMs],
    ];
    if (mux.networks !== undefined) yield ["networks", mux.muxId, mux.networks];
  }
}

function* regionLines(regions: EndpointHealthTable): Iterable<Line> {
  for (const [tenant, name, endpoint, health] of regions.all()) {
    const { isUp, reason, changedMs, changedWallMs, passingSinceMs, roundTripMs } = health;
    yield [
      "region",
      tenant,
      name,
      endpoint,
      isUp ? 1 : 0,
      reason,
      changedMs,
      changedWallMs,
      passingSinceMs,
      roundTripMs,
    ];
  }
}

function* healthLines(down: readonly DownMember[]): Iterable<Line> {
  for (const { poolId, dipId, reason, sinceMs, index, verdict } of down) {
    const line = ["down", poolId, dipId, reason, sinceMs, index] as const;
    yield verdict === undefined ? [...line] : [...line, verdict];
  }
}

function* activeLines(records: readonly ActiveRecord[]): Iterable<Line> {
  for (const { poolId, epoch, dipId, hostId, handover, longestLeaseMs } of records) {
    const line = ["active", poolId, epoch, dipId, hostId] as const;
    const from =
      handover &&
      (handover.carriers
        ? ([handover.from, handover.index, handover.carriers] as const)
        : ([handover.from, handover.index] as const));
    if (longestLeaseMs !== undefined) yield [...line, from ?? 0, longestLeaseMs];
    else yield from === undefined ? [...line] : [...line, from];
  }
}

const runLines = (actives: ActiveTable): readonly Line[] =>
  actives.all().flatMap(({ poolId }): Line[] => {
    const runs = actives.runsOf(poolId);
    return runs.length === 0 ? [] : [["runs", poolId, runs]];
  });

function* withdrawalLines(withdrawals: readonly Withdrawal[]): Iterable<Line> {
  for (const { vipId, reason, sinceMs, untilMs } of withdrawals) yield ["withdrawn", vipId, reason, sinceMs, untilMs];
}

function* backoffLines(backoffs: readonly OverloadBackoff[]): Iterable<Line> {
  for (const { vipId, times, forSeconds, calmSinceMs } of backoffs)
    yield ["backoff", vipId, times, forSeconds, calmSinceMs];
}

function* drainLines(drains: readonly Drain[]): Iterable<Line> {
  for (const { poolId, dipId, sinceMs, endsMs, isOver, leftPort } of drains)
    yield ["drain", poolId, dipId, sinceMs, endsMs, isOver ? 1 : 0, leftPort ?? -1];
}

function* tableLines(pools: readonly PoolTables[], featureLevel: number): Iterable<Line> {
  for (const { poolId, nextRevision, tables } of pools) {
    const tuples = tables.map(({ revision, capacity, members }): TableTuple => {
      const weights = members.map(({ dipId, weight }) => [dipId, weight] as const);
      return featureLevel < LEVEL_OF.growingPools ? [revision, weights] : [revision, weights, capacity];
    });
    yield ["tables", poolId, nextRevision, tuples];
  }
}

function* snatLines(
  quarantines: readonly Quarantine[],
  spaces: readonly PortSpace[],
  reading: Reading,
): Iterable<Line> {
  for (const space of spaces) {
    const runs: OwnedRuns[number][] = [];
    reading.of(space).visitAllOwned((range, count, dip, granted) => runs.push([range, count, dip, granted]));
    if (runs.length > 0) yield ["owned", space.vip, space.protocol, runs];
  }
  for (const { space, range, count, dip, releasedAtMs, endMs, releaseIndex } of quarantines) {
    const runs = reading
      .of(space)
      .grantRuns(range, count)
      .map((run) => [run.count, run.grantedIndex] as const);
    const line = ["quarantine", space.vip, space.protocol, range, dip, releasedAtMs, releaseIndex, runs] as const;
    const restMs = endMs - releasedAtMs;
    yield restMs === QUARANTINE_MS ? [...line] : [...line, restMs]; // other times exist from feature level 7 on
  }
  // An empty space that was never used needs no line: it is created again when needed.
  for (const space of spaces) {
    const { cursor } = reading.of(space);
    if (cursor !== FIRST_RANGE) yield ["cursor", space.vip, space.protocol, cursor];
  }
}

function* recallLines(recalls: readonly Recall[]): Iterable<Line> {
  for (const { vip, protocol, range, dip, sinceMs } of recalls) yield ["recall", vip, protocol, range, dip, sinceMs];
}

function* claimLines(snat: SnatAllocator): Iterable<Line> {
  for (const { vip, protocol, dip, ranges, sinceMs } of snat.recalls.allSurplus())
    yield ["surplus", vip, protocol, dip, ranges, sinceMs];
  for (const space of snat.contested())
    for (const { dip, wanted, ranges, sinceMs, untilMs } of claimsInOrder(space))
      yield ["claim", space.vip, space.protocol, dip, wanted, ranges, sinceMs, untilMs];
}

function* sessionLines(
  records: Iterable<SessionRecord>,
  expired: readonly (readonly [string, number])[],
): Iterable<Line> {
  for (const { id, lastUsedMs, newestSequence, answers } of records) {
    yield [
      "session",
      id,
      lastUsedMs,
      newestSequence,
      answers.map(({ sequence, result }) => [sequence, result] as const),
    ];
  }
  for (let at = 0; at < expired.length; at += EXPIRED_PER_LINE)
    yield ["expired", expired.slice(at, at + EXPIRED_PER_LINE)];
}
