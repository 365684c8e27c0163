/**
 * State of a TCP connection, derived from the segments that pass. It decides how long the NAT entry lives, and when its
 * SNAT port may be used again.
 *
 *     half-open --both sides seen, no SYN--> established --FIN--> closing --both FINs acknowledged--> hold --> gone
 *          \________________________ RST ________\_________________/------------------------------> hold-reset
 *
 * A half-closed connection lives until the idle time of its rule is over (`flow-life.ts`). A FIN of the remote may be
 * forged. It counts for the end of the connection only when the backend acknowledges exactly this FIN.
 *
 * The side that closes first keeps TIME-WAIT (RFC 9293 §3.6.1). If this is the backend, it does not use its port soon,
 * and the remote accepts a new connection at once: hold for 5 s. If it is the remote, it refuses a new connection
 * during its TIME-WAIT: hold for 65 s, also if both close at the same time.
 *
 * Anyone can send a RST with a forged address, but the backend accepts only one with the sequence number that it
 * expects (RFC 5961 §3.2). So a RST of the remote ends the connection here only with such a number. With one that is
 * elsewhere in the receive window, the entry stays for four minutes (RFC 7857 §2.2), and then the backend is asked with
 * a keepalive. With any other number the RST is forwarded and changes nothing. If the receiver of a RST continues to
 * send, the connection is established again, unless this host has aborted it (`late-keepalives.ts`).
 */
import { LOST_END_OF_BACKEND, LOST_END_OF_REMOTE } from "../../../lib/dataplane/offloaded-flow.js";
import {
  readTimestamp,
  readWindowScale,
  TCP_ACK,
  TCP_ACKNOWLEDGEMENT,
  TCP_FIN,
  TCP_RST,
  TCP_SEQUENCE,
  TCP_SYN,
  TCP_WINDOW,
} from "../../../lib/packet/tcp.js";
import { hasDataOrFin } from "../../../lib/packet/parse.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import type { HostPacket } from "../host-packet.js";
import { CLOSING, HALF_OPEN, HOLD_OWN, HOLD_REMOTE, HOLD_RESET, KEEPALIVE } from "./nat-queues.js";
import { INBOUND, type NatState } from "./nat-state.js";
import type { SegmentSummary } from "../offload/segment-summary.js";

// Bits of NatState.tcpFlags.
const SEEN_INSIDE = 0x01;
export const SEEN_OUTSIDE = 0x02;
export const FIN_INSIDE = 0x04;
export const FIN_OUTSIDE = 0x08;
const FIN_INSIDE_ACKED = 0x10;
const FIN_OUTSIDE_ACKED = 0x20;
/** The remote closed first, or both at the same time. Valid only with a FIN bit. */
const REMOTE_CLOSED_FIRST = 0x40;
/** The last RST came from the remote. Valid only in HOLD_RESET. */
const RESET_BY_REMOTE = 0x80;

// Bits of NatState.acks.
const ACK_INSIDE = 1;
const ACK_OUTSIDE = 2;
/** The backend does not have this connection. Another host may have it. */
const FOREIGN = 4;
/** This host has ended the connection. Valid only in HOLD_RESET. */
const ABORTED = 8;

/** The last acknowledgement of both sides is known. */
export const knowsSequences = (nat: NatState, entry: number): boolean =>
  (nat.acks[entry]! & ~ABORTED) === (ACK_INSIDE | ACK_OUTSIDE);

export const hasAckOfRemote = (nat: NatState, entry: number): boolean => (nat.acks[entry]! & ACK_OUTSIDE) !== 0;

export const isForeign = (nat: NatState, entry: number): boolean => (nat.acks[entry]! & FOREIGN) !== 0;

/** Sets whether another host may have the connection. A backend's ACK without RST clears the mark. */
export function markForeign(nat: NatState, entry: number, isIt: boolean): void {
  nat.acks[entry] = isIt ? nat.acks[entry]! | FOREIGN : nat.acks[entry]! & ~FOREIGN;
}

/** True for an established entry, or one whose RST or FIN may be forged. A keepalive can test the connection. */
export const mayStillLive = (nat: NatState, entry: number): boolean => {
  const state = nat.state(entry);
  const isClosedByOneSide = (nat.tcpFlags[entry]! & (FIN_INSIDE | FIN_OUTSIDE_ACKED)) !== 0;
  return state === nat.idleQueue[entry] || (state === CLOSING && !isClosedByOneSide);
};

