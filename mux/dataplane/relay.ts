/**
 * Relays packets between the MUXes of a pool: fragments to the MUX that collects them, and packets that match no rule
 * or SNAT range to a MUX that may have newer tables. A relayed packet is encapsulated like one to a host.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { FRAGMENT_HASH } from "../../lib/dataplane/flow-hash.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { TokenBucket } from "../../lib/dataplane/token-bucket.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { markRelayed } from "../../lib/packet/relay-mark.js";
import type { PeerChannel } from "../peers/peer-channel.js";
import { relayTarget } from "../peers/relay-target.js";
import type { Encapsulator } from "./encapsulator.js";
import type { MuxTables } from "./tables.js";

/** Maximum number of packets to closed ports that are relayed or refused per second. More are likely a port scan. */
const RELAYS_PER_SECOND = 1_000;

// Indexes into `#numbers`.
const RELAYED_OUT = 0;
const RELAYED_IN = 1;
const NOW_MS = 2;

export class Relay {
  readonly #tables: MuxTables;
  readonly #encapsulator: Encapsulator;
  readonly #channel: PeerChannel;
  readonly #isLeased: (muxId: number, nowMs: number) => boolean;
  readonly #limit = new TokenBucket(RELAYS_PER_SECOND, RELAYS_PER_SECOND);
  /** Two counts and the time of the batch in ms, in a typed array so that a change allocates no heap number. */
  readonly #numbers = new Float64Array(3);

  constructor(tables: MuxTables, encapsulator: Encapsulator, channel: PeerChannel) {
    this.#tables = tables;
    this.#encapsulator = encapsulator;
    this.#channel = channel;
    this.#isLeased = (muxId, nowMs) => channel.isLeased(muxId, nowMs);
  }

  /** Number of packets relayed to peers and by peers, since the start. */
  get counts(): { readonly out: number; readonly in: number } {
    return { out: this.#numbers[RELAYED_OUT]!, in: this.#numbers[RELAYED_IN]! };
  }

  startBatch(nowMs: number): void {
    this.#numbers[NOW_MS] = nowMs;
  }

  /** Counts a packet that a peer relayed to this MUX. */
  countReceived(): void {
    this.#numbers[RELAYED_IN]!++;
  }

  /** True if the packet's source is a MUX of the pool. */
  isFromPeer({ source0, source1, source2, source3 }: PacketHeader): boolean {
    return this.#tables.peers.find(source0, source1, source2, source3) >= 0;
  }

  /** Handles a message between MUXes. Returns `NO_FAULT` or the number of a drop reason. */
  receiveMessage(batch: PacketBatch, header: PacketHeader): number {
    return this.#channel.receive(batch, header, this.#numbers[NOW_MS]!);
  }

  /**
   * Returns the index of the peer that collects fragments between the packet's two addresses. -1: this MUX does. Silent
   * peers are skipped, because they stay in the pool while the Managers are down.
   */
  fragmentCollector(header: PacketHeader): number {
    const { hasher, peers } = this.#tables;
    if (peers.count < 2) return -1;
    const self = peers.findIpv4(this.#encapsulator.address);
    if (self < 0) return -1;
    let index = (hasher!.header(header, 0, header.protocol, FRAGMENT_HASH) >>> 0) % peers.count; // tables are loaded
    while (index !== self && this.#channel.isSilent(peers.muxIdAt(index), this.#numbers[NOW_MS]!))
      index = (index + 1) % peers.count;
    return index === self ? -1 : index;
  }

  /**
   * Relays a packet for which this MUX has no rule and no SNAT range: another MUX may have received them first. Returns
   * `NO_FAULT` or the number of a drop reason.
   */
  withoutOwner(batch: PacketBatch, header: PacketHeader, hash: number, now: number, out: PacketBatch): number {
    const { peers } = this.#tables;
    const self = peers.findIpv4(this.#encapsulator.address);
    if (peers.count < 2 || self < 0) return DROP.no_rule;
    const index = relayTarget(peers, self, hash, this.#isLeased, this.#numbers[NOW_MS]!);
    return index < 0 ? DROP.no_rule : this.send(batch, header, index, hash, now, out);
  }

  /** Returns the number of packets to closed ports that the kernel may pass to the process, to relay or refuse. */
  credit(now: number): number {
    const { peers, answers } = this.#tables;
    const hasPeers = peers.count > 1 && peers.findIpv4(this.#encapsulator.address) >= 0;
    return hasPeers || answers.size > 0 ? this.#limit.available(now) : 0;
  }

  /** Counts a packet to a closed port against the rate limit. False: the limit is exceeded. */
  takeCredit(now: number): boolean {
    return this.#limit.take(now);
  }

  /** Sends the packet to the peer with the index `position`. Returns `NO_FAULT` or the number of a drop reason. */
  send(
    batch: PacketBatch,
    header: PacketHeader,
    position: number,
    hash: number,
    now: number,
    out: PacketBatch,
  ): number {
    this.#numbers[RELAYED_OUT]!++;
    const { peers, dips } = this.#tables;
    const first = out.count;
    const drop = this.#encapsulator.send(
      batch,
      header,
      peers.words,
      position * 4,
      false,
      dips.tunnels.ofOthers,
      hash,
      now,
      out,
    );
    for (let index = first; drop === NO_FAULT && index < out.count; index++) markRelayed(out.view, out.offsets[index]!);
    return drop;
  }
}
