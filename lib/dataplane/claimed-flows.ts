/**
 * Claimed flows: UDP flows that a backend begins from the port of a rule with `sendFirst`. The Maglev table could send
 * the replies to any member, so the host notifies every MUX, and holds the first datagrams until they confirm.
 *
 *     host: first datagram --FIRST_CLAIM--> every MUX: entry in its flow table --receipt--> host: datagram leaves
 *     host: flows in use, with the pinned flows --CLAIMED_FLOWS--> every MUX: missing and wrong entries are replaced
 *     MUX: the entry was another member's --notice--> its host: deletes the NAT entry; the next datagram claims again
 *
 * Claims are signed messages (`host-message.ts`) with a list of flows (`pinned-flows.ts`). In a first claim, a 4-byte
 * token precedes the list. MUXes send UDP packets to `FASTPATH_ADDRESS`: a receipt echoes the token, and a notice has a
 * list of flows. Neither is signed: a forged one only ends a wait early, or causes another claim.
 *
 * (K1) A MUX accepts a claim only for a UDP flow of a rule, and only from a pool member that may have such flows.
 * (K2) The latest claim wins. The flow is then an ordinary flow of that member, and moves if the member goes down.
 */
import { readFlowList, type ReportedFlow, writeFlowList } from "./pinned-flows.js";

/** UDP ports (source and destination) of receipts and of notices. */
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