/** True if the backend has sent a segment, the connection has had a FIN, and one side may still send data. */
export const isHalfClosed = (nat: NatState, entry: number): boolean => {
  const bothClosed = FIN_INSIDE | FIN_OUTSIDE_ACKED;
  return hasSeenBackend(nat, entry) && hasFin(nat, entry) && (nat.tcpFlags[entry]! & bothClosed) !== bothClosed;
};

/** The entry is in HOLD_RESET, and the remote sent the RST. */
export const wasResetByRemote = (nat: NatState, entry: number): boolean =>
  (nat.tcpFlags[entry]! & RESET_BY_REMOTE) !== 0;

/** The connection is this host's, and was neither closed nor reset. */
export const awaitsEnd = (nat: NatState, entry: number): boolean =>
  !nat.isClosed(entry) && !isForeign(nat, entry) && !wasResetByRemote(nat, entry);

export const isAborted = (nat: NatState, entry: number): boolean =>
  nat.queues.queueOf[entry] === HOLD_RESET && (nat.acks[entry]! & ABORTED) !== 0;

/** This host has returned the SYN to its MUX, so the connection is another member's. */
export const isReturned = (nat: NatState, entry: number): boolean => isAborted(nat, entry) && isForeign(nat, entry);

/** True if the handshake is complete and the connection is not over. The ACK must match the backend's SYN-ACK. */
export const isEstablished = (nat: NatState, entry: number): boolean =>
  nat.state(entry) !== HALF_OPEN &&
  !nat.isClosed(entry) &&
  hasSeenBackend(nat, entry) &&
  !nat.history.awaitsOtherAck(entry, nat.ackOutside[entry]!);

/** The connection is established, and the backend has not closed it. */
export const isServed = (nat: NatState, entry: number): boolean =>
  (nat.tcpFlags[entry]! & FIN_INSIDE) === 0 && isEstablished(nat, entry) && !isRemnant(nat, entry);

/** Marks the connection as aborted by this host. The entry stays for as long as after any other reset. */
export function abortTcp(nat: NatState, entry: number, nowMs: number): void {
  nat.acks[entry]! |= ABORTED;
  nat.queues.move(entry, HOLD_RESET, nowMs);
}

/** Learns both sequence numbers from one segment with ACK. They are exact if no other segment is in flight. */
export function learnSequences(nat: NatState, { batch, inner, entry, isFromBackend }: HostPacket): void {
  const sequence = batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE);
  learnNumbers(nat, entry, isFromBackend, sequence, batch.view.getInt32(inner.transportOffset + TCP_ACKNOWLEDGEMENT));
}

export function learnNumbers(
  nat: NatState,
  entry: number,
  isFromBackend: boolean,
  sequence: number,
  ack: number,
): void {
  const [ofSender, ofReceiver] = isFromBackend ? [nat.ackInside, nat.ackOutside] : [nat.ackOutside, nat.ackInside];
  ofSender[entry] = ack;
  ofReceiver[entry] = sequence;
  nat.acks[entry]! |= ACK_INSIDE | ACK_OUTSIDE;
}

/** The backend has sent a segment that is no RST. */
export const hasSeenBackend = (nat: NatState, entry: number): boolean => (nat.tcpFlags[entry]! & SEEN_INSIDE) !== 0;

/**
 * True if the entry has begun in mid-stream, and nothing shows that its connection is open: the backend has not
 * answered, or there was a FIN and no data of the backend. Such segments are often the last ones, or late copies.
 */
export function isRemnant(nat: NatState, entry: number): boolean {
  if (!hasAckOfRemote(nat, entry) || nat.history.hasSynAck(entry) || nat.direction[entry] !== INBOUND) return false;
  return !hasSeenBackend(nat, entry) || (hasFin(nat, entry) && !nat.history.hasSentData(entry, BACKEND));
}

/** At least one side has sent its FIN. */
export const hasFin = (nat: NatState, entry: number): boolean =>
  (nat.tcpFlags[entry]! & (FIN_INSIDE | FIN_OUTSIDE)) !== 0;

/**
 * The segment has a FIN and no SYN or RST, and its side has sent no FIN before. An earlier FIN of the remote does not
 * count if it has another sequence number, is unacknowledged and looks stray.
 */
