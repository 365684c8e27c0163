/**
 * Leadership transfer (dissertation §3.10): the leader stops accepting proposals, brings the target's log up to date,
 * and tells it to start an election at once. After an election timeout the transfer is cancelled, and the old leader
 * continues.
 */
import type { NodeId } from "../../../lib/core/brands.js";
import type { Progress } from "./progress.js";
import { voteOutcome } from "./quorum.js";
import { diskIsStalled, note, send, type LeaderRole, type State } from "./state.js";

/** The voter that responds, counts towards quorums, and has most of the log; null: none. Ties go to the lowest id. */
export function bestSuccessor(s: State, leader: LeaderRole): NodeId | null {
  let best: Progress | null = null;
  for (const peer of leader.peers.values()) {
    if (!s.membership.voters.includes(peer.id) || !peer.counts || !isHeard(s, peer)) continue;
    if (peer.state === "snapshot") continue;
    if (best === null || peer.matchIndex > best.matchIndex) best = peer;
  }
  return best?.id ?? null;
}

/** True when the peer answered within the longest election timeout, not counting a pause of this leader. */
export function isHeard(s: State, { lastHeardTick }: Progress): boolean {
  const pausedUntilTick = s.role.kind === "leader" ? s.role.pausedUntilTick : 0;
  return (
    lastHeardTick !== null && s.tick - Math.max(lastHeardTick, pausedUntilTick) <= s.config.electionTimeoutMaxTicks
  );
}

export type TransferResult = "started" | "not-leader" | "already-leader" | "not-a-voter" | "another-under-way";

export function startTransfer(s: State, target: NodeId): TransferResult {
  if (s.role.kind !== "leader") return "not-leader";
  if (target === s.id) return "already-leader";
  const peer = s.role.peers.get(target);
  if (peer === undefined || !s.membership.voters.includes(target)) return "not-a-voter";
  if (s.role.transfer !== null && s.role.transfer.target !== target) return "another-under-way";
  // A repeated request does not extend the time limit. Otherwise repeated requests could block all writes.
  if (s.role.transfer === null) {
    s.role.transfer = { target, startedActiveTick: s.activeTick };
    note(s, "info", "transfer started", { target, term: s.term, match: peer.matchIndex, last: s.log.lastIndex });
  }
  continueTransfer(s, s.role, peer);
  return "started";
}

/**
 * Tells a voter to start an election although it lacks entries that this leader cannot send. If it can win, those
 * entries are uncommitted. Returns false, and does nothing, if too many voters have longer logs.
 */
export function yieldTo(s: State, target: NodeId): boolean {
  const leader = s.role;
  const peer = leader.kind === "leader" ? leader.peers.get(target) : undefined;
  if (leader.kind !== "leader" || peer === undefined || !s.membership.voters.includes(target)) return false;
  const grants = (one: Progress): boolean => one.counts && isHeard(s, one) && one.matchIndex <= peer.matchIndex;
  const votes = new Map([...leader.peers.values()].map((one) => [one.id, grants(one)]));
  if (voteOutcome(s.membership, votes.set(s.id, s.log.lastIndex <= peer.matchIndex)) !== "won") return false;
  note(s, "info", "yielding to a voter that can serve", { target, term: s.term, match: peer.matchIndex });
  leader.leaseVoid = true;
  send(s, target, { kind: "timeout-now", from: s.id, term: s.term });
  return true;
}

/** Continues the transfer. Called whenever a peer acknowledged something. */
export function continueTransfer(s: State, leader: LeaderRole, peer: Progress): void {
  if (leader.transfer?.target !== peer.id) return;
  // With a stalled disk, entries that were not passed to storage exist only here, and their replication cannot be
  // awaited.
  const needed = diskIsStalled(s) ? s.log.handedIndex : s.log.lastIndex;
  if (peer.matchIndex < needed) return;
  leader.leaseVoid = true;
  send(s, peer.id, { kind: "timeout-now", from: s.id, term: s.term });
}
