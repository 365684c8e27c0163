/**
 * Fragmented packets at a host. Only the first fragment has ports, so it is checked and translated like a whole packet,
 * and the result is recorded. The later fragments get the same addresses. MUXes send all fragments of a packet to one
 * host, although ECMP separates them (`mux/dataplane/pipeline.ts`).
 *
 *     first   -> like a whole packet; record by source, destination, protocol, identification, backend and direction
 *     later   -> with a record:     addresses of the recorded NAT entry
 *             -> without a record:  waits for the first fragment
 *
 * The number of waiting fragments is limited, in total and per backend and direction. A fragment from the wire waits
 * `HELD_FRAGMENT_MS`. One from a backend waits as long as a first packet may wait for a SNAT port.
 *
 * Invariants
 *  (G1) A later fragment is sent only if it has a record, and the recorded entry is still a flow between the packet's
 *       addresses. No fragment therefore bypasses security groups or NAT.
 *  (G2) No TCP fragment may overwrite the header that was checked (RFC 1858, RFC 3128).
 *
 * This holds for all protocols. Identifications stay as they are: two backends behind one VIP may use the same one
 * towards one destination within seconds (RFC 6864 §5.3).
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { FlowHasher, FRAGMENT_HASH } from "../../lib/dataplane/flow-hash.js";
import { FragmentTable } from "../../lib/dataplane/fragment-table.js";
import { HELD_FRAGMENT_MS, type HostLayout } from "../../lib/dataplane/layouts.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { FAULT } from "../../lib/packet/fault.js";
import { writeEcn } from "../../lib/packet/ip-in-ip.js";
import { ECN_MASK, FRAGMENT_OFFSET_MASK, PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { parseIpHeader } from "../../lib/packet/parse.js";
import { TCP_HEADER_BYTES } from "../../lib/packet/tcp.js";
import { INBOUND } from "./flows/nat-state.js";
import { NO_COUNTER } from "./counters.js";
import { BACKEND, REMOTE } from "./records/flow-history.js";
import type { HostPacket } from "./host-packet.js";
import type { HostParts } from "./host-parts.js";
import { holdLifetimesMs, holdQueue } from "./snat/held-packets.js";
import { HELD, isDrop, type Verdict } from "./verdict.js";
import type { PacketSender } from "./packet-sender.js";

/** Recorded in place of a NAT entry for a packet that passes untranslated between backends inside the site. */
const UNTRANSLATED = -2;
/** Hold queue of fragments that merely arrived before their first fragment, and wait for no SNAT port. */
const REORDERED = 0;

export class HostFragments {
  readonly #parts: HostParts;
  readonly #sender: PacketSender;
  readonly #table: FragmentTable;
  readonly #hasher: FlowHasher;
  // Key of the current fragment's packet.
  #hash = 0;
  #id = 0;
  #source = 0;
  /** True if the current fragment is a first one, and its NAT entry was recorded. */
  #isTracked = false;

