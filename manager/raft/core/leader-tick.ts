/**
 * Time-dependent duties of a leader: check-quorum (dissertation §6.2), stalled disk, expired transfers, heartbeat
 * rounds.
 */
import { becomeFollower } from "./election.js";
import { startRound } from "./heartbeat.js";
import { timeoutExtensionTicks, writesTicks } from "./adaptive-timeout.js";
import { forgetDeparted } from "./reconfiguration.js";
import { diskIsStalled, note, type LeaderRole, type State } from "./state.js";
import { bestSuccessor, isHeard, startTransfer } from "./transfer.js";

/** Handles one active tick of a leader. */
export function leaderTick(s: State, leader: LeaderRole): void {
  if (s.activeTick - leader.quorumActiveTick > s.config.electionTimeoutMaxTicks + timeoutExtensionTicks(s)) {
    becomeFollower(s, s.term, null, "no quorum answers");
    return;
  }
  if (
    leader.transfer !== null &&
    s.activeTick - leader.transfer.startedActiveTick >= s.config.electionTimeoutMaxTicks + writesTicks(s)
  ) {
    note(s, "info", "transfer given up", { target: leader.transfer.target, term: s.term });
    leader.transfer = null;
    s.statusChanged = true;
  }
  if (diskIsStalled(s) && !checkDisk(s, leader)) return;
  forgetDeparted(s, leader);
  countStalls(s, leader);
  leader.heartbeatElapsed++;
  if (leader.heartbeatElapsed >= s.config.heartbeatTicks) startRound(s, leader);
}

/** Counts the ticks in which heartbeats are answered but entries are not stored. `../fitness.ts` uses them. */
function countStalls(s: State, leader: LeaderRole): void {
  const { commitIndex, handedIndex } = s.log;
  if (commitIndex < handedIndex) leader.stalledTicks++;
  for (const peer of leader.peers.values()) if (peer.matchIndex < handedIndex && isHeard(s, peer)) peer.stalledTicks++;
}

/**
 * Checks the disk. A leader with a stalled disk prevents the election of a working one, because its heartbeats need no
 * disk. It first tries to transfer leadership once, and then steps down. Returns false when it no longer leads.
 */
function checkDisk(s: State, leader: LeaderRole): boolean {
  if (!leader.offeredForStall) {
    leader.offeredForStall = true;
    note(s, "info", "own disk does not answer", { ticks: s.activeTick - s.persistingSince, term: s.term });
    const successor = bestSuccessor(s, leader);
    if (successor !== null) startTransfer(s, successor);
  }
  if (leader.transfer !== null) return true;
  if (s.membership.voters.length === 1) return true; // no other node could lead
  becomeFollower(s, s.term, null, "own disk does not answer");
  return false;
}
