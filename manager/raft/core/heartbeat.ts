/**
 * Heartbeat rounds. A leader numbers its heartbeats. Once a quorum has answered round r, no other node can have been
 * leader when round r was *sent*. Four functions use this:
 *
 *   - check-quorum: without a confirmed round for an election timeout the leader steps down (dissertation §6.2);
 *   - ReadIndex: reads that arrived before round r was sent may be served (read-index.ts);
 *   - quorum age: every message of the leader says how long ago the newest confirmed round was sent;
 *   - leases, if enabled: for some time after round r was sent no other node can be elected (read-index.ts).
 *
 * (H1) The time of a round is when it was sent, not when it was answered.
 */
import type { NodeId } from "../../../lib/core/brands.js";
import type { Heartbeat, HeartbeatResponse } from "./messages.js";
import { silenceEnded } from "./adaptive-timeout.js";
import { beginPause, nextPauseTicks } from "./pause.js";
import type { Progress } from "./progress.js";
import { answerByLease, attachReadsToRound, confirmReads } from "./read-index.js";
import { reachedByQuorum } from "./quorum.js";
import { countsTowardsQuorum, send, type LeaderRole, type State } from "./state.js";

export function quorumAgeTicks(s: State): number | null {
  // Both ends of the interval are rounded down to ticks. One more tick makes the age an upper bound.
  return s.quorumSeenTick === null ? null : s.tick - s.quorumSeenTick + 1;
}

export function noteQuorumAge(s: State, ageTicks: number | null): void {
  if (ageTicks === null) return;
  const seen = s.tick - ageTicks;
  if (s.quorumSeenTick === null || seen > s.quorumSeenTick) s.quorumSeenTick = seen;
}

export function startRound(s: State, leader: LeaderRole): void {
  s.pauseTicks = nextPauseTicks(s, leader);
  leader.round++;
  leader.heartbeatElapsed = 0;
  leader.roundsSent.set(leader.round, { tick: s.tick, activeTick: s.activeTick });
  attachReadsToRound(leader);
  for (const peer of leader.peers.values()) sendHeartbeat(s, leader, peer, leader.round);
  confirmRounds(s, leader); // a cluster with one voter needs no answers
  beginPause(s, leader);
}

/** Starts a round for waiting reads. While such a round is in progress, further reads wait for the next one. */
export function startReadRound(s: State, leader: LeaderRole): void {
  answerByLease(s, leader);
  if (leader.nextReads.length > 0 && leader.roundReads.length === 0) startRound(s, leader);
}

/** Sends a heartbeat. `round` 0 requests no answer: it only reports a new commit index. */
export function sendHeartbeat(s: State, leader: LeaderRole, peer: Progress, round: number): void {
  const commitIndex = Math.min(peer.matchIndex, s.log.commitIndex) as typeof peer.matchIndex;
  const age = quorumAgeTicks(s);
  const last = leader.lastHeartbeat;
  const reusable =
    last !== null && last.round === round && last.commitIndex === commitIndex && last.quorumAgeTicks === age;
  const pause = s.pauseTicks > 0 && round > 0 ? { pauseTicks: s.pauseTicks } : {};
  const message: Heartbeat = reusable
    ? last
    : { kind: "heartbeat", from: s.id, term: s.term, round, commitIndex, quorumAgeTicks: age, ...pause };
  leader.lastHeartbeat = message;
  if (commitIndex > peer.sentCommitIndex) peer.sentCommitIndex = commitIndex;
  send(s, peer.id, message);
}

export function handleHeartbeatResponse(s: State, leader: LeaderRole, peer: Progress, m: HeartbeatResponse): void {
  peer.lastHeardTick = s.tick;
  peer.counts = m.counts;
  if (m.hasLostEntries === true && peer.matchIndex > 0) peer.restarted(s.log.lastIndex);
  if (m.round > peer.ackedRound && m.round <= leader.round) peer.ackedRound = m.round;
  const sentTick = m.counts ? leader.roundsSent.get(m.round)?.tick : undefined; // (H1)
  if (sentTick !== undefined && m.promisedTicks !== undefined) peer.promisedUntilTick = sentTick + m.promisedTicks;
  confirmRounds(s, leader);
  beginPause(s, leader);
}

function confirmRounds(s: State, leader: LeaderRole): void {
  const reached = (voter: NodeId): number => {
    if (voter === s.id) return countsTowardsQuorum(s) ? leader.round : 0;
    const peer = leader.peers.get(voter);
    return peer !== undefined && peer.counts ? peer.ackedRound : 0;
  };
  const confirmed = reachedByQuorum(s.membership, reached);
  if (confirmed <= leader.confirmedRound) return;
  leader.confirmedRound = confirmed;
  s.election = null;
  for (const [round, sent] of leader.roundsSent) {
    if (round > confirmed) break; // the map has the rounds in ascending order
    if (round === confirmed) {
      silenceEnded(s, Math.max(0, s.activeTick - leader.quorumActiveTick), s.pauseTicks);
      leader.quorumActiveTick = sent.activeTick;
      if (s.quorumSeenTick === null || sent.tick > s.quorumSeenTick) s.quorumSeenTick = sent.tick; // (H1)
    }
    leader.roundsSent.delete(round);
  }
  confirmReads(s, leader);
}
