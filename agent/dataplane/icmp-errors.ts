/**
 * Translation of ICMP errors about flows with a NAT entry. Path MTU discovery and "port unreachable" work only if the
 * receiver knows the addresses of the error and of the packet that it quotes (RFC 5508 §4.2).
 *
 *     from the wire   to VIP, quotes VIP:port -> remote         becomes   to DIP, quotes DIP:dipPort -> remote
 *     from a backend  from DIP, quotes remote -> DIP:dipPort    becomes   from VIP, quotes remote -> VIP:port
 *     from a router   to DIP, quotes DIP:port -> backend inside    stays as it is
 *
 * A quoted ping has an identifier instead of ports. Checksums are updated by the difference (RFC 1624), so that earlier
 * damage stays detectable.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { updateDoubleWord, updateWord } from "../../lib/packet/checksum.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import {
  ICMP_CHECKSUM,
  ICMP_ID,
  isAboutDelivery,
  isEcho,
  isEchoReply,
  isPortUnreachable,
} from "../../lib/packet/icmp.js";
import {
  IPV4_CHECKSUM,
  IPV4_DESTINATION,
  IPV4_SOURCE,
  PROTOCOL_ICMP,
  PROTOCOL_TCP,
  PROTOCOL_UDP,
} from "../../lib/packet/ipv4.js";
import { IPV6_DESTINATION, IPV6_SOURCE } from "../../lib/packet/ipv6.js";
import { hasPorts, isIcmp } from "../../lib/packet/parse.js";
import { parseQuoted } from "../../lib/packet/quoted.js";
import { TCP_CHECKSUM, TCP_SEQUENCE } from "../../lib/packet/tcp.js";
import { UDP_CHECKSUM } from "../../lib/packet/udp.js";
import type { DipChoice } from "./dip-choice.js";
import type { Redispatch } from "./dispatch/redispatch.js";
import type { OrphanedFlows } from "./flows/orphaned-flows.js";
import type { FlowLife } from "./flows/flow-life.js";
import { isReturned } from "./flows/tcp-track.js";
import { HostPacket } from "./host-packet.js";
import { OF_CLIENTS } from "./counters.js";
import type { HostParts } from "./host-parts.js";
import { refusalOf } from "./inbound-admission.js";
import type { SecondChance } from "./second-chance.js";
import { isIpv6Number } from "./tables/addresses.js";
import { CONTINUE, DONE, type Verdict } from "./verdict.js";
import type { PacketSender } from "./packet-sender.js";

export interface IcmpStages {
  readonly sender: PacketSender;
  readonly life: FlowLife;
  readonly choice: DipChoice;
  readonly chance: SecondChance;
  readonly orphaned: OrphanedFlows;
  readonly redispatch: Redispatch;
}

export class IcmpErrors {
  readonly #parts: HostParts;
  readonly #sender: PacketSender;
  readonly #life: FlowLife;
  readonly #choice: DipChoice;
  readonly #chance: SecondChance;
  readonly #orphaned: OrphanedFlows;
  readonly #redispatch: Redispatch;
  /** The packet that the error quotes. */
  readonly #quoted = new HostPacket();

  constructor(parts: HostParts, { sender, life, choice, chance, orphaned, redispatch }: IcmpStages) {
    this.#redispatch = redispatch;
    this.#life = life;
    this.#choice = choice;
    this.#parts = parts;
    this.#chance = chance;
    this.#orphaned = orphaned;
    this.#sender = sender;
  }

  /** Forwards a decapsulated error to its backend. */
  fromWire(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const fault = this.#readQuoted(packet);
    if (fault !== NO_FAULT) return fault;
    const verdict = this.#toBackend(packet, nowMs, out);
    this.#parts.addresses.unresolve(this.#quoted);
    return verdict;
  }

  /** Forwards an error of a backend to the outside. `icmp_unmatched`: it is about no flow with a NAT entry. */
  fromBackend(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const fault = this.#readQuoted(packet);
    if (fault !== NO_FAULT) return fault;
    const verdict = this.#toWire(packet, nowMs, out);
    this.#parts.addresses.unresolve(this.#quoted);
    return verdict;
  }

  /** Forwards a plain error from outside of the tenant's networks if it is about an untranslated packet. */
  fromRouter(packet: HostPacket, out: PacketBatch): Verdict {
    const fault = isAboutDelivery(packet.inner) ? this.#readQuoted(packet) : DROP.icmp_unmatched;
    if (fault !== NO_FAULT) return fault;
    const hasLeft = this.#leftUntranslated(packet);
    this.#parts.addresses.unresolve(this.#quoted);
    return hasLeft ? this.#sender.plain(packet, packet.dipId, out) : DROP.icmp_unmatched;
  }

  /** Fills `#quoted`. After `NO_FAULT`, the caller must unresolve its addresses. */
  #readQuoted({ batch, inner }: HostPacket): Verdict {
    const fault = parseQuoted(batch.view, inner, this.#quoted.inner);
    return fault !== NO_FAULT || this.#parts.addresses.resolve(this.#quoted) ? fault : DROP.bad_ip_address;
  }

  /** True if the backend may have sent the quoted packet untranslated. With security groups that needs a NAT entry. */
  #leftUntranslated({ destination: receiver, slot }: HostPacket): boolean {
    const { nat, tables } = this.#parts;
    const { inner, source, destination } = this.#quoted;
    const { sourcePort, destinationPort, protocol } = inner;
    if (source !== receiver) return false;
    if (nat.findOutside(destination, source, destinationPort, sourcePort, protocol, slot) !== NOT_FOUND) return true;
    return tables.isInternal(destination, slot) && (isIcmp(inner) || tables.groupsOf(slot).length === 0);
  }

  #toBackend(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { nat } = this.#parts;
    const { inner, source, destination } = this.#quoted;
    if (source !== packet.destination) return DROP.icmp_unmatched; // the receiver did not send the quoted packet
    this.#choice.forError(packet, this.#quoted);
    const { sourcePort, destinationPort, protocol } = inner;
    const entry = nat.findOutside(destination, source, destinationPort, sourcePort, protocol, packet.slot);
    const forwarded = this.#chance.error(packet, this.#quoted, entry, nowMs, out);
    if (forwarded !== CONTINUE) return forwarded;
    if (entry === NOT_FOUND) return this.#byEndpoint(packet, nowMs, out);
    this.#chance.found(packet);
    const at = this.#sender.copy(packet, packet.dipId, out);
    if (at < 0) return DROP.output_full;
    const { view } = out;
    this.#sender.setAddress(view, at, packet.inner, false, nat.dip(entry));
    this.#setQuoted(packet.inner, view, at, true, nat.dip(entry), nat.dipPort(entry));
    const isCarried = this.#parts.tables.carriers.has(packet.slot);
    if (isCarried) this.#sender.setAddress(view, at, packet.inner, true, nat.remoteInside(entry));
    if (isCarried || nat.remotePortInside(entry) !== destinationPort)
      this.#setQuoted(
        packet.inner,
        view,
        at,
        false,
        isCarried ? nat.remoteInside(entry) : destination,
        nat.remotePortInside(entry),
      );
    this.#sender.count(packet, nat.counter[entry]!);
    return DONE;
  }

  /** Translates an error about a flow that has no entry, for lack of room or after a restart. */
  #byEndpoint(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { tables, counters } = this.#parts;
    const { endpoints } = tables;
    const { slot, dipId } = packet;
    const { inner, source: vip, destination: client } = this.#quoted;
    const { protocol, sourcePort: vipPort } = inner;
    if (!hasPorts(protocol) || tables.carriers.has(slot) || !this.#life.unknown.hasInbound(protocol, nowMs))
      return DROP.icmp_unmatched;
    const endpoint = endpoints.find(vip, protocol, vipPort, dipId);
    const own = tables.address[slot]!; // a slot in use
    if (endpoint === NOT_FOUND || isIpv6Number(vip) !== isIpv6Number(own)) return DROP.icmp_unmatched;
    const request = { slot, source: client, isHairpin: false, inner: { protocol, destinationPort: vipPort } };
    if (refusalOf(tables, request, endpoint) !== CONTINUE) return DROP.icmp_unmatched;
    const at = this.#sender.copy(packet, dipId, out);
    if (at < 0) return DROP.output_full;
    const dip = endpoints.isFloating(endpoint) ? vip : own;
    this.#sender.setAddress(out.view, at, packet.inner, false, dip);
    this.#setQuoted(packet.inner, out.view, at, true, dip, endpoints.dipPortFor(endpoint, vipPort));
    this.#sender.count(packet, counters.counterOf(endpoints.vipId(endpoint), dipId, OF_CLIENTS));
    return DONE;
  }

  #toWire(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { nat, tables, reserved } = this.#parts;
    const { inner, source, destination } = this.#quoted;
    const { sourcePort, destinationPort, protocol } = inner;
    const found = nat.findInside(destination, source, destinationPort, sourcePort, protocol, packet.slot);
    const entry = this.#parts.sources.unlessOutdated(found, nowMs);
    if (entry === NOT_FOUND || source !== packet.destination) return DROP.icmp_unmatched;
    tables.assign(packet, nat.dipSlot(entry));
    if (protocol === PROTOCOL_TCP && this.#isWithheld(packet, entry, nowMs, out)) return DROP.redispatched;
    const isHairpin = reserved.isHairpin(nat.remote(entry));
    const at = this.#sender.copy(packet, isHairpin ? packet.dipId : WIRE_LINK, out);
    if (at < 0) return DROP.output_full;
    const { view } = out;
    this.#sender.setAddress(view, at, packet.inner, true, nat.vip(entry));
    this.#setQuoted(packet.inner, view, at, false, nat.vip(entry), nat.vipPort(entry));
    // If the backend has connected to itself through the VIP, the error goes back to it (RFC 5508 REQ-7).
    const client = isHairpin ? tables.address[packet.slot]! : nat.remote(entry); // the packet's DIP has a record
    if (client !== source) this.#sender.setAddress(view, at, packet.inner, false, client);
    if (client !== source || nat.remotePort(entry) !== sourcePort)
      this.#setQuoted(packet.inner, view, at, true, client, nat.remotePort(entry));
    this.#sender.count(packet, nat.counter[entry]!);
    if (isPortUnreachable(packet.inner)) this.#orphaned.refused(entry, packet.dipId, nowMs);
    return DONE;
  }

  /** True if the backend's ICMP error must be dropped, because the quoted SYN is redispatched to another member. */
  #isWithheld({ batch, inner }: HostPacket, entry: number, nowMs: number, out: PacketBatch): boolean {
    if (isReturned(this.#parts.nat, entry)) return true;
    const at = this.#quoted.inner.transportOffset + TCP_SEQUENCE;
    if (at + 4 > inner.offset + inner.totalBytes) return false;
    return this.#redispatch.withholdsError(entry, inner, batch.view.getInt32(at), nowMs, out);
  }

  /** Replaces source or destination of the quoted packet, with its port. The error's copy is at `at`. */
  #setQuoted(error: PacketHeader, view: DataView, at: number, isSource: boolean, address: number, port: number): void {
    const quoted = this.#quoted.inner;
    const isIpv6 = quoted.family === 6;
    const after = this.#parts.addresses.wordsOf(address);
    const inner = at + (quoted.offset - error.offset);
    const sourceAt = isIpv6 ? IPV6_SOURCE : IPV4_SOURCE;
    const destinationAt = isIpv6 ? IPV6_DESTINATION : IPV4_DESTINATION;
    const about = inner + (isSource ? sourceAt : destinationAt);
    const transport = at + (quoted.transportOffset - error.offset);
    const quotedEnd = inner + quoted.totalBytes;
    const sumAt = at + error.headerBytes + ICMP_CHECKSUM;
    let sum = view.getUint16(sumAt);
    // The quote may end before the transport checksum, and a UDP checksum may be 0 (none).
    const checksumAt = transport + transportChecksumAt(quoted);
    const sumBefore = checksumAt + 2 <= quotedEnd ? view.getUint16(checksumAt) : 0;
    const hasSum =
      checksumAt + 2 <= quotedEnd &&
      (hasPorts(quoted.protocol) || isIcmp(quoted)) &&
      !(quoted.protocol === PROTOCOL_UDP && sumBefore === 0);
    let quotedSum = sumBefore;
    const words = isIpv6 ? 4 : 1;
    for (let word = 0; word < words; word++) {
      const value = after[4 - words + word]!; // an address has four words
      const before = view.getInt32(about + word * 4);
      view.setInt32(about + word * 4, value);
      sum = updateDoubleWord(sum, before, value);
      if (quoted.protocol !== PROTOCOL_ICMP) quotedSum = updateDoubleWord(quotedSum, before, value);
      if (isIpv6) continue;
      const headerSum = view.getUint16(inner + IPV4_CHECKSUM);
      const headerSumAfter = updateDoubleWord(headerSum, before, value);
      view.setUint16(inner + IPV4_CHECKSUM, headerSumAfter);
      sum = updateWord(sum, headerSum, headerSumAfter);
    }
    const portAt = quotedPortAt(quoted, isSource);
    if (portAt >= 0) {
      const portBefore = view.getUint16(transport + portAt);
      view.setUint16(transport + portAt, port);
      sum = updateWord(sum, portBefore, port);
      quotedSum = updateWord(quotedSum, portBefore, port);
    }
    if (hasSum) {
      if (quotedSum === 0 && quoted.protocol === PROTOCOL_UDP) quotedSum = 0xffff;
      view.setUint16(checksumAt, quotedSum);
      sum = updateWord(sum, sumBefore, quotedSum);
    }
    view.setUint16(sumAt, sum);
  }
}

/** Offset of a port or echo identifier in the transport header; -1: there is none on this side. */
function quotedPortAt(quoted: PacketHeader, isSource: boolean): number {
  if (hasPorts(quoted.protocol)) return isSource ? 0 : 2;
  if (!isIcmp(quoted) || !isEcho(quoted)) return -1;
  return isSource === isEchoReply(quoted) ? -1 : ICMP_ID;
}

const transportChecksumAt = ({ protocol }: PacketHeader): number =>
  protocol === PROTOCOL_TCP ? TCP_CHECKSUM : protocol === PROTOCOL_UDP ? UDP_CHECKSUM : ICMP_CHECKSUM;
