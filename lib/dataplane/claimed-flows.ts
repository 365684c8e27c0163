/**
 * Claimed flows: flows of datagrams that a backend has begun from the port of a rule with `sendFirst`. The Maglev table
 * would send their answers to any member, so the host tells every MUX, and lets the first datagrams wait for that.
 *
 *     host: first datagram --FIRST_CLAIM--> every MUX: entry in its flow table --receipt--> host: datagram leaves
 *     host: flows in use, with the pinned flows --CLAIMED_FLOWS--> every MUX: missing and wrong entries are replaced
 *     MUX: the entry was another member's --notice--> its host: NAT entry ends, so its next datagram is a first one
 *
 * Claims are signed messages (`host-message.ts`) with a list of flows (`pinned-flows.ts`). That of a first claim
 * follows a token of four bytes. MUXes send UDP packets to `FASTPATH_ADDRESS`: a receipt has that token, and a notice a
 * list of flows. These are not signed: a forged one only ends a wait, or causes another claim.
 *
 * (K1) A MUX takes a claim only for a UDP flow of a rule, and only from a member of its pool that may have such flows.
 * (K2) The latest claim wins. The flow then is an ordinary one of its member, and moves when that goes down.
 */
import { readFlowList, type ReportedFlow, writeFlowList } from "./pinned-flows.js";

/** UDP ports at both ends of a receipt, and of a notice. */
export const RECEIPT_PORT = 46_805;
export const NOTICE_PORT = 46_806;
export const TOKEN_BYTES = 4;

export function writeFirstClaim(token: number, flow: ReportedFlow): DataView {
  const list = new Uint8Array(writeFlowList([flow]).buffer);
  const content = new Uint8Array(TOKEN_BYTES + list.length);
  content.set(list, TOKEN_BYTES);
  const view = new DataView(content.buffer);
  view.setUint32(0, token);
  return view;
}

/** Returns the flows, and the payload of the receipt. Null: the content is no first claim. */
export function readFirstClaim({
  buffer,
  byteOffset,
  byteLength,
}: DataView): { readonly receipt: Uint8Array; readonly flows: readonly ReportedFlow[] } | null {
  if (byteLength < TOKEN_BYTES) return null;
  const flows = readFlowList(new DataView(buffer, byteOffset + TOKEN_BYTES, byteLength - TOKEN_BYTES));
  return flows && { receipt: new Uint8Array(buffer, byteOffset, TOKEN_BYTES), flows };
}
