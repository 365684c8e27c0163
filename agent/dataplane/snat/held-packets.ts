/**
 * First packets of flows that wait for a SNAT port. Their number is limited, in total and per DIP, and so is their
 * time: 3 s, or 0 to 10 s as set on the VIP. When the DIP gets ports, they are sent in order of arrival. Otherwise the
 * backend gets an error (`answers.ts`). Of a TCP flow only the SYN waits, because the backend repeats it. Datagrams and
 * pings are not repeated, so up to `DATAGRAMS_MAX` of a flow wait.
 */
import { AgedQueues, NO_RECORD } from "../../../lib/dataplane/aged-queues.js";
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import { HELD_PACKET_BYTES, type HostLayout } from "../../../lib/dataplane/layouts.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { NOT_FOUND, WordIndex } from "../../../lib/dataplane/word-index.js";
import type { Addresses } from "../tables/addresses.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import type { HostPacket } from "../host-packet.js";

/** Longest time that a VIP may set, in s. Each whole second has its own queue. */
const SECONDS_MAX = 10;
/** Maximum number of datagrams of a flow that wait behind the first one. QUIC and RTP begin with several at once. */
const DATAGRAMS_MAX = 15;

/** Queue for VIPs without a time of their own. */
const DEFAULT_QUEUE = SECONDS_MAX + 1;

/** Time in ms that packets wait, by queue. */
export const holdLifetimesMs = (defaultMs: number): readonly number[] => [
  ...Array.from({ length: SECONDS_MAX + 1 }, (_, seconds) => seconds * 1_000),
  defaultMs,
];

/** Queue for the time that the VIP sets; undefined: default. */
export const holdQueue = (seconds: number | undefined): number =>
  seconds === undefined ? DEFAULT_QUEUE : Math.min(SECONDS_MAX, Math.ceil(seconds));

export class HeldPackets {
  /** Bytes of the packets. Record r has `lengths[r]` bytes at `offset(r)`. */
  readonly store: PacketBatch;
  readonly lengths: Uint32Array;
  readonly dipSlot: Uint32Array;
  readonly #queue: AgedQueues;
  readonly #flows: WordIndex;
  /** Number of datagrams that wait behind the one in this record. */
  readonly #behind: Uint8Array;
  readonly #perDip: Uint32Array;
  readonly #perDipMax: number;
  readonly #addresses: Addresses;

  constructor(layout: HostLayout, holdMs: number, addresses: Addresses) {
    this.#addresses = addresses;
    this.#queue = new AgedQueues(layout.held, holdLifetimesMs(holdMs));
    this.#flows = new WordIndex(layout.held);
    this.store = new PacketBatch({ packets: 1, bytes: Math.max(1, layout.held) * HELD_PACKET_BYTES });
    this.lengths = new Uint32Array(layout.held);
    this.dipSlot = new Uint32Array(layout.held);
    this.#behind = new Uint8Array(layout.held);
    this.#perDip = new Uint32Array(layout.dips);
    this.#perDipMax = layout.heldPerDip;
  }

  get size(): number {
    return this.#queue.size;
  }

  /** Remotes of a DIP's packets that wait for a port of this protocol. Walks all waiting packets: only for control. */
  waiting(dipSlot: number, protocol: number): readonly number[] {
    const remotes: number[] = [];
    for (let record = this.oldest(); record !== NOT_FOUND; record = this.newer(record)) {
      const isTcp = this.#flows.keys[record * 4 + 3]! >>> 24 === PROTOCOL_TCP;
      if (this.dipSlot[record] === dipSlot && isTcp === (protocol === PROTOCOL_TCP)) remotes.push(this.remote(record));
    }
    return remotes;
  }

  remote(record: number): number {
    return this.#flows.keys[record * 4 + 1]!; // the record is in use
  }

  offset(record: number): number {
    return record * HELD_PACKET_BYTES;
  }

  /** True if a packet of the same flow waits already. */
  isHeld(packet: HostPacket): boolean {
    return this.#find(packet) !== NOT_FOUND;
  }

  /** Queues a further datagram of a flow whose first one is already waiting. False: the packet is not queued. */
  holdBehind(packet: HostPacket, seconds: number | undefined, nowMs: number): boolean {
    const first = this.#find(packet);
    if (packet.inner.protocol === PROTOCOL_TCP || this.#behind[first]! >= DATAGRAMS_MAX) return false;
    if (!this.hold(packet, seconds, nowMs)) return false;
    this.#behind[first]!++;
    return true;
  }

  #find({ inner, source, destination, slot }: HostPacket): number {
    const ports = (inner.sourcePort << 16) | inner.destinationPort;
    const word = (inner.protocol << 24) | slot;
    return this.#flows.find(mixWords(source, destination, ports, word), source, destination, ports, word);
  }

  /** Keeps a copy of the packet. False: there is no room, or the packet is too long. */
  hold(packet: HostPacket, seconds: number | undefined, nowMs: number): boolean {
    const { batch, inner, source, destination, slot } = packet;
    if (inner.totalBytes > HELD_PACKET_BYTES || this.#perDip[slot]! >= this.#perDipMax) return false;
    const record = this.#queue.add(holdQueue(seconds), nowMs);
    if (record === NO_RECORD) return false;
    const ports = (inner.sourcePort << 16) | inner.destinationPort;
    const word = (inner.protocol << 24) | slot;
    this.#flows.insert(record, mixWords(source, destination, ports, word), source, destination, ports, word);
    this.#addresses.keep(source);
    this.#addresses.keep(destination);
    this.store.copyIn(batch, inner.offset, this.offset(record), inner.totalBytes);
    this.lengths[record] = inner.totalBytes;
    this.#behind[record] = 0;
    this.dipSlot[record] = slot;
    this.#perDip[slot]!++;
    return true;
  }

  /**
   * First packet in the order of queues, and in each queue of arrival; or `NOT_FOUND`. `newer` returns the next one.
   */
  oldest(): number {
    return this.#oldestFrom(0);
  }

  newer(record: number): number {
    const next = this.#queue.newer(record);
    return next !== NOT_FOUND ? next : this.#oldestFrom(this.#queue.queueOf[record]! + 1);
  }

  /** Packet that has waited for its whole time, or `NOT_FOUND`. */
  expired(nowMs: number): number {
    for (let queue = 0; queue <= DEFAULT_QUEUE; queue++) {
      const record = this.#queue.expired(queue, nowMs);
      if (record !== NOT_FOUND) return record;
    }
    return NOT_FOUND;
  }

  #oldestFrom(first: number): number {
    for (let queue = first; queue <= DEFAULT_QUEUE; queue++) {
      const record = this.#queue.oldest(queue);
      if (record !== NOT_FOUND) return record;
    }
    return NOT_FOUND;
  }

  remove(record: number): void {
    const { keys } = this.#flows;
    this.#addresses.release(keys[record * 4]!); // the record is in use
    this.#addresses.release(keys[record * 4 + 1]!);
    this.#flows.remove(record);
    this.#queue.free(record);
    this.#perDip[this.dipSlot[record]!]!--;
  }
}