export function isFirstFin(nat: NatState, packet: HostPacket): boolean {
  const { entry, inner, isFromBackend } = packet;
  if ((inner.tcpFlags & (TCP_SYN | TCP_RST | TCP_FIN)) !== TCP_FIN) return false;
  const flags = nat.tcpFlags[entry]!; // the entry is in use
  if ((flags & (isFromBackend ? FIN_INSIDE : FIN_OUTSIDE)) === 0) return true;
  return (
    !isFromBackend &&
    (flags & FIN_OUTSIDE_ACKED) === 0 &&
    isFinStray(nat, entry) &&
    endOfFin(packet) !== nat.finOutside[entry]
  );
}

/** The remote's last FIN is outside the backend's last known window, so it may be forged. Needs `FIN_OUTSIDE`. */
export const isFinStray = (nat: NatState, entry: number): boolean =>
  (nat.finOutside[entry]! - nat.ackInside[entry]!) >>> 0 > receiveWindow(nat, entry);

/** Sequence number after the FIN of this segment. */
function endOfFin({ batch, inner }: HostPacket): number {
  const payloadBytes = inner.offset + inner.totalBytes - inner.payloadOffset;
  return (batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE) + payloadBytes + 1) | 0;
}

/** Bytes that the backend has last offered to receive, and at least 1. */
const receiveWindow = (nat: NatState, entry: number): number =>
  Math.max(1, nat.window[entry]! << nat.windowScale[entry]!);

/** Sequence number after the remote's last byte, or after its FIN. */
export const endOfRemote = (nat: NatState, entry: number): number =>
  (nat.tcpFlags[entry]! & FIN_OUTSIDE) !== 0 ? nat.finOutside[entry]! : nat.history.sentUpTo(entry, REMOTE);

/** Sets the state of a connection that a former process has tracked. `end`: its `endOfRemote`. */
export function restoreTcp(nat: NatState, entry: number, flags: number, acks: number, end: number): void {
  nat.tcpFlags[entry] = flags;
  nat.acks[entry] = acks;
  nat.finOutside[entry] = end;
  nat.history.setSentUpTo(entry, REMOTE, end);
}

/** Sets the state of an open connection of which only the next sequence numbers of both ends are known. */
export function restoreEstablished(nat: NatState, entry: number, ofRemote: number, ofBackend: number): void {
  restoreTcp(nat, entry, SEEN_INSIDE | SEEN_OUTSIDE, 0, ofRemote);
  learnNumbers(nat, entry, false, ofRemote, ofBackend);
}

/** Makes a restored entry wait for the ACK of its backend's SYN-ACK, which ends at `ofBackend`. */
export function restoreHandshake(nat: NatState, entry: number, ofBackend: number, nowMs: number): void {
  nat.history.sentSynAck(entry, ofBackend - 1);
  nat.history.countFromKernel(entry, BACKEND, 1, 0, nowMs, false);
  nat.queues.move(entry, HALF_OPEN, nowMs);
}

/** Both sides have sent their FINs, so only acknowledgements follow. */
export const hasBothFins = (nat: NatState, entry: number): boolean =>
  (nat.tcpFlags[entry]! & (FIN_INSIDE | FIN_OUTSIDE)) === (FIN_INSIDE | FIN_OUTSIDE);

/**
 * True if the backend retransmits a SYN-ACK that the remote has acknowledged, because the ACK was lost or ignored. The
 * SYN-ACK of a new connection has other sequence numbers.
 */
export function repeatsSynAck(nat: NatState, { batch, inner, entry }: HostPacket): boolean {
  const sequence = batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE);
  const ack = batch.view.getInt32(inner.transportOffset + TCP_ACKNOWLEDGEMENT);
  return knowsSequences(nat, entry) && nat.ackOutside[entry] === ((sequence + 1) | 0) && nat.ackInside[entry] === ack;
}

/** The acknowledgement number `ack` covers `end`, modulo 2^32. */
const covers = (ack: number, end: number): boolean => ((ack - end) | 0) >= 0;

const BOTH_FINS_ACKED = FIN_INSIDE_ACKED | FIN_OUTSIDE_ACKED;

/** Queue of a connection whose FINs are both acknowledged. */
const holdOf = (flags: number): number => ((flags & REMOTE_CLOSED_FIRST) !== 0 ? HOLD_REMOTE : HOLD_OWN);

