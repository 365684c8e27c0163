/**
 * Sends packets of a MUX: adds an outer header and leaves the inner packet unchanged. A packet that does not fit the
 * path is fragmented if its sender allows that. Otherwise the sender gets "fragmentation needed" with the VIP as
 * source. The fabric's MTU and messages of routers on the way to each host set the limit (`lib/dataplane/path-mtu.ts`).
 */
import { AnswerLimit } from "../../lib/dataplane/answer-limit.js";
import type { TrafficCounter } from "../../lib/dataplane/contract.js";
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { isShortest, PATH_MTU_LEAST, type PathMtus } from "../../lib/dataplane/path-mtu.js";
import { hasUnroutableSource } from "../../lib/packet/address-scope.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { fragmentCount, writeFragment } from "../../lib/packet/fragment.js";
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
import { FLAG_DONT_FRAGMENT, IPV4_TOTAL_LENGTH, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { IPV6_MTU_MIN_BYTES } from "../../lib/packet/ipv6.js";
import { isIcmp, startsTcpFlow } from "../../lib/packet/parse.js";
import { IP_IN_IP, overheadBytes, preferredFormat, TunnelWriter } from "../../lib/packet/tunnel.js";
import { buildReset } from "./reset.js";
import type { SentResets } from "./sent-resets.js";

/** Rate limits per sender, for "packet too big" errors and for resets or "port unreachable". */
const TOO_BIG_PER_SECOND = 100;
const RESETS_PER_SECOND = 100;

export interface EncapsulatorOptions {
  /** Outer IPv4 source, 32 bits. */
  readonly address: number;
  /** Outer IPv6 source. Null: IPv6 locators cannot be used. */
  readonly addressIpv6: Int32Array | null;
  /** Random number for hashes that senders must not be able to predict. */
  readonly seed: number;
  readonly sentResets: SentResets;
}

const NO_ADDRESS = new Int32Array(4);

export class Encapsulator {
  /** Number of packets and bytes sent, in a typed array so that counting allocates no heap number. */
  readonly #sent = new Float64Array(2);
  /** Outer IPv4 source as a signed 32-bit number. */
  readonly address: number;
  readonly #addressIpv6: Int32Array;
  readonly #sentResets: SentResets;
  readonly #paths: PathMtus;
  readonly #tunnel = new TunnelWriter();
  readonly #tooBig: AnswerLimit;
  readonly #resets: AnswerLimit;

  constructor(options: EncapsulatorOptions, paths: PathMtus) {
    this.address = options.address | 0;
    this.#sentResets = options.sentResets;
    this.#addressIpv6 = options.addressIpv6 ?? NO_ADDRESS;
    this.#paths = paths;
    this.#tooBig = new AnswerLimit(TOO_BIG_PER_SECOND, options.seed);
    this.#resets = new AnswerLimit(RESETS_PER_SECOND, options.seed);
  }

  get sent(): TrafficCounter {
    return { packets: this.#sent[0]!, bytes: this.#sent[1]! };
  }

  /** True if the packet's destination is an outer source address of this MUX. */
  isOwn({ family, destination0, destination1, destination2, destination3 }: PacketHeader): boolean {
    if (family === 4) return destination3 === this.address;
    const own = this.#addressIpv6;
    return own[3] === destination3 && own[2] === destination2 && own[1] === destination1 && own[0] === destination0;
  }

  /**
   * Encapsulates the parsed packet, and sends it to the address in the four words at `at`. Returns `NO_FAULT`, or the
   * number of a drop reason if the packet was not sent. The sender may get an ICMP error in that case.
   *
   * `formats`: the tunnel formats that reach the address. A packet that is too long for UDP falls back to IP-in-IP if
   * possible: connections that were opened before a site moved to UDP have segments of this length.
   */
  send(
    batch: PacketBatch,
    header: PacketHeader,
    words: Int32Array,
    at: number,
    isIpv6: boolean,
    formats: number,
    hash: number,
    nowMs: number,
    out: PacketBatch,
  ): number {
    const preferred = preferredFormat(formats);
    const tunnel = this.#tunnel.set(preferred, header.family, header.tos, hash);
    const innerBytes = header.totalBytes;
    let totalBytes = innerBytes + overheadBytes(preferred, isIpv6);
    if (totalBytes > PATH_MTU_LEAST) {
      const mtu = this.#paths.of(words, at, nowMs);
      if (totalBytes > mtu && (formats & IP_IN_IP) !== 0) {
        tunnel.format = IP_IN_IP;
        totalBytes = innerBytes + overheadBytes(IP_IN_IP, isIpv6);
      }
      if (!isShortest(header)) {
        if (totalBytes > mtu) {
          tunnel.format = preferred;
          return this.#doesNotFit(batch, header, words, at, isIpv6, mtu, nowMs, out);
        }
        this.#paths.sent(words, at, totalBytes, nowMs);
      }
    }
    const offset = out.reserve(totalBytes, WIRE_LINK);
    if (offset < 0) return DROP.output_full;
    out.copyIn(batch, header.offset, offset + totalBytes - innerBytes, innerBytes);
    this.#writeOuter(out.view, offset, words, at, isIpv6, innerBytes);
    this.#sent[0]!++;
    this.#sent[1]! += totalBytes;
    return NO_FAULT;
  }

  #writeOuter(
    view: DataView,
    offset: number,
    words: Int32Array,
    at: number,
    isIpv6: boolean,
    innerBytes: number,
  ): void {
    if (isIpv6) this.#tunnel.writeIpv6(view, offset, this.#addressIpv6, 0, words, at, innerBytes);
    else this.#tunnel.writeIpv4(view, offset, this.address, words[at + 3]!, innerBytes);
  }

  /**
   * Handles a packet that exceeds the path MTU: fragments it (IPv4 without "don't fragment"), or answers its sender
   * (RFC 1191, RFC 8201).
   */
  #doesNotFit(
    batch: PacketBatch,
    header: PacketHeader,
    words: Int32Array,
    at: number,
    isIpv6: boolean,
    mtu: number,
    nowMs: number,
    out: PacketBatch,
  ): number {
    const outerBytes = overheadBytes(this.#tunnel.format, isIpv6);
    const innerMtu = mtu - outerBytes;
    if (header.family === 6 || (header.fragment & FLAG_DONT_FRAGMENT) !== 0)
      return this.#answerTooBig(batch, header, innerMtu, nowMs, out);
    const count = fragmentCount(header, innerMtu);
    if (count === 0) return DROP.too_big;
    this.#paths.sent(words, at, mtu, nowMs);
    for (let piece = 0; piece < count; piece++) {
      const offset = out.reserve(mtu, WIRE_LINK);
      if (offset < 0) return DROP.output_full;
      const innerBytes = writeFragment(batch.view, header, piece, innerMtu, out.view, offset + outerBytes);
      out.lengths[out.count - 1] = outerBytes + innerBytes;
      this.#writeOuter(out.view, offset, words, at, isIpv6, innerBytes);
      this.#sent[0]!++;
      this.#sent[1]! += outerBytes + innerBytes;
    }
    return NO_FAULT;
  }

  /**
   * Sends an ICMP error with the VIP as source, so that path MTU discovery of the sender works. ICMP errors and later
   * fragments get no answer.
   */
  #answerTooBig(batch: PacketBatch, header: PacketHeader, mtu: number, nowMs: number, out: PacketBatch): number {
    if ((isIcmp(header) && isIcmpError(header)) || (header.fragment & 0x1fff) !== 0) return DROP.too_big;
    if (!this.#tooBig.take(header, nowMs)) return DROP.too_big;
    if (header.family === 6)
      sendIcmpv6Error(batch, header, ICMPV6_PACKET_TOO_BIG, 0, Math.max(mtu, IPV6_MTU_MIN_BYTES), out);
    else sendUnreachable(batch, header, UNREACHABLE_FRAGMENTATION_NEEDED, mtu, out);
    return DROP.too_big;
  }

  /**
   * Answers a SYN or a UDP datagram as a closed port does. Other segments get no answer: their connection may be alive
   * at a former member, whose host is about to report it.
   */
  reject(batch: PacketBatch, header: PacketHeader, nowMs: number, out: PacketBatch): void {
    if (hasUnroutableSource(header)) return;
    if (startsTcpFlow(header)) this.reset(batch, header, nowMs, out);
    if (header.protocol !== PROTOCOL_UDP || !this.#resets.take(header, nowMs)) return;
    if (header.family === 6) sendIcmpv6Error(batch, header, ICMPV6_UNREACHABLE, ICMPV6_UNREACHABLE_PORT, 0, out);
    else sendUnreachable(batch, header, UNREACHABLE_PORT, 0, out);
  }

  /** Sends a reset to the sender of the parsed TCP segment, with the VIP as source. */
  reset(batch: PacketBatch, header: PacketHeader, nowMs: number, out: PacketBatch): void {
    if (!this.#resets.take(header, nowMs)) return;
    const packet = buildReset(batch.view, header);
    if (packet !== null && out.append(packet)) this.#sentResets.track(header, nowMs);
  }
}

/** Sends an error about the parsed IPv4 packet to its source, from its destination. It is lost if `out` is full. */
function sendUnreachable(
  batch: PacketBatch,
  header: PacketHeader,
  code: number,
  nextHopMtu: number,
  out: PacketBatch,
): void {
  // The error quotes the header as received, so it needs the received length with options.
  const headerBytes = (batch.view.getUint8(header.offset) & 15) * 4;
  const totalBytes = batch.view.getUint16(header.offset + IPV4_TOTAL_LENGTH);
  const at = out.reserve(unreachableBytes(headerBytes, totalBytes), WIRE_LINK);
  if (at < 0) return;
  const fields = { source: header.destination3, destination: header.source3, code, nextHopMtu };
  writeUnreachable(out.arena, at, fields, batch.arena, header.offset, headerBytes, totalBytes);
}

/** Sends an ICMPv6 error about the parsed packet to its source, from its destination. It is lost if `out` is full. */
function sendIcmpv6Error(
  batch: PacketBatch,
  header: PacketHeader,
  type: number,
  code: number,
  parameter: number,
  out: PacketBatch,
): void {
  const at = out.reserve(icmpv6ErrorBytes(header.totalBytes), WIRE_LINK);
  if (at < 0) return;
  const source = [header.destination0, header.destination1, header.destination2, header.destination3] as const;
  const destination = [header.source0, header.source1, header.source2, header.source3] as const;
  writeIcmpv6Error(
    out.arena,
    at,
    { source, destination, type, code, parameter },
    batch.arena,
    header.offset,
    header.totalBytes,
  );
}
