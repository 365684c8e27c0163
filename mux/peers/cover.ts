/**
 * [pure] Decides whether the other MUXes serve the VIPs, so that this one may withdraw its routes. If the Managers are
 * slow, all leases expire at once, while each MUX still believes that its peers hold theirs. Each MUX therefore numbers
 * its *lapses* (expiries of its lease), and a peer *relieves* it by echoing the number:
 *
 *     A   lease ends: lapse 4 --"lapse 4"-->                                          withdraws
 *     B                                      --"leased, announcing, I know lapse 4"-->
 *
 * (V1) A peer relieves this MUX only with a status that it sent after it had learned of the current lapse. Its own
 * lease therefore ends later, and MUXes cannot relieve each other in a circle, however late messages are.
 * (V2) A peer that no longer has this MUX in its pool relieves it even without a lease: hosts may refuse ex-members.
 */
import { isAhead, type PeerStatus, type Progress } from "./staleness.js";

/** `lapse` and `knownLapse` sent by an older build that does not count lapses, and withdraws without being relieved. */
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

/** `statuses` are the unexpired statuses of the other members. `lapse` is the number of this MUX's latest lapse. */
export function coverOf(statuses: readonly PeerStatus[], lapse: number): Cover {
  const announcing = statuses.filter(({ isAnnouncing }) => isAnnouncing);
  if (announcing.some((status) => relieves(status, lapse))) return "relieved";
  return announcing.length > 0 ? "covered" : "alone";
}

/**
 * Returns the cover of a process that has not joined yet, and whose view is at `own`. It may announce unless an
 * announcing peer holds a lease or has a newer view.
 */
export const coverOfSuccessor = (statuses: readonly PeerStatus[], own: Progress): Cover =>
  statuses.some((status) => status.isAnnouncing && (status.isLeased || isAhead(status, own))) ? "relieved" : "alone";

function relieves(status: PeerStatus, lapse: number): boolean {
  if (status.knownLapse === NOT_A_MEMBER) return true; // (V2)
  return status.isLeased && (status.knownLapse === lapse || status.lapse === NO_LAPSE); // (V1)
}
