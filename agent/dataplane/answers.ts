/**
 * Answers that the agent gives in the name of a packet's destination. A backend whose packet leads nowhere gets a reset
 * for TCP (RFC 9293 §3.10.7.1) and "port unreachable" for other protocols, so that it does not wait for
 * retransmissions. Senders outside get only "too big", at a limited rate, and resets for connections that this host has
 * just aborted: other answers could be used to attack third parties.
 */
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import {
  ICMPV6_PACKET_TOO_BIG,
  ICMPV6_UNREACHABLE,
  ICMPV6_UNREACHABLE_PORT,
  icmpv6ErrorBytes,
  isIcmpError,
  UNREACHABLE_FRAGMENTATION_NEEDED,
  UNREACHABLE_PORT,
  unreachableBytes,
  writeIcmpv6Error,
  writeUnreachable,
} from "../../lib/packet/icmp.js";
import { FLAG_DONT_FRAGMENT, PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { IPV6_MTU_MIN_BYTES } from "../../lib/packet/ipv6.js";
import { isIcmp, isLaterFragment } from "../../lib/packet/parse.js";
import { TCP_ACK, TCP_ACKNOWLEDGEMENT, TCP_FIN, TCP_RST, TCP_SEQUENCE, TCP_SYN } from "../../lib/packet/tcp.js";
import type { Outbox } from "./flows/waiting-resets.js";
import type { HostPacket } from "./host-packet.js";
import { buildSegment } from "./segment.js";

/** Answers a packet of the backend on `link`. The answer is lost if `out` is full. */
export function answerUnreachable(packet: HostPacket, link: number, out: PacketBatch): void {
  if (packet.inner.protocol === PROTOCOL_TCP) answerReset(packet, link, out);
  else answerPortUnreachable(packet, link, out);
}

/** Answers a segment as a TCP without this connection does. The answer is lost if `out` is full. */
export function answerReset({ batch, inner }: HostPacket, link: number, out: Outbox): void {
  const flags = inner.tcpFlags;
  if ((flags & TCP_RST) !== 0) return;
  const at = inner.transportOffset;
  const payloadBytes = inner.offset + inner.totalBytes - inner.payloadOffset;
  const segmentBytes = payloadBytes + ((flags & TCP_SYN) !== 0 ? 1 : 0) + ((flags & TCP_FIN) !== 0 ? 1 : 0);
  const acknowledges = (flags & TCP_ACK) !== 0;
  const reset = buildSegment({
    source: destinationWords(inner),
    destination: sourceWords(inner),
    sourcePort: inner.destinationPort,
    destinationPort: inner.sourcePort,
    flags: acknowledges ? TCP_RST : TCP_RST | TCP_ACK,
    sequence: acknowledges ? batch.view.getUint32(at + TCP_ACKNOWLEDGEMENT) : 0,
    acknowledgement: acknowledges ? 0 : (batch.view.getUint32(at + TCP_SEQUENCE) + segmentBytes) >>> 0,
    window: 0,
  });
  out.append(reset, link);
}

function answerPortUnreachable(packet: HostPacket, link: number, out: PacketBatch): void {
  if (packet.inner.family === 6) answerIcmpv6(packet, ICMPV6_UNREACHABLE, ICMPV6_UNREACHABLE_PORT, 0, link, out);
  else answerIcmpv4(packet, UNREACHABLE_PORT, 0, link, out);
}

/**
 * Tells the sender of the packet the longest length that fits (RFC 1191, RFC 8201). There is no answer to an ICMP
 * error, to a later fragment, to an IPv4 packet that may be fragmented, and to an IPv6 packet of up to 1,280 bytes.
 */
export function answerTooBig(packet: HostPacket, mtu: number, link: number, out: PacketBatch): void {
  const { inner } = packet;
  if ((isIcmp(inner) && isIcmpError(inner)) || isLaterFragment(inner.fragment)) return;
  if (inner.family === 6 && inner.totalBytes > IPV6_MTU_MIN_BYTES)
    answerIcmpv6(packet, ICMPV6_PACKET_TOO_BIG, 0, Math.max(mtu, IPV6_MTU_MIN_BYTES), link, out);
  if (inner.family !== 6 && (inner.fragment & FLAG_DONT_FRAGMENT) !== 0)
    answerIcmpv4(packet, UNREACHABLE_FRAGMENTATION_NEEDED, mtu, link, out);
}

function answerIcmpv6(to: HostPacket, type: number, code: number, parameter: number, link: number, out: PacketBatch) {
  const { batch, inner } = to;
  const at = out.reserve(icmpv6ErrorBytes(inner.totalBytes), link);
  const fields = { source: destinationWords(inner), destination: sourceWords(inner), type, code, parameter };
  if (at >= 0) writeIcmpv6Error(out.arena, at, fields, batch.arena, inner.offset, inner.totalBytes);
}

/** Sends a "destination unreachable" with this code. */
function answerIcmpv4(to: HostPacket, code: number, nextHopMtu: number, link: number, out: PacketBatch): void {
  const { source, destination, offset, headerBytes, totalBytes } = to.inner;
  const at = out.reserve(unreachableBytes(headerBytes, totalBytes), link);
  const fields = { source: destination, destination: source, code, nextHopMtu };
  if (at >= 0) writeUnreachable(out.arena, at, fields, to.batch.arena, offset, headerBytes, totalBytes);
}

const sourceWords = ({ source0, source1, source2, source3 }: PacketHeader): Int32Array =>
  Int32Array.of(source0, source1, source2, source3);

const destinationWords = ({ destination0, destination1, destination2, destination3 }: PacketHeader): Int32Array =>
  Int32Array.of(destination0, destination1, destination2, destination3);
