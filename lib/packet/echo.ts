/**
 * The reply to an echo request (RFC 792, RFC 4443 §4.2). It has the bytes of the request, so each fragment of a request
 * gives one of the reply. A request with a wrong checksum gives a reply with a wrong one, which its receiver drops.
 */
import { checksum, updateWord } from "./checksum.js";
import type { PacketHeader } from "./header.js";
import { ICMP_CHECKSUM, ICMP_ECHO_REPLY, ICMP_TYPE, ICMPV6_ECHO_REPLY } from "./icmp.js";
import { IPV4_CHECKSUM, IPV4_DESTINATION, IPV4_HEADER_BYTES, IPV4_SOURCE, IPV4_TTL, isFragment } from "./ipv4.js";
import { IPV6_DESTINATION, IPV6_HEADER_BYTES, IPV6_HOP_LIMIT, IPV6_SOURCE } from "./ipv6.js";
import { isLaterFragment } from "./parse.js";

const TTL = 64;
const FRAGMENT_HEADER_BYTES = 8;

/** False for a packet with options or extension headers, such as a source route, which a reply must not repeat. */
export const isPlainEcho = ({ family, headerBytes, fragment }: PacketHeader): boolean =>
  family === 4
    ? headerBytes === IPV4_HEADER_BYTES
    : headerBytes === IPV6_HEADER_BYTES + (isFragment(fragment) ? FRAGMENT_HEADER_BYTES : 0);

/** Turns a copy of an echo request at `at` into its reply, in place. The request must satisfy `isPlainEcho`. */
export function turnIntoEchoReply(view: DataView, at: number, { family, headerBytes, fragment }: PacketHeader): void {
  if (family === 4) {
    swapWords(view, at + IPV4_SOURCE, at + IPV4_DESTINATION);
    view.setUint8(at + IPV4_TTL, TTL);
    view.setUint16(at + IPV4_CHECKSUM, 0);
    view.setUint16(at + IPV4_CHECKSUM, checksum(view, at, headerBytes));
  } else {
    for (let byte = 0; byte < 16; byte += 4) swapWords(view, at + IPV6_SOURCE + byte, at + IPV6_DESTINATION + byte);
    view.setUint8(at + IPV6_HOP_LIMIT, TTL);
  }
  if (isLaterFragment(fragment)) return;
  const icmp = at + headerBytes;
  const before = view.getUint16(icmp + ICMP_TYPE);
  view.setUint8(icmp + ICMP_TYPE, family === 4 ? ICMP_ECHO_REPLY : ICMPV6_ECHO_REPLY);
  const sum = updateWord(view.getUint16(icmp + ICMP_CHECKSUM), before, view.getUint16(icmp + ICMP_TYPE));
  view.setUint16(icmp + ICMP_CHECKSUM, sum || 0xffff); // an all-zero message needs 0xffff, not 0
}

function swapWords(view: DataView, first: number, second: number): void {
  const word = view.getInt32(first);
  view.setInt32(first, view.getInt32(second));
  view.setInt32(second, word);
}
