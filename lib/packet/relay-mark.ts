/**
 * Marks the tunnel packets that a MUX relays to another one. A server may be MUX and host with one address, and then
 * nothing else tells them from packets for its Host Agent. The mark is the identification of the outer IPv4 header,
 * which has no other use in a packet that must not be fragmented (RFC 6864).
 */
import { foldSum, sumWords } from "./checksum.js";
import { IPV4_CHECKSUM, IPV4_HEADER_BYTES, IPV4_ID } from "./ipv4.js";

/** IPv4 identification of relayed packets. Others have 0, or as GSO segments count up from 0 and stay far below. */
const RELAY_ID = 0xa17a;

/** Marks the tunnel packet whose outer IPv4 header is at `at`. */
export function markRelayed(view: DataView, at: number): void {
  view.setUint16(at + IPV4_ID, RELAY_ID);
  view.setUint16(at + IPV4_CHECKSUM, 0);
  view.setUint16(at + IPV4_CHECKSUM, ~foldSum(sumWords(view, at, IPV4_HEADER_BYTES)) & 0xffff);
}