/**
 * Updates an entry from the newest acknowledgements that the kernel has forwarded. They may include the connection's
 * final ACK, which can pass while the FINs still wait in the kernel's log.
 */
export function trackOffloadedAcks(nat: NatState, entry: number, inside: number, outside: number, nowMs: number): void {
  let flags = nat.tcpFlags[entry]!; // the entry is in use, also below
  if ((flags & (FIN_INSIDE | FIN_OUTSIDE)) === 0 || !knowsSequences(nat, entry)) return;
  if ((flags & FIN_OUTSIDE) !== 0 && (inside | 0) === nat.finOutside[entry]) flags |= FIN_OUTSIDE_ACKED;
  if ((flags & FIN_INSIDE) !== 0 && covers(outside, nat.finInside[entry]!)) flags |= FIN_INSIDE_ACKED;
  nat.tcpFlags[entry] = flags;
  const isClosed = (flags & BOTH_FINS_ACKED) === BOTH_FINS_ACKED;
  if (isClosed && nat.state(entry) === CLOSING) nat.queues.move(entry, holdOf(flags), nowMs);
}

/** Closes the connection if both sides have closed. `lost`: `LOST_ENDS` bits of unlogged closes. True: it did. */
export function trackLostEnds(nat: NatState, entry: number, lost: number, nowMs: number): boolean {
  let flags = nat.tcpFlags[entry]!; // the entry is in use
  if ((lost & LOST_END_OF_REMOTE) !== 0) flags |= FIN_OUTSIDE;
  if ((lost & LOST_END_OF_BACKEND) !== 0) flags |= FIN_INSIDE;
  if ((flags & (FIN_INSIDE | FIN_OUTSIDE)) !== (FIN_INSIDE | FIN_OUTSIDE)) return false;
  if (!hasFin(nat, entry)) nat.history.closed(entry, nowMs);
  if ((nat.tcpFlags[entry]! & FIN_INSIDE) === 0) nat.finInside[entry] = nat.ackOutside[entry]! + 1;
  nat.tcpFlags[entry] = flags | BOTH_FINS_ACKED | REMOTE_CLOSED_FIRST; // the remote may be in TIME-WAIT
  nat.queues.move(entry, HOLD_REMOTE, nowMs);
  return true;
}

/** True if the backend answers a SYN with an ACK of an older connection, as in TIME-WAIT (RFC 9293 §3.5.1). */
const isOldAckOfSyn = (nat: NatState, { entry, inner, isFromBackend }: HostPacket): boolean =>
  isFromBackend &&
  (nat.tcpFlags[entry]! & (SEEN_INSIDE | SEEN_OUTSIDE)) === SEEN_OUTSIDE &&
  !hasAckOfRemote(nat, entry) &&
  (inner.tcpFlags & TCP_SYN) === 0 &&
  !hasDataOrFin(inner);

/** Updates the packet's NAT entry from its TCP segment. */
export function trackTcp(nat: NatState, packet: HostPacket, nowMs: number): void {
  const { entry, inner, isFromBackend } = packet;
  const { view } = packet.batch;
  const segment = inner.tcpFlags;
  let flags = nat.tcpFlags[entry]!; // the entry is in use, also below
  if ((segment & TCP_RST) !== 0) {
    trackReset(nat, packet, nowMs);
    return;
  }
  if (isOldAckOfSyn(nat, packet)) {
    // The entry stays half-open. The ACK counts as a SYN-ACK, so that second chance withholds a later reset (C7).
    nat.history.sentSynAck(entry, view.getInt32(inner.transportOffset + TCP_SEQUENCE));
    return;
  }
  if (flags === 0 && (segment & TCP_SYN) === 0) nat.history.opened(entry, nowMs, false); // seen only in mid-stream
  if (isFromBackend) {
    nat.window[entry] = view.getUint16(inner.transportOffset + TCP_WINDOW);
    if ((segment & TCP_SYN) !== 0)
      nat.windowScale[entry] = readWindowScale(view, inner.transportOffset, inner.payloadOffset);
  }
  flags |= isFromBackend ? SEEN_INSIDE : SEEN_OUTSIDE;
  const isFin = (segment & TCP_FIN) !== 0;
  if (isFin && (flags & (FIN_INSIDE | FIN_OUTSIDE)) === 0) nat.history.closed(entry, nowMs);
  nat.tcpFlags[entry] = flags;
  const hasAck = (segment & TCP_ACK) !== 0;
  const ack = view.getInt32(inner.transportOffset + TCP_ACKNOWLEDGEMENT);
  if (isFin) {
    const timestamp = isFromBackend ? readTimestamp(view, inner.transportOffset, inner.payloadOffset) : -1;
    if (timestamp >= 0) nat.timestamp[entry] = timestamp;
    const otherFin = (isFromBackend ? nat.finOutside : nat.finInside)[entry]!;
    trackFin(nat, entry, isFromBackend, endOfFin(packet), hasAck && covers(ack, otherFin));
  }
  if (hasAck) trackAck(nat, entry, isFromBackend, ack);
  moveOn(nat, entry, isFromBackend, segment, hasDataOrFin(inner), nowMs);
}

