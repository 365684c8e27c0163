/**
 * Linearizable reads without log entries (dissertation §6.4). The leader records its commit index, proves with a
 * heartbeat round sent *afterwards* that it still leads, and returns that index. The replica that asked serves the read
 * once it has applied the log up to it. All reads of one event-loop turn share a request to the leader, and all
 * requests share a round.
 *
 * (Q1) A request is answered only by a round that was sent after it arrived.
 * (Q2) A new leader answers no read before its no-op is committed, because its commit index may be behind until then.
 * (Q3) The id of a request is never used again, neither by a retry nor after a restart.
 * (Q4) A lease answers without a round (dissertation §6.4.1): only if leases are enabled, only after the no-op is
 * committed, never once a successor was told to start an election, and only by ticks that include pauses of the
 * process.
 * (Q5) A lease depends on the followers' promises, not on the leader's settings. A follower with leases promises with
 * each answer to grant no vote for `PROMISE_TICKS`. Every process keeps that promise after its start, whatever its
 * settings are now.
 */
import type { LogIndex, NodeId } from "../../../lib/core/brands.js";
import type { ReadRequest, ReadResponse } from "./messages.js";
import { reachedByQuorum } from "./quorum.js";
import { note, send, type LeaderRole, type PendingRead, type State } from "./state.js";
import type { ReadId } from "./types.js";

/** (Q5) Ticks for which a follower promises not to vote: the lowest configurable election timeout. Never reduce it. */
export const PROMISE_TICKS = 10;

/** (Q5) With read leases, promises not to vote for some ticks. Returns the field for the heartbeat response. */
export function promise(s: State): { readonly promisedTicks?: number } {
  if (s.config.leaseMarginTicks === null) return {};
  const promisedTicks = Math.min(PROMISE_TICKS, s.config.electionTimeoutMinTicks);
  s.promisedUntilTick = s.activeTick + promisedTicks;
  return { promisedTicks };
}

/** Starts a local read. Its number is returned in `Ready.reads`. */
export function readIndex(s: State): number {
  s.reads.lastRead++;
  s.reads.waiting.push(s.reads.lastRead);
  return s.reads.lastRead;
}

/** Cancels a read that the caller has given up. */
export function cancelRead(s: State, read: number): void {
  const at = s.reads.waiting.indexOf(read);
  if (at >= 0) s.reads.waiting.splice(at, 1);
}

/**
 * Drops the request in flight, which will not be answered (role or leader changed, or it timed out). Its reads wait for
 * another request.
 */
export function forgetAskedRead(s: State): void {
  if (s.reads.asked === null) return;
  s.reads.waiting.unshift(...s.reads.asked.reads);
  s.reads.asked = null;
}

/** Longest wait for the answer to a request, as a multiple of the longest election timeout. */
const READ_TIMEOUTS_MAX = 8;

/** Sends a request for all waiting reads, if a leader is known and no request is in flight. */
export function askForReads(s: State): void {
  const { reads } = s;
  if (reads.asked !== null) {
    const timeoutTicks = Math.max(s.config.electionTimeoutMinTicks, reads.patienceTicks);
    const isLate = s.activeTick - reads.asked.activeTick >= timeoutTicks;
    // A late answer to an earlier request is ignored (Q3), so the timeout doubles to allow for a distant leader.
    if (isLate) reads.patienceTicks = Math.min(2 * timeoutTicks, READ_TIMEOUTS_MAX * s.config.electionTimeoutMaxTicks);
    if (isLate || reads.asked.leader !== s.leader || reads.asked.term !== s.term) forgetAskedRead(s);
  }
  if (reads.asked !== null || reads.waiting.length === 0 || s.leader === null) return;
  reads.lastSequence++;
  const id: ReadId = { nonce: s.config.readNonce, sequence: reads.lastSequence }; // (Q3)
  reads.asked = { id, reads: reads.waiting, leader: s.leader, term: s.term, activeTick: s.activeTick };
  reads.waiting = [];
  if (s.role.kind === "leader") takeQuestion(s, s.role, s.id, id);
  else send(s, s.leader, { kind: "read-request", from: s.id, term: s.term, id });
}

function takeQuestion(s: State, leader: LeaderRole, from: NodeId, id: ReadId): void {
  if (s.log.commitIndex < leader.noOpIndex) leader.earlyReads.push({ from, id }); // (Q2)
  else leader.nextReads.push({ from, id, index: s.log.commitIndex });
}

export function handleReadRequest(s: State, leader: LeaderRole, m: ReadRequest): void {
  takeQuestion(s, leader, m.from, m.id);
}

/** Admits the reads that arrived before the no-op was committed. */
export function admitEarlyReads(s: State, leader: LeaderRole): void {
  for (const { from, id } of leader.earlyReads) leader.nextReads.push({ from, id, index: s.log.commitIndex });
  leader.earlyReads = [];
}

/** (Q4) Answers waiting reads without a round if the lease is valid. The driver has just updated the time. */
export function answerByLease(s: State, leader: LeaderRole): void {
  if (leader.nextReads.length === 0 || !holdsLease(s, leader)) return;
  const reads = leader.nextReads;
  leader.nextReads = [];
  note(s, "debug", "reads served under the lease", { count: reads.length, index: s.log.commitIndex });
  answerReads(s, reads);
}

function holdsLease(s: State, leader: LeaderRole): boolean {
  const { leaseMarginTicks } = s.config;
  if (leaseMarginTicks === null || leader.leaseVoid || leader.transfer !== null) return false;
  const promisedUntil = (voter: NodeId): number =>
    voter === s.id ? Infinity : (leader.peers.get(voter)?.promisedUntilTick ?? 0);
  return s.tick < reachedByQuorum(s.membership, promisedUntil) - leaseMarginTicks; // (Q5)
}

/** (Q1) Assigns the waiting reads to the round that is about to be sent. */
export function attachReadsToRound(leader: LeaderRole): void {
  if (leader.nextReads.length === 0) return;
  leader.roundReads.push({ round: leader.round, reads: leader.nextReads });
  leader.nextReads = [];
}

/** Answers the reads of rounds that a quorum has confirmed. */
export function confirmReads(s: State, leader: LeaderRole): void {
  while (leader.roundReads.length > 0 && leader.roundReads[0]!.round <= leader.confirmedRound) {
    const { round, reads } = leader.roundReads.shift()!; // length > 0
    note(s, "debug", "reads confirmed", { round, count: reads.length, index: reads[reads.length - 1]?.index ?? null });
    answerReads(s, reads);
  }
}

function answerReads(s: State, reads: readonly PendingRead[]): void {
  for (const { from, id, index } of reads) {
    if (from === s.id) takeAnswer(s, id, index);
    else send(s, from, { kind: "read-response", from: s.id, term: s.term, id, index });
  }
}

export function handleReadResponse(s: State, m: ReadResponse): void {
  if (m.from === s.leader) takeAnswer(s, m.id, m.index);
}

function takeAnswer(s: State, id: ReadId, index: LogIndex): void {
  const asked = s.reads.asked;
  if (asked === null || asked.id.nonce !== id.nonce || asked.id.sequence !== id.sequence) return; // (Q3)
  s.reads.asked = null;
  s.reads.patienceTicks = 2 * (s.activeTick - asked.activeTick);
  for (const read of asked.reads) {
    if (read === s.catchUp.read) s.catchUp = { read: null, target: index };
    else s.reads.confirmed.push({ read, index });
  }
}
