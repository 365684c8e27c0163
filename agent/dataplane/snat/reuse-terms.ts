/**
 * Terms on which a new flow may take the SNAT port of a flow to the same destination that is over, before its hold time
 * has passed. Both flows belong to the same backend. The pipeline applies them in `port-reuse.ts`, and the kernel in
 * `host-snat.h` and by the offers of `kernel-snat.ts`.
 *
 *     TCP, same port of the backend   keeps its VIP port if the remote can tell the connections apart (`mayReuse`)
 *     TCP, another port               the SYN's sequence number is above the old connection's, and its timestamp is
 *                                     not below. A remote in TIME-WAIT accepts such a SYN, whether it compares
 *                                     sequence numbers (RFC 1122 §4.2.2.13) or timestamps (RFC 6191)
 *     DNS, ping                       every request has its answer. The backend discards a late copy of an answer by
 *                                     its id or sequence number
 *
 * Backends randomize the sequence number and timestamp of a SYN for each of their ports, so at least one SYN in four
 * can reuse the port of a given closed connection.
 */
import type { Offer } from "../../../lib/dataplane/kernel-ports.js";
import { HELD_FRAGMENT_MS } from "../../../lib/dataplane/layouts.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { HOLD_REMOTE, HOLD_RESET, UDP_ANSWERED } from "../flows/nat-queues.js";
import type { NatState } from "../flows/nat-state.js";
import { FIN_INSIDE, isAborted, knowsSequences, wasResetByRemote } from "../flows/tcp-track.js";

/**
 * Time in ms after a backend's reset in which only the same backend port may reuse the VIP port. Data of the remote may
 * be in flight. A connecting backend also answers a stray segment with a reset, and then continues its handshake.
 */
const OWN_RESET_MS = 1_000;

/** True for a closed connection, and for a DNS query or ping with all its answers. */
export function isOver(nat: NatState, entry: number): boolean {
  const protocol = nat.protocol(entry);
  if (protocol === PROTOCOL_TCP) return nat.isClosed(entry);
  if (protocol === PROTOCOL_UDP) return nat.state(entry) === UDP_ANSWERED;
  return nat.history.hasAllAnswers(entry);
}

/** Says which flows, from any backend port, may reuse the entry's port now. "newer": SYNs with higher numbers. */
export function followersOf(nat: NatState, entry: number, nowMs: number): "none" | "newer" | "all" {
  if (!isOver(nat, entry) || isAborted(nat, entry)) return "none";
  // The first fragment of an answer ends the flow, but the remaining fragments still need its entry.
  if (nat.protocol(entry) !== PROTOCOL_TCP)
    return nat.history.isFragmented(entry) && nat.queues.idleMs(entry, nowMs) < HELD_FRAGMENT_MS ? "none" : "all";
  if (isOwnReset(nat, entry) && nat.queues.idleMs(entry, nowMs) < OWN_RESET_MS) return "none";
  return hasOwnFin(nat, entry) || knowsSequences(nat, entry) ? "newer" : "all"; // else reset during the handshake
}

type Terms = Pick<Offer, "followers" | "waitMs" | "sequence" | "timestamp" | "isForSamePort">;

/** Returns the terms on which the kernel may reuse the port of an ended flow. */
export function offerOf(nat: NatState, entry: number, nowMs: number): Terms {
  const waitMs = followersOf(nat, entry, nowMs) === "none" ? Math.max(OWN_RESET_MS, HELD_FRAGMENT_MS) : 0;
  const isTcp = nat.protocol(entry) === PROTOCOL_TCP;
  return {
    followers: followersOf(nat, entry, nowMs + waitMs),
    waitMs,
    sequence: endOfBackend(nat, entry),
    timestamp: nat.timestamp[entry]!,
    isForSamePort: isTcp && nat.state(entry) !== HOLD_REMOTE && !isOwnAttemptReset(nat, entry),
  };
}

/** Sequence number after everything that the backend has sent in a closed connection. */
export const endOfBackend = (nat: NatState, entry: number): number =>
  hasOwnFin(nat, entry) ? nat.finInside[entry]! : nat.ackOutside[entry]!;

/**
 * True if the backend has reset its own connection attempt, as after an old ACK from a remote in TIME-WAIT on this
 * port. The next SYN from the same backend port must therefore get another VIP port.
 */
export const isOwnAttemptReset = (nat: NatState, entry: number): boolean =>
  isOwnReset(nat, entry) && !knowsSequences(nat, entry);

const isOwnReset = (nat: NatState, entry: number): boolean =>
  nat.state(entry) === HOLD_RESET && !wasResetByRemote(nat, entry);

const hasOwnFin = (nat: NatState, entry: number): boolean => (nat.tcpFlags[entry]! & FIN_INSIDE) !== 0;