/** Updates an entry and its history from the segments that have followed its last packet. */
export function trackSummary(nat: NatState, entry: number, summary: SegmentSummary, nowMs: number): void {
  const { closer } = summary;
  const wasClosing = hasFin(nat, entry);
  for (let side = REMOTE; side <= BACKEND; side++)
    if (summary.packets(side) > 0) nat.tcpFlags[entry]! |= side === BACKEND ? SEEN_INSIDE : SEEN_OUTSIDE;
  // The summary completes the handshake, because its first segment after the SYNs is never a FIN.
  if (nat.state(entry) === HALF_OPEN && !wasClosing && hasSeenBoth(nat.tcpFlags[entry]!)) {
    nat.history.opened(entry, summary.firstMs, true);
    nat.queues.move(entry, nat.idleQueue[entry]!, nowMs);
  }
  if (summary.packets(BACKEND) > 0) nat.window[entry] = summary.window;
  if (summary.timestamp !== 0) nat.timestamp[entry] = summary.timestamp;
  if (summary.hasFin(closer)) trackFin(nat, entry, closer === BACKEND, summary.next(closer), true);
  if (summary.hasFin(1 - closer)) trackFin(nat, entry, closer === REMOTE, summary.next(1 - closer), true);
  for (let side = REMOTE; side <= BACKEND; side++) {
    if (summary.packets(side) === 0) continue;
    trackAck(nat, entry, side === BACKEND, summary.acknowledged(side));
    moveOn(nat, entry, side === BACKEND, summary.hasFin(side) ? TCP_FIN : 0, summary.hasData(side), nowMs);
  }
  nat.history.countSummary(entry, summary, !wasClosing && summary.hasFin(closer));
}

const hasSeenBoth = (flags: number): boolean => (flags & SEEN_INSIDE) !== 0 && (flags & SEEN_OUTSIDE) !== 0;

function trackAck(nat: NatState, entry: number, isFromBackend: boolean, ack: number): void {
  const flags = nat.tcpFlags[entry]!; // the entry is in use, also below
  if (isFromBackend) {
    nat.ackInside[entry] = ack;
    nat.acks[entry] = (nat.acks[entry]! & ~FOREIGN) | ACK_INSIDE;
    if ((flags & FIN_OUTSIDE) !== 0 && ack === nat.finOutside[entry]) nat.tcpFlags[entry] = flags | FIN_OUTSIDE_ACKED;
  } else {
    nat.ackOutside[entry] = ack;
    nat.acks[entry]! |= ACK_OUTSIDE;
    if ((flags & FIN_INSIDE) !== 0 && covers(ack, nat.finInside[entry]!))
      nat.tcpFlags[entry] = flags | FIN_INSIDE_ACKED;
  }
}

