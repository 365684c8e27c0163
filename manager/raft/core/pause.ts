/**
 * Pauses of an idle leader. A leader that has had nothing to do for some time announces a pause with each heartbeat
 * round. Followers add it to their election timeout, and the leader delays its next round by it. Any work ends the
 * pauses. A pause delays the replacement of a hung leader by at most its length, and that of a killed one not at all.
 *
 * (Z1) The leader pauses only after every peer has answered the round that announced the pause. A lost heartbeat is
 * therefore repeated in time, and a cluster with a silent member does not pause.
 * (Z2) No message shortens a pause that was announced to a follower, because messages may overtake each other.
 * (Z3) A pause only lengthens timeouts and the refusal of votes, so leases stay valid.
 */
import type { Progress } from "./progress.js";
import type { LeaderRole, State } from "./state.js";

/** Returns the pause in ticks that the next round announces; 0: none. */
export function nextPauseTicks(s: State, leader: LeaderRole): number {
  const { pauses, log } = s;
  if (pauses === null || s.activeTick - leader.busyTick < pauses.afterTicks) return 0;
  if (leader.transfer !== null || s.persisting !== null || log.commitIndex < log.lastIndex) return 0;
  const isInStep = (peer: Progress): boolean => peer.ackedRound === leader.round && peer.matchIndex === log.lastIndex;
  return [...leader.peers.values()].every(isInStep) ? pauses.ticks : 0;
}

/** (Z1) Begins the announced pause once all peers have answered the newest round. */
export function beginPause(s: State, leader: LeaderRole): void {
  if (s.pauseTicks === 0 || leader.pausedRound === leader.round) return;
  for (const peer of leader.peers.values()) if (peer.ackedRound < leader.round) return;
  leader.pausedRound = leader.round;
  leader.heartbeatElapsed -= s.pauseTicks;
  leader.quorumActiveTick = s.activeTick - leader.heartbeatElapsed;
  leader.pausedUntilTick = s.tick - leader.heartbeatElapsed;
}

/** Ends a leader's idle pause, so that its next heartbeat round comes within the usual interval. */
export function noteWork(s: State): void {
  if (s.role.kind !== "leader") return;
  s.role.busyTick = s.activeTick;
  s.role.heartbeatElapsed = Math.max(0, s.role.heartbeatElapsed);
  s.pauseTicks = 0;
}

/** Number of ticks that are left of the present pause. */
export const ticksLeftOfPause = (s: State): number =>
  Math.max(0, -(s.role.kind === "leader" ? s.role.heartbeatElapsed : s.electionElapsed));
