/**
 * Creates a state from the bytes of a snapshot. Every part is restored through the operations that originally built it,
 * so that their assertions hold again. Derived data that a snapshot leaves out (indexes, counts, projections) is
 * computed again.
 */
import { assert } from "../../../lib/core/assert.js";
import type { Port } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { given } from "../../../lib/core/present.js";
import { storeObject } from "../configuration.js";
import { readObject } from "./object-lines.js";
import {
  type EndLine,
  type Line,
  levelOfSnapshotFormat,
  SNAPSHOT_FORMAT_VERSION,
  snapshotFormatOf,
} from "./snapshot-lines.js";
import { FIRST_RANGE } from "../snat/port-ranges.js";
import { QUARANTINE_MS } from "../snat/quarantine.js";
import { type State, createState } from "../state.js";
import { readLines } from "./text-chunks.js";

/** Characters parsed in one step: about a millisecond. */
const STEP_CHARACTERS = 32 * 1024;

/**
 * Reads a snapshot in short steps. The generator returns the state. Throws for another format version and for an
 * incomplete snapshot.
 */
export function* readSnapshot(chunks: Iterable<Uint8Array>): Generator<void, State> {
  const state = createState();
  let lines = 0;
  let characters = 0;
  let complete = false;
  const readVersion = (formatVersion: number): void => {
    state.featureLevel = knownLevel(formatVersion);
  };
  for (const text of readLines(chunks, readVersion)) {
    assert(!complete, "nothing follows the end of a snapshot");
    // The storage has verified checksums and count of the lines, so their content is trusted from here on.
    const line = JSON.parse(text) as Line;
    if (line[0] === "end") {
      assert(line[1] === lines, "a snapshot has as many lines as its end says");
      complete = true;
    } else {
      const object = readObject(line);
      if (object === null) readLine(state, line);
      else storeObject(state, object);
      lines += 1;
    }
    characters += text.length;
    if (characters < STEP_CHARACTERS) continue;
    yield;
    characters = 0;
  }
  assert(complete, "a snapshot is complete");
  for (const vip of new Set(Array.from(state.snat.spaces(), (space) => space.vip))) {
    state.snat.rulesChanged(vip, state.time.nowMs);
    yield;
  }
  state.snat.takeEnded(); // quarantined ranges were taken and released again above, but they ended long ago
  yield* state.projection.rebuild(state.site);
  return state;
}

/** Feature level of a format version. */
function knownLevel(formatVersion: number): number {
  const level = levelOfSnapshotFormat(formatVersion);
  if (level >= FEATURE_LEVEL_FIRST && level <= FEATURE_LEVEL_MAX) return level;
  const known = `${SNAPSHOT_FORMAT_VERSION} to ${snapshotFormatOf(FEATURE_LEVEL_MAX)}`;
  const message = `snapshot format ${formatVersion}; this program reads formats ${known}`;
  throw new AnantaError("UNIMPLEMENTED", message, { formatVersion });
}

