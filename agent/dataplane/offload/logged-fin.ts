/**
 * When the agent finds an offloaded flow's FIN in the log, its record may already have the packets that followed.
 * They must not hide the pause before the FIN, nor count as payload: in an acknowledgement, a FIN is one more byte.
 */
import { TCP_ACK, TCP_ACKNOWLEDGEMENT, TCP_SEQUENCE } from "../../../lib/packet/tcp.js";
import type { NatState } from "../flows/nat-state.js";
import type { HostPacket } from "../host-packet.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";

/**
 * Brings the history's sequence numbers up to a side's first FIN. `recordedAck`: that side's newest acknowledgement
 * in the kernel's record, whose last packet is of `lastMs`. Returns the pause in ms before the FIN, or 0 if payload
 * may have preceded it since the record was last read.
 */
export function advanceToFin(
  { history }: NatState,
  { entry, batch, inner, isFromBackend }: HostPacket,
  recordedAck: number,
  finMs: number,
  lastMs: number,
): number {
  const side = isFromBackend ? BACKEND : REMOTE;
  const other = 1 - side;
  const beforeMs = Math.min(finMs, lastMs);
  const isKnown = history.hasSent(entry, side) && history.hasSent(entry, other); // not after a restart
  // The FIN's own numbers are exact, because an earlier FIN of the other side has been counted.
  let hasData = history.acknowledged(entry, side, batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE), beforeMs);
  const ack = batch.view.getInt32(inner.transportOffset + TCP_ACKNOWLEDGEMENT);
  if ((inner.tcpFlags & TCP_ACK) !== 0 && ((ack - history.sentUpTo(entry, other)) | 0) > 0)
    hasData = history.acknowledged(entry, other, ack, beforeMs) || hasData;
  // If the record is ahead by just one, that may be the other side's FIN, which follows in the log.
  if (((recordedAck - history.sentUpTo(entry, other)) | 0) > 1) history.acknowledged(entry, other, recordedAck, lastMs);
  return isKnown && !hasData ? history.pauseMs(entry, finMs) : 0;
}
