/** Last step for every packet that is sent: copies it to the output, translates the copy, and counts it. */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { writeEcn } from "../../lib/packet/ip-in-ip.js";
import { isEcho, isEchoReply } from "../../lib/packet/icmp.js";
import { IPV4_DESTINATION, IPV4_SOURCE, PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { IPV6_DESTINATION, IPV6_SOURCE } from "../../lib/packet/ipv6.js";
import { hasPorts, isIcmp } from "../../lib/packet/parse.js";
import { clampMss, TCP_SYN } from "../../lib/packet/tcp.js";
import {
  rewriteDestination,
  rewriteDestinationIpv6,
  rewriteEchoId,
  rewriteSource,
  rewriteSourceIpv6,
  translateAddress,
  translateAddressIpv6,
  translateDestination,
  translateDestinationIpv6,
  translateSource,
  translateSourceIpv6,
} from "../../lib/packet/translate.js";
import { overheadBytes, TunnelWriter } from "../../lib/packet/tunnel.js";
import { tunnelMss } from "./tunnel-mss.js";
import { isIpv6Number } from "./tables/addresses.js";
import { NO_COUNTER } from "./counters.js";
import type { HostPacket } from "./host-packet.js";
import type { HostParts } from "./host-parts.js";
import { BACKEND, REMOTE } from "./records/flow-history.js";
import { raisedTtl } from "./shared-address.js";
import { DONE, type Verdict } from "./verdict.js";

export class PacketSender {
  readonly #parts: HostParts;
  readonly #tunnel = new TunnelWriter();

  constructor(parts: HostParts) {
    this.#parts = parts;
  }

  /** Copies the packet without its outer header to `out`. Returns the offset of the copy, or -1 if `out` is full. */
  copy({ batch, inner }: HostPacket, link: number, out: PacketBatch): number {
    const { counters } = this.#parts;
    const { offset, totalBytes } = inner;
    const at = out.reserve(totalBytes, link);
    if (at < 0) return at;
    out.copyIn(batch, offset, at, totalBytes);
    // Hash of the VIP, which selects the ingress NIC if the server itself is the backend (`agent/io/ingress-nics.ts`).
    if (link !== WIRE_LINK)
      out.tags[out.count - 1] = mixWords(
        inner.destination0,
        inner.destination1,
        inner.destination2,
        inner.destination3,
      );
    counters.sentPackets++;
    counters.sentBytes += totalBytes;
    return at;
  }

  /** Sends the packet untranslated, as between backends inside. */
  plain(packet: HostPacket, link: number, out: PacketBatch): Verdict {
    if (this.copy(packet, link, out) < 0) return DROP.output_full;
    this.count(packet, NO_COUNTER);
    return DONE;
  }

  /** Sends the packet to its backend, with `address:port` as destination. */
  toBackend(packet: HostPacket, address: number, port: number, counter: number, out: PacketBatch): Verdict {
    const at = this.copy(packet, packet.dipId, out);
    if (at < 0) return DROP.output_full;
    this.#setDestination(out.view, at, packet.inner, address, port);
    this.#clampMss(packet, at, out);
    writeEcn(out.view, at, packet.ecn);
    this.count(packet, counter);
    return DONE;
  }

  /** Sends the packet to the router, with `vip:port` as source. */
  toWire(packet: HostPacket, vip: number, port: number, counter: number, out: PacketBatch): Verdict {
    const at = this.copy(packet, WIRE_LINK, out);
    if (at < 0) return DROP.output_full;
    this.#setSource(out.view, at, packet.inner, vip, port);
    this.#clampMss(packet, at, out);
    this.count(packet, counter);
    return DONE;
  }

  /** Counts the packet for its backend and its VIP. */
  count(packet: HostPacket, counter: number): void {
    const side = packet.isFromBackend ? BACKEND : REMOTE;
    this.#parts.counters.count(packet.slot, counter, side, packet.packetsOnWire, packet.inner.totalBytes);
  }

  /** Sends the packet through a tunnel to the host of the flow's other end (FastPath), with the VIP as inner source. */
  toPeer(packet: HostPacket, out: PacketBatch): Verdict {
    const { counters, nat } = this.#parts;
    const { batch, inner, slot, entry } = packet;
    const outerBytes = this.outerBytes(slot);
    const totalBytes = inner.totalBytes + outerBytes;
    const at = out.reserve(totalBytes, WIRE_LINK);
    if (at < 0) return DROP.output_full;
    const innerAt = at + outerBytes;
    out.copyIn(batch, inner.offset, innerAt, inner.totalBytes);
    this.#setSource(out.view, innerAt, inner, nat.vip(entry), nat.vipPort(entry));
    const remotePort = nat.remotePort(entry);
    if (remotePort !== inner.destinationPort)
      this.#setDestination(out.view, innerAt, inner, packet.destination, remotePort);
    this.#clampMss(packet, innerAt, out);
    this.writeOuter(out.view, at, entry, inner.family, inner.tos, inner.totalBytes);
    counters.sentPackets++;
    counters.sentBytes += totalBytes;
    this.count(packet, nat.counter[entry]!);
    return DONE;
  }

  /** Length of this host's outer headers, in the family of the backend's locator. */
  outerBytes(slot: number): number {
    const { answers, tables } = this.#parts;
    return overheadBytes(answers.format, tables.hasIpv6Locator(slot));
  }

  /** Writes the outer header at `at`, from the locator of the entry's backend to the flow's peer. */
  writeOuter(view: DataView, at: number, entry: number, family: number, tos: number, innerBytes: number): void {
    const { tables, addresses, nat, direct, answers } = this.#parts;
    const { peers } = direct;
    const peerAt = entry * 4;
    const locator = tables.locator(nat.dipSlot(entry));
    const tunnel = this.#tunnel.set(
      answers.format,
      family,
      tos,
      mixWords(nat.dipPort(entry), nat.remotePort(entry), 0, 0),
    );
    if (tables.isMux(locator)) tunnel.ttl = raisedTtl(tunnel.ttl);
    if (isIpv6Number(locator))
      tunnel.writeIpv6(view, at, addresses.words, addresses.wordsAt(locator), peers, peerAt, innerBytes);
    else tunnel.writeIpv4(view, at, locator, peers[peerAt + 3]!, innerBytes); // four words per entry
  }

  /** Writes outer headers at `at`. `from` and `to` are address numbers (`addresses.ts`) of the same family. */
  writeBetween(view: DataView, at: number, tunnel: TunnelWriter, from: number, to: number, innerBytes: number): void {
    const { addresses } = this.#parts;
    const { words } = addresses;
    if (isIpv6Number(from))
      tunnel.writeIpv6(view, at, words, addresses.wordsAt(from), words, addresses.wordsAt(to), innerBytes);
    else tunnel.writeIpv4(view, at, from, to, innerBytes);
  }

  /** Sends a later fragment, which has addresses but no ports. */
  fragment(
    packet: HostPacket,
    link: number,
    source: number,
    destination: number,
    counter: number,
    out: PacketBatch,
  ): Verdict {
    const { addresses } = this.#parts;
    const { inner } = packet;
    const at = this.copy(packet, link, out);
    if (at < 0) return DROP.output_full;
    const { view } = out;
    const { words } = addresses;
    if (inner.family === 4) {
      rewriteSource(view, at, source);
      rewriteDestination(view, at, destination);
    } else {
      rewriteSourceIpv6(view, at, words, addresses.wordsAt(source));
      rewriteDestinationIpv6(view, at, words, addresses.wordsAt(destination));
    }
    writeEcn(view, at, packet.ecn);
    this.count(packet, counter);
    return DONE;
  }

  /** Sends a backend's packet to its own VIP back to the backend. Its source becomes the reserved hairpin address. */
  hairpinIn(packet: HostPacket, dipPort: number, sourcePort: number, counter: number, out: PacketBatch): Verdict {
    const { tables, nat, reserved } = this.#parts;
    const own = tables.address[packet.slot]!; // a slot in use
    const verdict = this.toBackend(packet, own, dipPort, counter, out);
    const source = packet.entry === NOT_FOUND ? reserved.hairpinFor(own) : nat.remote(packet.entry);
    return verdict === DONE ? this.replaceSource(packet, source, sourcePort, out) : verdict;
  }

  /** Sends the reply to a hairpin packet back to the backend, with `vip:vipPort` as source. */
  hairpinOut(packet: HostPacket, vip: number, vipPort: number, counter: number, out: PacketBatch): Verdict {
    const { tables, nat } = this.#parts;
    const own = tables.address[packet.slot]!; // a slot in use
    const verdict = this.toBackend(packet, own, nat.remotePort(packet.entry), counter, out);
    return verdict === DONE ? this.replaceSource(packet, vip, vipPort, out) : verdict;
  }

  /** Replaces the source of the last packet in `out`, which must be a copy of the given packet. */
  replaceSource({ inner }: HostPacket, address: number, port: number, out: PacketBatch): Verdict {
    this.#setSource(out.view, out.offsets[out.count - 1]!, inner, address, port); // count > 0
    return DONE;
  }

  replaceDestination({ inner }: HostPacket, address: number, port: number, out: PacketBatch): Verdict {
    this.#setDestination(out.view, out.offsets[out.count - 1]!, inner, address, port); // count > 0
    return DONE;
  }

  /** Replaces the source in a copy. `at`: offset of the copy. `inner`: header of the original. */
  #setSource(view: DataView, at: number, inner: PacketHeader, address: number, port: number): void {
    const { addresses } = this.#parts;
    const { headerBytes, protocol } = inner;
    const transport = at + headerBytes;
    if (!hasPorts(protocol)) {
      this.setAddress(view, at, inner, true, address);
      if (isIcmp(inner) && isEcho(inner) && !isEchoReply(inner)) rewriteEchoId(view, transport, port);
    } else if (!isIpv6Number(address)) translateSource(view, at, transport, protocol, address, port);
    else {
      const wordsAt = addresses.wordsAt(address);
      translateSourceIpv6(view, at, transport, protocol, addresses.words, wordsAt, port);
    }
  }

  #setDestination(view: DataView, at: number, inner: PacketHeader, address: number, port: number): void {
    const { addresses } = this.#parts;
    const { headerBytes, protocol } = inner;
    const transport = at + headerBytes;
    if (!hasPorts(protocol)) {
      this.setAddress(view, at, inner, false, address);
      if (isIcmp(inner) && isEchoReply(inner)) rewriteEchoId(view, transport, port);
    } else if (!isIpv6Number(address)) translateDestination(view, at, transport, protocol, address, port);
    else {
      const wordsAt = addresses.wordsAt(address);
      translateDestinationIpv6(view, at, transport, protocol, addresses.words, wordsAt, port);
    }
  }

  /** Replaces the source or destination of a packet without ports, such as an ICMP error. */
  setAddress(view: DataView, at: number, inner: PacketHeader, isSource: boolean, address: number): void {
    const { addresses } = this.#parts;
    const { headerBytes, protocol } = inner;
    const transport = at + headerBytes;
    if (!isIpv6Number(address)) {
      translateAddress(view, at, isSource ? IPV4_SOURCE : IPV4_DESTINATION, transport, protocol, address);
      return;
    }
    const wordsAt = addresses.wordsAt(address);
    const addressAt = isSource ? IPV6_SOURCE : IPV6_DESTINATION;
    translateAddressIpv6(view, at, addressAt, transport, protocol, addresses.words, wordsAt);
  }

  /** Lowers the MSS of SYN and SYN-ACK in both directions, so that segments fit the tunnel to the DIP (Ananta §6). */
  #clampMss({ inner, slot }: HostPacket, at: number, out: PacketBatch): void {
    if (inner.protocol !== PROTOCOL_TCP || (inner.tcpFlags & TCP_SYN) === 0) return;
    const { fabricMtuBytes, tables } = this.#parts;
    const mssMax = tunnelMss(fabricMtuBytes, tables.hasIpv6Locator(slot), inner.family);
    clampMss(out.view, at + inner.headerBytes, at + (inner.payloadOffset - inner.offset), mssMax);
  }
}
