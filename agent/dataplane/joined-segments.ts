/** TCP segments that the kernel has joined into one packet (GRO, TSO). On the wire each is a packet. */
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { TCP_HEADER_BYTES } from "../../lib/packet/tcp.js";
import type { HostPacket } from "./host-packet.js";
import type { HostParts } from "./host-parts.js";
import { tunnelMss } from "./tunnel-mss.js";

/**
 * Data bytes of each segment in the packet; 0: it is not joined. The kernel's log does not say it, so a logged packet
 * that exceeds the MTU is taken for segments of the longest size that fits the tunnel.
 */
export function joinedSegmentBytes({ batch, inner, wasSent, slot }: HostPacket, parts: HostParts): number {
  if (!wasSent) return batch.segmentBytes;
  if (inner.totalBytes <= parts.fabricMtuBytes || inner.protocol !== PROTOCOL_TCP) return 0;
  const optionBytes = inner.payloadOffset - inner.transportOffset - TCP_HEADER_BYTES;
  return tunnelMss(parts.fabricMtuBytes, parts.tables.hasIpv6Locator(slot), inner.family) - optionBytes;
}

/** Number of packets on the wire that this one stands for. */
export function packetsOnWire(packet: HostPacket, parts: HostParts): number {
  const segmentBytes = joinedSegmentBytes(packet, parts);
  const { offset, totalBytes, payloadOffset, protocol } = packet.inner;
  if (segmentBytes === 0 || protocol !== PROTOCOL_TCP) return 1;
  return Math.max(1, Math.ceil((offset + totalBytes - payloadOffset) / segmentBytes));
}