/** Moves an entry to the queue of its state, after a segment with these TCP flags has been noted. */
function moveOn(
  nat: NatState,
  entry: number,
  isFromBackend: boolean,
  segment: number,
  hasData: boolean,
  nowMs: number,
): void {
  const { queues } = nat;
  const queue = nat.state(entry);
  const flags = nat.tcpFlags[entry]!; // the entry is in use, also below
  if ((flags & BOTH_FINS_ACKED) === BOTH_FINS_ACKED) {
    const hold = holdOf(flags);
    // A retransmitted FIN means that the last ACK was lost. TIME-WAIT then starts again, and so does the hold time.
    if (queue !== hold || (segment & TCP_FIN) !== 0) queues.move(entry, hold, nowMs);
    return;
  }
  // Entries of a flood of FINs stay half-open, where their number is limited.
  if ((flags & (FIN_INSIDE | FIN_OUTSIDE)) !== 0 && (queue !== HALF_OPEN || (flags & SEEN_INSIDE) !== 0)) {
    const mayAnswerKeepalive = isFromBackend && nat.lingers(entry) && !hasData;
    if (!mayAnswerKeepalive) nat.keepClosing(entry, nowMs);
    return;
  }
  if (queue === CLOSING) {
    if ((segment & TCP_SYN) === 0) queues.move(entry, nat.idleQueue[entry]!, nowMs); // the RST was not valid
    return;
  }
  if (queue === HOLD_RESET) {
    const resetByRemote = (flags & RESET_BY_REMOTE) !== 0;
    if (resetByRemote === isFromBackend && (segment & TCP_SYN) === 0) queues.move(entry, nat.idleQueue[entry]!, nowMs);
    return;
  }
  if (queue === HALF_OPEN && hasSeenBoth(flags) && (segment & TCP_SYN) === 0) {
    nat.history.opened(entry, nowMs, true);
    queues.move(entry, nat.idleQueue[entry]!, nowMs);
  } else if (queue === KEEPALIVE) queues.move(entry, nat.idleQueue[entry]!, nowMs);
  else queues.touch(entry, nowMs);
}

/** Updates the state after a RST, see the top of this file. */
function trackReset(nat: NatState, { batch, inner, entry, isFromBackend }: HostPacket, nowMs: number): void {
  const { queues } = nat;
  const queue = queues.queueOf[entry]!; // the entry is in use, also below
  const flags = nat.tcpFlags[entry]!;
  if (queue === HOLD_OWN || queue === HOLD_REMOTE) return;
  let next = HOLD_RESET;
  if (!isFromBackend && (nat.acks[entry]! & ACK_INSIDE) !== 0) {
    const sequence = batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE);
    const distance = (sequence - nat.ackInside[entry]!) | 0;
    if (distance < 0 || distance >= receiveWindow(nat, entry)) return;
    if (distance !== 0 && sequence !== endOfRemote(nat, entry)) next = CLOSING;
  }
  nat.tcpFlags[entry] = isFromBackend ? flags & ~RESET_BY_REMOTE : flags | RESET_BY_REMOTE;
  if (queue !== HOLD_RESET) nat.history.closed(entry, nowMs);
  queues.move(entry, next, nowMs);
}

/**
 * Records a FIN, and which side closed first. `end`: the acknowledgement number that will cover it. `acknowledgesFin`:
 * the segment acknowledges the other side's FIN. If there was such a FIN and it does not, the close is simultaneous.
 */
function trackFin(nat: NatState, entry: number, isFromBackend: boolean, end: number, acknowledgesFin: boolean): void {
  const flags = nat.tcpFlags[entry]!; // the entry is in use
  if (isFromBackend) nat.finInside[entry] = end;
  else if ((flags & FIN_OUTSIDE_ACKED) === 0) nat.finOutside[entry] = end;
  const own = isFromBackend ? FIN_INSIDE : FIN_OUTSIDE;
  if ((flags & own) !== 0) return;
  const isRemoteFirst = hasFin(nat, entry) ? !acknowledgesFin : !isFromBackend;
  nat.tcpFlags[entry] = flags | own | (isRemoteFirst ? REMOTE_CLOSED_FIRST : 0);
}

/** Clears the entry's TCP state for a new connection with the same ports. */
export function restartTcp(nat: NatState, entry: number, nowMs: number): void {
  nat.tcpFlags[entry] = 0;
  nat.acks[entry] = 0;
  nat.timestamp[entry] = 0;
  nat.history.begin(entry, nowMs);
  nat.queues.move(entry, HALF_OPEN, nowMs);
}

/**
 * The backend's SYN may reuse the port of its own closed connection at once: after a reset; if the backend closed
 * first, so that its own TIME-WAIT has allowed it; or if its timestamp shows the remote that the segment is newer (RFC
 * 6191).
 */
export function mayReuse(nat: NatState, { batch, inner }: HostPacket, entry: number): boolean {
  if (nat.queues.queueOf[entry] !== HOLD_REMOTE) return true;
  const timestamp = readTimestamp(batch.view, inner.transportOffset, inner.payloadOffset);
  const before = nat.timestamp[entry]!;
  return timestamp >= 0 && before !== 0 && ((timestamp - before) | 0) > 0;
}