function readLine(state: State, line: Exclude<Line, EndLine>): void {
  switch (line[0]) {
    case "head":
      state.appliedIndex = line[1];
      state.time.advanceTo(line[2]);
      state.site = line[3];
      state.objects.nextPoolId = line[4];
      state.objects.nextVipId = line[5];
      return;
    case "epoch":
      state.epoch.begin(line[1], line[2], line[3]);
      return;
    case "fence":
      state.fences.set(line[1], { index: line[2], reason: line[3] });
      return;
    case "replica":
      state.replicas.set(line[1], { nodeId: line[1], incarnation: line[2], bootId: line[3] });
      return;
    case "server":
      state.servers.put(line[1]);
      return;
    case "token":
      state.servers.putToken(line[1]);
      return;
    case "credential":
      state.servers.putCredential(line[1]);
      return;
    case "rotation":
      state.servers.rotation = line[1];
      return;
    case "dip": {
      const [, tenant, address, hostId, locator, dipId, [identity, name, replaced] = ["", "", 0] as const] = line;
      if (dipId !== undefined) state.dips.nextId = dipId;
      const dip = state.dips.getOrCreate(tenant, address, identity || undefined);
      state.dips.rename(dip, name || undefined);
      if (replaced === 1) state.dips.markReplaced(dip); // its successor has a higher id
      if (hostId !== 0 && locator !== 0) state.dips.place(dip, { hostId, locator });
      return;
    }
    case "port-dip": {
      const [, dipId, backendId, poolId, port, replaced] = line;
      state.dips.nextId = dipId;
      const dip = state.dips.createPortDip(state.dips.must(backendId), poolId, port); // its backend has a lower id
      if (replaced === 0) return;
      state.dips.place(dip, null);
      state.dips.markReplaced(dip);
      return;
    }
    case "carrier-dip": {
      const [, dipId, memberId, hostId, locator, pools] = line;
      state.dips.nextId = dipId;
      const place = hostId === 0 || locator === 0 ? null : { hostId, locator };
      state.dips.setPools(state.dips.createCarrier(state.dips.must(memberId), place), pools);
      return;
    }
    case "host-server":
      state.hosts.put({ ...state.hosts.must(line[1]), server: line[2] });
      return;
    case "host": {
      const [, hostId, name, incarnation, bootId, dips, registeredIndex, formerBootIds, expired, ...more] = line;
      const [silentSinceMs = 0, drain = 0, declared] = more;
      state.hosts.put({
        hostId,
        name,
        incarnation,
        bootId,
        formerBootIds,
        dips,
        registeredIndex,
        isExpired: expired === 1,
        ...(declared === undefined ? {} : { declared: { revision: declared[0], index: declared[1] } }),
        ...(silentSinceMs === 0 ? {} : { silentSinceMs }),
        ...(drain === 0 ? {} : { drain: { reason: drain[0], sinceMs: drain[1] } }),
      });
      return;
    }
    case "mux": {
      const [
        ,
        muxId,
        name,
        incarnation,
        bootId,
        address,
        rules,
        snatRanges,
        muxState,
        joinedIndex,
        formerBootIds,
        ipv6,
        addressIpv6,
        drain,
      ] = line;
      state.muxes.put({
        muxId,
        name,
        incarnation,
        bootId,
        formerBootIds,
        address,
        ...(addressIpv6 === 0 ? {} : { addressIpv6 }),
        capacity: { rules, snatRanges, ...(ipv6 === 1 ? { ipv6: true as const } : {}) },
        state: muxState,
        joinedIndex,
        ...(drain === 0 ? {} : { drain: { reason: drain[0], sinceMs: drain[1] } }),
      });
      return;
    }
    case "networks":
      state.muxes.put({ ...state.muxes.get(line[1])!, networks: line[2] }); // the "mux" line came first
      return;
    case "unrouted":
      state.hosts.put({ ...state.hosts.get(line[1])!, unrouted: line[2] });
      return;
    case "next-ids":
      [, state.dips.nextId, state.hosts.nextId, state.muxes.nextId] = line;
      return;
    case "generation":
      state.generations.put({ tenant: line[1], key: line[2], text: line[3] });
      return;
    case "deleted":
      state.lastGenerations.put(line[1], line[2]);
      return;
    case "region": {
      const [, tenant, name, endpoint, up, reason, changedMs, changedWallMs, passingSinceMs, roundTripMs] = line;
      const health = { isUp: up === 1, reason, changedMs, changedWallMs, passingSinceMs, roundTripMs };
      state.regions.put(tenant, name, endpoint, health);
      return;
    }
    case "down": {
      const [, poolId, dipId, reason, sinceMs, index, verdict] = line;
      state.health.put({ poolId, dipId, reason, ...given({ verdict }), sinceMs, index });
      return;
    }
    case "active": {
      const [, poolId, epoch, dipId, hostId, from, longestLeaseMs] = line;
      const handover = from ? { from: from[0], index: from[1], ...given({ carriers: from[2] }) } : undefined;
      state.actives.put({ poolId, epoch, dipId, hostId, ...given({ handover, longestLeaseMs }) });
      return;
    }
    case "runs":
      state.actives.putRuns(line[1], line[2]);
      return;
    case "rest":
      state.addresses.rest({ address: line[1], tenant: line[2], name: line[3], untilMs: line[4] });
      return;
    case "withdrawn": {
      const [, vipId, reason, sinceMs, untilMs] = line;
      state.withdrawals.put({ vipId, reason, sinceMs, untilMs });
      return;
    }
    case "backoff": {
      const [, vipId, times, forSeconds, calmSinceMs] = line;
      state.backoffs.put({ vipId, times, forSeconds, calmSinceMs });
      return;
    }
    case "drain": {
      const [, poolId, dipId, sinceMs, endsMs, over, port] = line;
      const leftPort = port < 0 ? null : (port as Port);
      state.drains.put({ poolId, dipId, sinceMs, endsMs, isOver: over === 1, leftPort });
      return;
    }
    case "tables": {
      const [, poolId, nextRevision, tuples] = line;
      const fixed = state.objects.poolById(poolId)?.spec.maxMembers ?? 0;
      const tables = tuples.map(([revision, members, capacity = fixed]) => ({
        revision,
        capacity,
        members: members.map(([dipId, weight]) => ({
          dipId,
          weight,
          ...given({ memberId: state.dips.get(dipId)?.member?.dipId }),
        })),
      }));
      state.tables.put({ poolId, nextRevision, tables });
      return;
    }
    case "owned": {
      const space = state.snat.openForReading(line[1], line[2]);
      for (const [range, count, dip, granted] of line[3]) state.snat.assign(space, range, count, dip, granted);
      space.cursor = FIRST_RANGE; // `assign` has moved the cursor; a "cursor" line follows if it was elsewhere
      return;
    }
    case "quarantine": {
      const [, vip, protocol, range, dip, nowMs, index, runs, restMs = QUARANTINE_MS] = line;
      const space = state.snat.openForReading(vip, protocol);
      let at = range;
      for (const [count, granted] of runs) {
        state.snat.assign(space, at, count, dip, granted);
        at += count;
      }
      state.snat.release(space, range, at - range, dip, { nowMs, index, restMs });
      space.cursor = FIRST_RANGE;
      return;
    }
    case "recall": {
      const [, vip, protocol, range, dip, sinceMs] = line;
      state.snat.recalls.put({ vip, protocol, range, dip, sinceMs });
      return;
    }
    case "surplus": {
      const [, vip, protocol, dip, ranges, sinceMs] = line;
      state.snat.recalls.putSurplus(state.snat.openSpace(vip, protocol), { vip, protocol, dip, ranges, sinceMs });
      return;
    }
    case "claim": {
      const [, vip, protocol, dip, wanted, ranges, sinceMs, untilMs] = line;
      const space = state.snat.openSpace(vip, protocol);
      space.claims.set(dip, { dip, wanted, ranges, sinceMs, untilMs });
      state.snat.claimsChanged(space);
      return;
    }
    case "cursor":
      state.snat.openSpace(line[1], line[2]).cursor = line[3];
      return;
    case "session": {
      const [, id, lastUsedMs, newestSequence, answers] = line;
      state.sessions.restore({
        id,
        lastUsedMs,
        newestSequence,
        answers: answers.map(([sequence, result]) => ({ sequence, result })),
      });
      return;
    }
    case "expired":
      for (const [id, expiredAtMs] of line[1]) state.sessions.restoreExpired(id, expiredAtMs);
      return;
    default:
      throw new AnantaError("STORAGE_DAMAGED", `a snapshot line of unknown kind ${String(line[0])}`);
  }
}
