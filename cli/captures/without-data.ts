/** [pure] Strips the payload from captured packets, because it may contain users' passwords. */
import { NO_FAULT } from "../../lib/packet/fault.js";
import {
  createPacketHeader,
  IPV4_HEADER_BYTES,
  PROTOCOL_ICMP,
  PROTOCOL_ICMPV6,
  PROTOCOL_TCP,
  PROTOCOL_UDP,
  readIpv4Fields,
} from "../../lib/packet/ipv4.js";
import { IPV6_HEADER_BYTES, IPV6_NEXT_HEADER, readIpv6Fields, walkExtensions } from "../../lib/packet/ipv6.js";
import { isLaterFragment } from "../../lib/packet/parse.js";
import { TCP_DATA_OFFSET, TCP_HEADER_BYTES } from "../../lib/packet/tcp.js";
import { innerOffset, tunnelledFamily } from "../../lib/packet/tunnel.js";

/** Length of the headers of UDP and ICMP. */
const SHORT_HEADER_BYTES = 8;

/** Returns the headers of an IP packet, which may be truncated. Inner headers of a tunnel are kept too. */
export function withoutData(packet: Uint8Array): Uint8Array {
  return packet.subarray(0, headersEnd(new DataView(packet.buffer, packet.byteOffset, packet.byteLength), 0));
}

function headersEnd(view: DataView, offset: number): number {
  const end = view.byteLength;
  const isIpv6 = offset < end && view.getUint8(offset) >>> 4 === 6;
  const fixedBytes = isIpv6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES;
  if (offset + fixedBytes > end) return end;
  const header = createPacketHeader();
  if (isIpv6) {
    readIpv6Fields(view, offset, end - offset, header);
    const fault = walkExtensions(view, end, view.getUint8(offset + IPV6_NEXT_HEADER), header);
    if (fault !== NO_FAULT) return offset + fixedBytes;
  } else readIpv4Fields(view, offset, Math.max(fixedBytes, (view.getUint8(offset) & 15) * 4), end - offset, header);
  const { transportOffset: at, protocol, fragment } = header;
  if (isLaterFragment(fragment)) return at;
  if (tunnelledFamily(view, header) !== 0) return headersEnd(view, innerOffset(header));
  switch (protocol) {
    case PROTOCOL_TCP:
      if (at + TCP_HEADER_BYTES > end) return end;
      return at + Math.max(TCP_HEADER_BYTES, (view.getUint8(at + TCP_DATA_OFFSET) >>> 4) * 4);
    case PROTOCOL_UDP:
    case PROTOCOL_ICMP:
    case PROTOCOL_ICMPV6:
      return at + SHORT_HEADER_BYTES;
    default:
      return at;
  }
}