  constructor(parts: HostParts, sender: PacketSender, layout: HostLayout, hashKey: Uint8Array, holdMs: number) {
    this.#parts = parts;
    this.#sender = sender;
    this.#table = new FragmentTable(layout.fragments, {
      capacity: layout.heldFragments,
      lifetimesMs: holdLifetimesMs(holdMs).map((ms) => Math.max(ms, HELD_FRAGMENT_MS)),
      groups: layout.dips * 2,
      perGroup: layout.heldFragmentsPerDip,
    });
    this.#hasher = new FlowHasher(hashKey);
  }

  get size(): number {
    return this.#table.size;
  }

  get heldCount(): number {
    return this.#table.heldCount;
  }

  /** Starts work on a fragment. Its inner header is parsed. */
  begin({ inner }: HostPacket): void {
    this.#hash = this.#hasher.header(inner, inner.fragmentId, inner.protocol, FRAGMENT_HASH);
    this.#id = inner.fragmentId;
    this.#source = inner.source3;
    this.#isTracked = false;
  }

  /** Records the NAT entry of a first fragment, or `UNTRANSLATED`, for the later fragments. */
  track(packet: HostPacket, nowMs: number): void {
    const value = packet.entry === NOT_FOUND ? UNTRANSLATED : packet.entry;
    this.#table.put(this.#hash, this.#scopeOf(packet), this.#id, this.#source, value, nowMs);
    if (packet.entry !== NOT_FOUND) this.#parts.nat.history.fragmented(packet.entry);
    this.#isTracked = true;
  }

  /** Sends a later fragment, or lets it wait for the first one. */
  later(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { batch, inner, slot, isFromBackend } = packet;
    if (inner.protocol === PROTOCOL_TCP && (inner.fragment & FRAGMENT_OFFSET_MASK) * 8 < TCP_HEADER_BYTES)
      return FAULT.bad_transport_header; // (G2)
    const scope = this.#scopeOf(packet);
    const value = this.#table.find(this.#hash, scope, this.#id, this.#source);
    if (value !== NOT_FOUND) return this.#send(packet, value, out);
    const queue = isFromBackend ? this.#queueOf(packet) : REORDERED;
    const group = slot * 2 + (isFromBackend ? 1 : 0);
    const index = this.#table.hold(this.#hash, scope, this.#id, this.#source, batch, inner, nowMs, queue, group);
    if (index === NOT_FOUND) return DROP.fragment_table_full;
    writeEcn(this.#table.store.view, this.#table.heldOffset(index), packet.ecn); // the outer header is not kept
    return HELD;
  }

  /** Part of the key that separates both directions. Later fragments from the wire show only their locator. */
  #scopeOf({ isFromBackend, slot }: HostPacket): number {
    const { portDips, locators } = this.#parts.tables;
    return isFromBackend ? ~portDips.backendSlots[slot]! : locators.sharers(slot)[0]!; // `slot` is among them
  }

  /** Returns the hold queue whose timeout is the time that the first fragment may wait for a port of its VIP. */
  #queueOf({ dipId, destination }: HostPacket): number {
    const [leavesBy] = this.#parts.tables.outboundVipsTo(dipId, destination);
    return leavesBy === undefined ? REORDERED : holdQueue(leavesBy.holdSeconds);
  }

  /** Ends work on a fragment. After a recorded first fragment it sends the held ones, which overwrite `packet`. */
  end(packet: HostPacket, out: PacketBatch): void {
    if (!this.#isTracked) return;
    const { addresses, counters } = this.#parts;
    const table = this.#table;
    const scope = this.#scopeOf(packet);
    const value = table.find(this.#hash, scope, this.#id, this.#source);
    packet.batch = table.store;
    for (;;) {
      const index = table.nextHeld(this.#hash, scope, this.#id, this.#source);
      if (index === NOT_FOUND) return;
      // The fragment was parsed before it was held, so parsing cannot fail.
      parseIpHeader(table.store.view, table.heldOffset(index), table.heldLength(index), packet.inner);
      let verdict: Verdict = DROP.bad_ip_address;
      if (addresses.resolve(packet)) {
        packet.ecn = packet.inner.tos & ECN_MASK;
        verdict = this.#send(packet, value, out);
        addresses.unresolve(packet);
      }
      if (isDrop(verdict)) counters.drops[verdict]!++;
      table.free(index);
    }
  }

  tick(nowMs: number): void {
    this.#table.expire(nowMs);
    this.#parts.counters.drops[DROP.fragment_unmatched]! += this.#table.expireHeld(nowMs);
  }

  /** Sends a later fragment. `value`: the NAT entry of its first fragment, or `UNTRANSLATED`. */
  #send(packet: HostPacket, value: number, out: PacketBatch): Verdict {
    const { tables, nat, reserved } = this.#parts;
    const { source, destination, isFromBackend } = packet;
    if (value === UNTRANSLATED) return this.#sender.plain(packet, isFromBackend ? WIRE_LINK : packet.dipId, out);
    if (!nat.isLive(value) || nat.protocol(value) !== packet.inner.protocol) return DROP.fragment_unmatched; // (G1)
    const slot = nat.dipSlot(value);
    const { backendSlots } = tables.portDips;
    if (isFromBackend ? backendSlots[slot] !== backendSlots[packet.slot] : !tables.locators.isSame(slot, packet.slot))
      return DROP.fragment_unmatched;
    const dipId = tables.dipId(slot);
    packet.slot = slot;
    packet.dipId = dipId;
    const isHairpin = reserved.isHairpin(nat.remote(value));
    const counter = nat.counter[value] ?? NO_COUNTER;
    nat.history.countFragment(value, isFromBackend ? BACKEND : REMOTE);
    if (isFromBackend) {
      if (nat.dip(value) !== source || nat.remoteInside(value) !== destination) return DROP.fragment_unmatched;
      const newDestination = isHairpin ? tables.address[slot]! : nat.remote(value);
      return this.#sender.fragment(packet, isHairpin ? dipId : WIRE_LINK, nat.vip(value), newDestination, counter, out);
    }
    const remote = isHairpin && source === tables.address[slot] ? nat.remote(value) : source;
    if (nat.remote(value) !== remote || nat.vip(value) !== destination) return DROP.fragment_unmatched;
    if (tables.endpoints.hasClosed && nat.direction[value] === INBOUND) {
      const endpoint = tables.endpoints.find(destination, nat.protocol(value), nat.vipPort(value), dipId);
      if (tables.endpoints.isClosed(endpoint)) return DROP.not_active;
    }
    return this.#sender.fragment(packet, dipId, nat.remoteInside(value), nat.dip(value), counter, out);
  }
}
