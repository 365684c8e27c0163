/**
 * Derives what each side of an offloaded flow has sent from the acknowledgements in the kernel's record. When the agent
 * finds a FIN in the log, the record may already have the packets that followed. They must not hide the pause before
 * the FIN, nor count as payload: in an acknowledgement, a FIN is one more byte.
 */
import { TCP_ACK, TCP_ACKNOWLEDGEMENT, TCP_SEQUENCE } from "../../../lib/packet/tcp.js";
import type { NatState } from "../flows/nat-state.js";
import { FIN_INSIDE, FIN_OUTSIDE, hasFin, isFinStray } from "../flows/tcp-track.js";
import type { HostPacket } from "../host-packet.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";

/** Error in ms of the time of a record's last packet. The kernel's clock is coarse, and reading the log takes time. */
const INACCURACY_MS = 50;

/** Brings the history's sequence numbers up to the entry's acknowledgements. A FIN fixes that of its side. */
export function advanceToAcks(nat: NatState, entry: number, lastMs: number): void {
  const flags = nat.tcpFlags[entry]!; // the entry is in use, also below
  const ack = nat.ackInside[entry]!;
  if ((flags & FIN_OUTSIDE) === 0 || isFinStray(nat, entry)) nat.history.acknowledged(entry, REMOTE, ack, lastMs);
  // While a real FIN looked stray, the line above has moved `sentUpTo` back.
  else if (ack === nat.finOutside[entry]) nat.history.setSentUpTo(entry, REMOTE, ack);
  if ((flags & FIN_INSIDE) === 0) nat.history.acknowledged(entry, BACKEND, nat.ackOutside[entry]!, lastMs);
}

/**
 * Brings the history's sequence numbers up to a side's first FIN. `recordedAck`: that side's newest acknowledgement
 * in the kernel's record, whose last packet is of `lastMs`. Returns the pause in ms before the FIN, or 0 if the
 * record's new packets may have come before the FIN, or if an earlier FIN has begun the close.
 */
export function advanceToFin(
  nat: NatState,
  { entry, batch, inner, isFromBackend }: HostPacket,
  recordedAck: number,
  finMs: number,
  lastMs: number,
): number {
  const { history } = nat;
  const side = isFromBackend ? BACKEND : REMOTE;
  const other = 1 - side;
  const beforeMs = Math.min(finMs, lastMs);
  const isKnown = history.hasSent(entry, side) && history.hasSent(entry, other); // not after a restart
  // The FIN's own numbers are exact, because an earlier FIN of the other side has been counted.
  let hasData = history.acknowledged(entry, side, batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE), beforeMs);
  const ack = batch.view.getInt32(inner.transportOffset + TCP_ACKNOWLEDGEMENT);
  if ((inner.tcpFlags & TCP_ACK) !== 0 && ((ack - history.sentUpTo(entry, other)) | 0) > 0)
    hasData = history.acknowledged(entry, other, ack, beforeMs) || hasData;
  const ahead = (recordedAck - history.sentUpTo(entry, other)) | 0;
  if (ahead > 1) history.acknowledged(entry, other, recordedAck, lastMs);
  else if (ahead === 1) history.setSentUpTo(entry, other, recordedAck); // may be a FIN that follows in the log
  if (hasFin(nat, entry)) return 0;
  return isKnown && !hasData && lastMs > finMs - INACCURACY_MS ? history.pauseMs(entry, finMs) : 0;
}
