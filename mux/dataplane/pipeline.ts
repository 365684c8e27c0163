/**
 * Processes the packets of a MUX (Ananta §3.3):
 *
 *     IP header -> VIP? -> fair share? -> fragment?  -> the MUX that collects this packet's fragments -> DIP
 *                                      -> ICMP error? -> the flow that it quotes                      -> DIP
 *     exact rule       -> SYN: as its former copy, or by the pool. Else: flow table, then Maglev      -> DIP
 *     inbound NAT      -> its DIP
 *     SNAT range       -> its DIP
 *     all-port rule    -> as an exact rule
 *     nothing          -> once to another MUX, which may have newer tables; or the MUX's own answer
 *     DIP -> locator -> outer header added, inner packet unchanged -> sent
 *
 * `dip-selector.ts` finds the DIP.
 *
 * Invariants
 * (P1) A packet is relayed to another MUX at most once: a packet from a peer is never relayed.
 * (P2) Processing a packet allocates nothing, except for the MUX's own answers, whose rate is limited. Numbers are
 *      signed 32-bit words in typed arrays and in `header`, which is reused for each packet.
 */
import type { TrafficCounter } from "../../lib/dataplane/contract.js";
import { DROP, DROP_REASONS } from "../../lib/dataplane/drop-reasons.js";
import { FragmentTable } from "../../lib/dataplane/fragment-table.js";
import { DISTRIBUTION_FIVE_TUPLE, FRAGMENT_HASH } from "../../lib/dataplane/flow-hash.js";
import { HELD_FRAGMENT_MS, type MuxLayout } from "../../lib/dataplane/layouts.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { PathMtus } from "../../lib/dataplane/path-mtu.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { FAULT, NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader } from "../../lib/packet/header.js";
import { parseIcmp } from "../../lib/packet/icmp.js";
import { decapsulatedEcn } from "../../lib/packet/ip-in-ip.js";
import { ECN_MASK, FRAGMENT_OFFSET_MASK, isFragment, PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { isIcmp, parseFirstFragment, parseIpHeader, parseTransport } from "../../lib/packet/parse.js";
import { parseUdp } from "../../lib/packet/udp.js";
import { writeBackendTag } from "../../lib/packet/backend-tag.js";
import { TCP_RST, TCP_SYN } from "../../lib/packet/tcp.js";
import { innerLength, innerOffset, tunnelledFamily } from "../../lib/packet/tunnel.js";
import { RandomDrops } from "../fairness/random-drops.js";
import { PeerChannel } from "../peers/peer-channel.js";
import { PEER_PORT } from "../peers/peer-message.js";
import { ClosedFlows } from "./closed-flows.js";
import { DipSelector, NO_TAG, OWN_ECHO } from "./dip-selector.js";
import { ReturnedSyns } from "./dispatch/returned-syns.js";
import { Encapsulator, type EncapsulatorOptions } from "./encapsulator.js";
import { Fastpath } from "./fastpath.js";
import type { FlowTable } from "./flow-table.js";
import { Handshakes } from "./handshakes.js";
import { HostMessages } from "./host-messages.js";
import type { KernelTables } from "./offload/kernel-tables.js";
import { OwnAnswers } from "./own-answers.js";
import { poolOf } from "./peer-table.js";
import type { PacketSamples } from "./packet-samples.js";
import { PinnedFlows } from "./pinned-flows.js";
import { Relay } from "./relay.js";
import { StickyAnswers } from "./sticky-answers.js";
import type { MuxTables } from "./tables.js";
import { MuxTunnelErrors } from "./mux-tunnel-errors.js";

// Indexes into `#counts`.
const RECEIVED_PACKETS = 0;
const RECEIVED_BYTES = 1;

/** Tag of a packet that may move a known flow. The kernel limits their rate, so fair shares do not (`mux.bpf.c`). */
export const URGENT_TAG = 0xa5a5_a5a5;

export interface MuxPipelineOptions extends EncapsulatorOptions {
  /** Maximum length of a packet in bytes, with its outer header. */
  readonly fabricMtuBytes: number;
  /** Null: the kernel forwards nothing by itself. */
  readonly kernel: KernelTables | null;
}

export class MuxPipeline {
  readonly drops = new Float64Array(DROP_REASONS.length);
  /** Counts in one typed array: a field with a number above 31 bits would allocate a heap number for every packet. */
  readonly #counts = new Float64Array(2);
  readonly fragments: FragmentTable;
  readonly fastpath: Fastpath;
  readonly handshakes: Handshakes;
  readonly paths: PathMtus;
  readonly peers: PeerChannel;
  readonly returned: ReturnedSyns;
  readonly relay: Relay;
  readonly #messages: HostMessages;
  readonly #sticky: StickyAnswers;
  readonly #answers: OwnAnswers;
  readonly #tables: MuxTables;
  readonly #flows: FlowTable;
  readonly #closed: ClosedFlows;
  readonly #samples: PacketSamples;
  readonly #encapsulator: Encapsulator;
  readonly #tunnelErrors: MuxTunnelErrors;
  readonly #selector: DipSelector;
  readonly #header = createPacketHeader();
  readonly #kernel: KernelTables | null;
  readonly #fairDrops: RandomDrops;
  #isUrgent = false;

  constructor(
    tables: MuxTables,
    flows: FlowTable,
    samples: PacketSamples,
    layout: MuxLayout,
    options: MuxPipelineOptions,
  ) {
    this.#tables = tables;
    this.#flows = flows;
    this.#kernel = options.kernel;
    this.#closed = new ClosedFlows(flows);
    this.#samples = samples;
    this.paths = new PathMtus(layout.pathMtus, options.fabricMtuBytes);
    this.#encapsulator = new Encapsulator(options, this.paths);
    this.#tunnelErrors = new MuxTunnelErrors(tables, this.paths);
    this.fastpath = new Fastpath(tables, flows, this.#encapsulator);
    this.handshakes = new Handshakes(flows, tables.members, this.#kernel);
    const pinned = new PinnedFlows(tables, flows, this.handshakes, this.fastpath);
    const send = this.#encapsulate.bind(this);
    this.returned = new ReturnedSyns({ tables, flows, handshakes: this.handshakes, header: this.#header, send });
    const sticky = (this.#sticky = new StickyAnswers(tables, this.fastpath));
    this.#messages = new HostMessages({ tables, fastpath: this.fastpath, pinned, returned: this.returned, sticky });
    this.peers = new PeerChannel(poolOf(tables, this.#encapsulator.address), options.address);
    this.relay = new Relay(tables, this.#encapsulator, this.peers);
    this.#answers = new OwnAnswers(tables, this.#encapsulator, options.seed);
    this.#selector = new DipSelector({
      tables,
      flows,
      handshakes: this.handshakes,
      pinned,
      fastpath: this.fastpath,
      encapsulator: this.#encapsulator,
      header: this.#header,
    });
    this.#fairDrops = new RandomDrops(options.seed);
    const held = { capacity: layout.heldFragments, lifetimesMs: [HELD_FRAGMENT_MS] };
    this.fragments = new FragmentTable(layout.fragments, held);
  }

  get received(): TrafficCounter {
    return { packets: this.#counts[RECEIVED_PACKETS]!, bytes: this.#counts[RECEIVED_BYTES]! };
  }

  get sent(): TrafficCounter {
    return this.#encapsulator.sent;
  }

  process(batch: PacketBatch, nowMs: number, out: PacketBatch): void {
    const now = nowMs | 0; // modulo 2^32; ages are differences
    const counts = this.#counts;
    this.relay.startBatch(nowMs);
    this.#flows.makeRoom();
    const count = batch.count;
    this.#kernel?.setNow(now);
    for (let i = 0; i < count; i++) {
      const length = batch.lengths[i]!; // i < count
      counts[RECEIVED_PACKETS]!++;
      counts[RECEIVED_BYTES]! += length;
      this.#isUrgent = batch.tags[i] === URGENT_TAG;
      const drop = this.#forward(batch, batch.offsets[i]!, length, false, now, out);
      if (drop !== NO_FAULT) this.drops[drop]!++;
    }
  }

  tick(nowMs: number, out: PacketBatch, earlyMs = 0): void {
    const now = nowMs | 0;
    // Peer messages go first: they are few and urgent, and FastPath messages may fill the rest of the batch.
    this.peers.tick(nowMs, out, earlyMs);
    this.fastpath.tick(now, out);
    this.#sticky.tick(now, out);
    this.#flows.expire(now);
    this.#closed.sweep(now);
    this.#tables.tick(now);
    this.returned.tick(now);
    this.paths.expire(now);
    this.fragments.expire(now);
    this.drops[DROP.fragment_unmatched]! += this.fragments.expireHeld(now);
  }

  /** Returns `NO_FAULT` if the packet was sent or held, else the number of a drop reason. */
  #forward(
    batch: PacketBatch,
    offset: number,
    length: number,
    isRelayed: boolean,
    now: number,
    out: PacketBatch,
  ): number {
    const tables = this.#tables;
    const hasher = tables.hasher;
    if (hasher === null) return DROP.not_ready;
    const header = this.#header;
    const outerTos = isRelayed ? header.tos : 0;
    const fault = parseIpHeader(batch.view, offset, length, header);
    if (fault !== NO_FAULT) return fault;
    if (header.ttl === 0) return DROP.ttl_expired;
    if (isRelayed) {
      const ecn = decapsulatedEcn(outerTos, header.tos);
      if (ecn < 0) return DROP.bad_encapsulation;
      header.tos = (header.tos & ~ECN_MASK) | ecn; // for the new outer header; the agent merges it into the inner one
    }
    const vips = tables.vips;
    const vipSlot = vips.find(header.destination0, header.destination1, header.destination2, header.destination3);
    if (vipSlot === NOT_FOUND) return isRelayed ? DROP.no_vip : this.#notForVip(batch, now, out);
    vips.packets[vipSlot]!++;
    vips.bytes[vipSlot]! += header.totalBytes;
    const threshold = vips.dropThresholds[vipSlot]!;
    if (this.#isUrgent) vips.urgentPackets[vipSlot]!++;
    else if (threshold !== 0 && this.#fairDrops.takes(threshold)) return DROP.fair_share;
    const vipId = vips.vipId(vipSlot);
    if (isFragment(header.fragment)) return this.#fragment(batch, vipId, isRelayed, now, out);
    if (isIcmp(header)) return this.#icmp(batch, vipId, isRelayed, now, out);
    const transportFault = parseTransport(batch.view, header);
    if (transportFault !== NO_FAULT && transportFault !== FAULT.unsupported_protocol) return transportFault;
    const { protocol } = header;
    const ports = (header.sourcePort << 16) | header.destinationPort; // 0 for protocols without ports
    const hash = hasher.header(header, ports, protocol, DISTRIBUTION_FIVE_TUPLE);
    const target = this.#selector.select(batch, vipId, ports, hash, now, out);
    if (target === ~DROP.no_rule || this.#answers.endsTrace(header, vipId))
      return this.#toClosedPort(batch, vipId, hash, isRelayed, now, out);
    if (target < 0) return ~target;
    this.#samples.sample(header, vipId);
    const { tunnelHash, tag, countedEntry } = this.#selector;
    const drop = this.#encapsulate(batch, target, tunnelHash, tag, now, out);
    if (countedEntry !== NOT_FOUND && drop === NO_FAULT) this.#flows.count(countedEntry);
    if (this.#kernel !== null && drop === NO_FAULT && !isRelayed) this.#handOver(now);
    return drop;
  }

  /** Relays or refuses a packet that matches no rule. A MUX with a lease has all rules, so it refuses at once. */
  #toClosedPort(
    batch: PacketBatch,
    vipId: number,
    hash: number,
    isRelayed: boolean,
    now: number,
    out: PacketBatch,
  ): number {
    const header = this.#header;
    const refuses = this.#answers.refuses(header, vipId);
    if (!isRelayed && this.relay.takeCredit(now) && !(refuses && this.peers.holdsLease)) {
      const drop = this.relay.withoutOwner(batch, header, hash, now, out); // (P1)
      if (drop !== DROP.no_rule) return drop;
    }
    if (refuses) this.#answers.refuse(batch, header, vipId, now, out);
    return DROP.no_rule;
  }

  /** Offloads the flow in `#header` to the eBPF program, unless the flow may still go elsewhere. */
  #handOver(now: number): void {
    const { protocol, tcpFlags } = this.#header;
    const { entry, rule } = this.#selector;
    if (entry === NOT_FOUND || (tcpFlags & (TCP_SYN | TCP_RST)) !== 0) return;
    if (protocol !== PROTOCOL_TCP || this.fastpath.isExempt(entry, rule)) this.#flows.handOver(entry, now);
  }

  /** `tag`: backend tag for the outer header, or `NO_TAG`. */
  #encapsulate(batch: PacketBatch, dipSlot: number, hash: number, tag: number, now: number, out: PacketBatch): number {
    const index = out.count;
    const dips = this.#tables.dips;
    const header = this.#header;
    const isIpv6 = dips.isIpv6[dipSlot] === 1;
    const formats = dips.formats[dipSlot]!;
    const drop = this.#encapsulator.send(batch, header, dips.locators, dipSlot * 4, isIpv6, formats, hash, now, out);
    if (drop !== NO_FAULT) return drop;
    if (tag !== NO_TAG) writeBackendTag(out.view, out.offsets[index]!, tag);
    dips.packets[dipSlot]!++;
    dips.bytes[dipSlot]! += header.totalBytes;
    return NO_FAULT;
  }

  // ---- ICMP and fragments ----

  #icmp(batch: PacketBatch, vipId: number, isRelayed: boolean, now: number, out: PacketBatch): number {
    const fault = parseIcmp(batch.view, this.#header);
    if (fault !== NO_FAULT) return fault;
    const target = this.#selector.selectIcmp(batch, vipId, now, out);
    const hash = this.#selector.icmpHash;
    if (target === NOT_FOUND) {
      if (isRelayed) return DROP.icmp_unmatched; // (P1)
      return this.relay.takeCredit(now) ? this.relay.withoutOwner(batch, this.#header, hash, now, out) : DROP.no_rule;
    }
    return target < 0 ? ~target : this.#deliver(batch, vipId, target, hash, now, out);
  }

  /** `target`: a DIP slot, or `OWN_ECHO`. */
  #deliver(batch: PacketBatch, vipId: number, target: number, hash: number, now: number, out: PacketBatch): number {
    if (target === OWN_ECHO) return this.#answers.echo(batch, this.#header, vipId, now, out);
    return this.#encapsulate(batch, target, hash, NO_TAG, now, out);
  }

  /** Handles a fragment. One MUX of the pool, chosen by hash, collects all fragments between two addresses. */
  #fragment(batch: PacketBatch, vipId: number, isRelayed: boolean, now: number, out: PacketBatch): number {
    const { hasher } = this.#tables;
    const header = this.#header;
    const { protocol } = header;
    const isFirst = (header.fragment & FRAGMENT_OFFSET_MASK) === 0;
    // Parse before relaying: whether the relay may answer "too big" depends on the type of an ICMP message.
    const fault = isFirst ? parseFirstFragment(batch.view, header) : NO_FAULT;
    const collector = isRelayed ? -1 : this.relay.fragmentCollector(header); // (P1)
    if (collector >= 0) return this.relay.send(batch, header, collector, 0, now, out);
    const hash = hasher!.header(header, header.fragmentId, protocol, FRAGMENT_HASH);
    const { fragmentId, source3 } = header;
    if (!isFirst) {
      const dipSlot = this.fragments.find(hash, vipId, fragmentId, source3);
      if (dipSlot !== NOT_FOUND) return this.#deliver(batch, vipId, dipSlot, hash, now, out);
      const index = this.fragments.hold(hash, vipId, fragmentId, source3, batch, header, now);
      return index === NOT_FOUND ? DROP.fragment_table_full : NO_FAULT;
    }
    if (fault !== NO_FAULT && fault !== FAULT.unsupported_protocol) return fault;
    const ports = (header.sourcePort << 16) | header.destinationPort; // 0 for protocols without ports
    const flowHash = hasher!.header(header, ports, protocol, DISTRIBUTION_FIVE_TUPLE);
    const target = isIcmp(header)
      ? this.#selector.selectIcmp(batch, vipId, now, out)
      : this.#selector.select(batch, vipId, ports, flowHash, now, out);
    if (target < 0) return target === NOT_FOUND ? DROP.icmp_unmatched : ~target;
    this.fragments.put(hash, vipId, fragmentId, source3, target, now);
    const { tunnelHash, tag } = this.#selector;
    const drop = isIcmp(header)
      ? this.#deliver(batch, vipId, target, flowHash, now, out)
      : this.#encapsulate(batch, target, tunnelHash, protocol === PROTOCOL_UDP ? tag : NO_TAG, now, out);
    this.#releaseHeld(hash, vipId, fragmentId, source3, target, now, out);
    return drop;
  }

  #releaseHeld(
    hash: number,
    vipId: number,
    fragmentId: number,
    source3: number,
    dipSlot: number,
    now: number,
    out: PacketBatch,
  ): void {
    const fragments = this.fragments;
    for (;;) {
      const index = fragments.nextHeld(hash, vipId, fragmentId, source3);
      if (index === NOT_FOUND) return;
      const at = fragments.heldOffset(index);
      parseIpHeader(fragments.store.view, at, fragments.heldLength(index), this.#header);
      const drop = this.#deliver(fragments.store, vipId, dipSlot, hash, now, out);
      if (drop !== NO_FAULT) this.drops[drop]!++;
      fragments.free(index);
    }
  }

  // ---- packets for the MUX itself ----

  /** Handles a packet that is not for a VIP: one that a peer relayed, a message to this MUX, or a packet to drop. */
  #notForVip(batch: PacketBatch, now: number, out: PacketBatch): number {
    const header = this.#header;
    const family = tunnelledFamily(batch.view, header);
    if (!this.#encapsulator.isOwn(header) || isFragment(header.fragment)) return DROP.no_vip;
    if (isIcmp(header)) {
      this.#kernel?.examineDips(); // the eBPF program may just have begun to use the path
      return this.#tunnelErrors.take(batch.view, header, now);
    }
    if (this.#messages.isIn(batch, header)) {
      const drop = this.#messages.receive(batch, now, out);
      return this.#messages.wasRoutine ? this.#uncount() : drop;
    }
    if (family !== 0 && !this.relay.isFromPeer(header)) return DROP.unknown_peer;
    if (header.family === 6) return DROP.no_vip; // MUXes use IPv4 among themselves
    const isMessage = header.protocol === PROTOCOL_UDP && parseUdp(batch.view, header) === NO_FAULT;
    if (family === 0 && !(isMessage && header.destinationPort === PEER_PORT)) return DROP.no_vip;
    if (!this.relay.isFromPeer(header)) return DROP.unknown_peer;
    if (family === 0) return this.#peerMessage(batch);
    this.relay.countReceived();
    return this.#forward(batch, innerOffset(header), innerLength(header), true, now, out);
  }

  /** Handles a message of a peer. The channel counts valid ones. */
  #peerMessage(batch: PacketBatch): number {
    const drop = this.relay.receiveMessage(batch, this.#header);
    return drop === NO_FAULT ? this.#uncount() : drop;
  }

  /** Subtracts a control message from the received traffic, so that the counters stay at 0 in an idle site. */
  #uncount(): number {
    this.#counts[RECEIVED_PACKETS]!--;
    this.#counts[RECEIVED_BYTES]! -= this.#header.totalBytes;
    return NO_FAULT;
  }
}
