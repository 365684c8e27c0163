/**
 * [pure] Decides whether the other MUXes serve the VIPs, so that this one may withdraw its routes. Slow Managers let
 * the leases of all MUXes end at the same moment, when each still has a status in which the others hold theirs.
 *
 *     A   lease ends: lapse 4 --"lapse 4"-->                                          withdraws
 *     B                                      --"leased, announcing, I know lapse 4"-->
 *
 * (V1) A peer relieves this MUX only with a status that it sent after it had learned of the current lapse. Its own
 * lease therefore ends later, and MUXes cannot relieve each other in a circle, however late messages are.
 * (V2) A peer that has this MUX no longer in its pool relieves it without a lease: hosts may refuse former members.
 */
import { isAhead, type PeerStatus, type Progress } from "./staleness.js";

/** `lapse` and `knownLapse` of a build that does not count lapses. It withdraws without asking. */
export const NO_LAPSE = 0;
/** `knownLapse` in a message to a former member. */
export const NOT_A_MEMBER = 255;

/** Returns the number of the next lapse, 1..254. */
export const nextLapse = (lapse: number): number => (lapse % (NOT_A_MEMBER - 1)) + 1;

/**
 * - `relieved`: a member announces, and knows that this MUX relies on it.
 * - `covered`: a member announces.
 * - `alone`: no member is known to announce.
 */
export type Cover = "relieved" | "covered" | "alone";

/** `statuses` are the current ones of the other members. `lapse` is the latest one of this MUX. */
export function coverOf(statuses: readonly PeerStatus[], lapse: number): Cover {
  const announcing = statuses.filter(({ isAnnouncing }) => isAnnouncing);
  if (announcing.some((status) => relieves(status, lapse))) return "relieved";
  return announcing.length > 0 ? "covered" : "alone";
}

/**
 * Cover of a process that has not joined yet, and has the view of `own`. It may serve beside peers that have no Manager
 * either, and know no more.
 */
export const coverOfSuccessor = (statuses: readonly PeerStatus[], own: Progress): Cover =>
  statuses.some((status) => status.isAnnouncing && (status.isLeased || isAhead(status, own))) ? "relieved" : "alone";

function relieves(status: PeerStatus, lapse: number): boolean {
  if (status.knownLapse === NOT_A_MEMBER) return true; // (V2)
  return status.isLeased && (status.knownLapse === lapse || status.lapse === NO_LAPSE); // (V1)
}
