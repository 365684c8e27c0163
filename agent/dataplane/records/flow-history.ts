/**
 * History of each open flow: its times, bytes and repeated segments. `flow-record.ts` makes a readable record of it,
 * and keeps it when the flow ends.
 *
 * Every packet of a flow updates its history, so all words that a packet needs lie in one cache line. Side 0 is
 * the remote, side 1 the backend of this host. Times are ms modulo 2^32. Most are kept as the time since the first
 * packet plus 1; 0 means that it has not happened.
 */
import type { RecordAllocator } from "../../../lib/dataplane/record-allocator.js";
import type { PacketHeader } from "../../../lib/packet/header.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { TCP_FIN, TCP_SEQUENCE, TCP_SYN } from "../../../lib/packet/tcp.js";
import type { SegmentSummary } from "../offload/segment-summary.js";

export const REMOTE = 0;
export const BACKEND = 1;

const SHIFT = 4; // log2 of the 16 words per flow in `#words`, which every packet updates
/** Packets of a side times `PACKET`, plus their bytes, as far as they are not in the totals yet. */
const COUNTED = 0; // two words, for the remote and the backend; likewise the other fields of a side
const LAST = 2;
/** TCP sequence number after the last byte that a side has sent. */
const SENT_UP_TO = 4;
/** Longest time in ms without a packet, times 16, and the flags below. */
const STATE = 6;
/** Packets of one side since the last one of the other: positive for the remote, negative for the backend. */
const UNANSWERED = 7;
const FIRST = 8;
const OPENED = 9;
const FIRST_BYTE = 10;
const PAUSE_END = 12;
const CLOSED = 13;
/** Number of the backend's SYN-ACKs, and the acknowledgement number that the last one expects. */
const SYN_ACKS = 14;
const SYN_ACK_END = 15;

/**
 * One addition counts a packet and its bytes. After 128 packets the word is negative and is added to the totals. Until
 * then the bytes, at most 65,535 per packet, cannot overflow into the packet count.
 */
const PACKET_SHIFT = 24;
const PACKET = 1 << PACKET_SHIFT;

// Offsets in `#rare`, 16 words per flow for rare events. The first four fields have one word for each side.
const PACKETS = 0;
const BYTES = 2;
const HIGH_BYTES = 4;
const REPEATED = 6;
const PAUSE_BEFORE_CLOSE = 8;
const MUX = 9;
const DROPPED = 10;
/** Length of the last repeated packet of each side, 16 bits each. */
const REPEATED_BYTES = 11;
/** Two words: fragments of each side that are not the first of their datagram. */
const LATER_FRAGMENTS = 12;
/** 1 once a datagram of the flow was fragmented. */
const IS_FRAGMENTED = 14;

// Flags in STATE, for the remote. Shifted left by one bit, they are those of the backend.
const HAS_DATA = 1;
const HAS_SENT = 4;
const HAS_ALL = HAS_DATA | HAS_SENT;
const FLAGS = 0xf;
const PAUSE_MAX_MS = 0x7ff_ffff;

const HIGH = 0x1_0000_0000;

/** Time in ms without a packet after which a side counts as silent. ACKs take at most 500 ms (RFC 1122 §4.2.3.2). */
const SILENT_MS = 1_000;

/** Time differences from this value up to 2^32 are negative ones that have wrapped around. */
const BEFORE_FIRST = HIGH - 60_000;

/**
 * Time in ms from a difference of two times modulo 2^32. The kernel's clock is some ms late. A packet may therefore
 * seem older than the first one of its flow, which counts as 0.
 */
export function msFrom(difference: number): number {
  const ms = difference >>> 0;
  return ms < BEFORE_FIRST ? ms : 0;
}

/** Readable history. Times in ms are since the first packet; null: it has not happened. */
export interface FlowTimes {
  readonly openedMs: number | null;
  /** Time of the first FIN, or of the reset. */
  readonly closedMs: number | null;
  /** Time without a packet before that. */
  readonly pauseBeforeCloseMs: number;
  readonly longestPauseMs: number;
  readonly longestPauseEndMs: number;
}

export class FlowHistory {
  readonly #words: Int32Array;
  readonly #rare: Int32Array;
  /** False: only packets, bytes and the remote's sequence numbers are recorded. */
  readonly #isOn: boolean;

  constructor(entries: RecordAllocator, isOn: boolean) {
    this.#isOn = isOn;
    this.#words = entries.column(Int32Array, 1 << SHIFT);
    this.#rare = entries.column(Int32Array, 1 << SHIFT);
  }

  /** Begins the history of a new flow. */
  begin(entry: number, nowMs: number): void {
    const at = entry << SHIFT;
    const words = this.#words;
    words.fill(0, at, at + (1 << SHIFT));
    this.#rare.fill(0, at, at + (1 << SHIFT));
    words[at + FIRST] = nowMs;
    words[at + LAST] = nowMs;
    words[at + LAST + 1] = nowMs;
  }

  /** Counts a packet. `view` has its bytes. Call it after the flow's TCP state was updated. */
  count(entry: number, side: number, header: PacketHeader, view: DataView, nowMs: number): void {
    const words = this.#words;
    const at = entry << SHIFT;
    const { totalBytes } = header;
    const counted = (words[at + COUNTED + side]! + PACKET + totalBytes) | 0; // an entry in use, also below
    words[at + COUNTED + side] = counted;
    if (counted < 0) this.#total(at, side);
    const now = nowMs | 0;
    const state = words[at + STATE]!;
    if (this.#isOn) {
      const longestMs = state >> 4;
      if (((now - words[at + LAST]!) | 0) > longestMs && ((now - words[at + LAST + 1]!) | 0) > longestMs)
        this.quiet(entry, now);
      words[at + LAST + side] = now;
      const run = words[at + UNANSWERED]!;
      words[at + UNANSWERED] = side === REMOTE ? (run > 0 ? run + 1 : 1) : run < 0 ? run - 1 : -1;
    } else if (side === BACKEND) return;

    const dataBytes = header.offset + totalBytes - header.payloadOffset;
    const flags = state >> side;
    if (header.protocol !== PROTOCOL_TCP) {
      if (dataBytes > 0 && (flags & HAS_DATA) === 0) this.#first(at, side, HAS_DATA, now);
      return;
    }
    const sentBytes = (header.tcpFlags & (TCP_SYN | TCP_FIN)) === 0 ? dataBytes : dataBytes + 1;
    if (sentBytes <= 0 && (flags & HAS_SENT) !== 0) return;
    const upTo = (view.getInt32(header.transportOffset + TCP_SEQUENCE) + sentBytes) | 0;
    if (((upTo - words[at + SENT_UP_TO + side]!) | 0) > 0 || (flags & HAS_SENT) === 0)
      words[at + SENT_UP_TO + side] = upTo;
    else this.#repeated(at, side, totalBytes);
    if ((flags & HAS_ALL) !== HAS_ALL) this.#first(at, side, dataBytes > 0 ? HAS_ALL : HAS_SENT, now);
  }

  /** Counts the further segments of a packet that the kernel has coalesced. `segmentBytes`: payload bytes of each. */
  countJoined(entry: number, side: number, header: PacketHeader, segmentBytes: number): void {
    const headerBytes = header.payloadOffset - header.offset;
    const further = Math.ceil((header.totalBytes - headerBytes) / segmentBytes) - 1;
    if (further > 0) this.#add(entry << SHIFT, side, further, further * headerBytes);
  }

  /** Moves the counted packets and bytes of the side to its totals. */
  #total(at: number, side: number): void {
    const counted = this.#words[at + COUNTED + side]!;
    this.#words[at + COUNTED + side] = 0;
    this.#add(at, side, counted >>> PACKET_SHIFT, counted & (PACKET - 1));
  }

  #add(at: number, side: number, packets: number, bytes: number): void {
    const rare = this.#rare;
    rare[at + PACKETS + side]! += packets;
    const sum = (rare[at + BYTES + side]! >>> 0) + bytes;
    rare[at + BYTES + side] = sum;
    rare[at + HIGH_BYTES + side]! += Math.floor(sum / HIGH);
  }

  /** Time in ms from the last packet of either side to `untilMs`. It is 0 if the kernel has reported a later packet. */
  pauseMs(entry: number, untilMs: number): number {
    const at = (entry << SHIFT) + LAST;
    const until = untilMs | 0;
    return Math.max(0, Math.min((until - this.#words[at]!) | 0, (until - this.#words[at + 1]!) | 0));
  }

  #trackPause(at: number, pauseMs: number, endMs: number): void {
    const words = this.#words;
    const state = words[at + STATE]!;
    if (pauseMs <= state >> 4) return;
    words[at + STATE] = (Math.min(pauseMs, PAUSE_MAX_MS) << 4) | (state & FLAGS);
    words[at + PAUSE_END] = this.#since(at, endMs);
  }

  /** Records that the side has sent its first segment, or its first data. */
  #first(at: number, side: number, what: number, now: number): void {
    const words = this.#words;
    const flags = what << side;
    if ((flags & ~words[at + STATE]! & (HAS_DATA << side)) !== 0) words[at + FIRST_BYTE + side] = this.#since(at, now);
    words[at + STATE]! |= flags;
  }

  #repeated(at: number, side: number, bytes: number): void {
    const rare = this.#rare;
    rare[at + REPEATED + side]!++;
    const shift = side << 4;
    rare[at + REPEATED_BYTES] = (rare[at + REPEATED_BYTES]! & ~(0xffff << shift)) | (bytes << shift);
  }

  /**
   * Counts packets of one side that the kernel has forwarded. `lastMs`: time of the newest one, of either side.
   * `isAnswered`: the other side has sent some, too.
   */
  countFromKernel(
    entry: number,
    side: number,
    packets: number,
    bytes: number,
    lastMs: number,
    isAnswered: boolean,
  ): void {
    if (packets === 0) return;
    const words = this.#words;
    const at = entry << SHIFT;
    this.#add(at, side, packets, bytes);
    words[at + LAST + side] = lastMs;
    const run = words[at + UNANSWERED]!;
    if (isAnswered) words[at + UNANSWERED] = 0;
    else words[at + UNANSWERED] = side === REMOTE ? Math.max(run, 0) + packets : Math.min(run, 0) - packets;
  }

  /** Counts the segments of a summary. `closes`: it has the first FIN of the connection. */
  countSummary(entry: number, summary: SegmentSummary, closes: boolean): void {
    const words = this.#words;
    const at = entry << SHIFT;
    const { run, pauseMs } = summary;
    const isAnswered = summary.packets(REMOTE) > 0 && summary.packets(BACKEND) > 0;
    for (let side = REMOTE; side <= BACKEND; side++) {
      if (summary.packets(side) === 0) continue;
      this.countFromKernel(entry, side, summary.packets(side), summary.bytes(side), summary.lastMs(side), isAnswered);
      words[at + SENT_UP_TO + side] = summary.next(side);
      words[at + STATE]! |= HAS_SENT << side;
      if (summary.hasData(side)) this.hasData(entry, side, summary.dataMs(side));
    }
    if (!this.#isOn) return;
    if (isAnswered) words[at + UNANSWERED] = run;
    this.#trackPause(at, pauseMs, summary.pauseEndMs);
    if (!closes) return;
    words[at + CLOSED] = this.#since(at, summary.closedMs);
    this.#rare[at + PAUSE_BEFORE_CLOSE] = summary.pauseBeforeCloseMs;
  }

  /** Records that the flow was idle until `untilMs`, which may be its longest pause. */
  quiet(entry: number, untilMs: number): void {
    if (this.#isOn) this.#trackPause(entry << SHIFT, this.pauseMs(entry, untilMs), untilMs | 0);
  }

  /** Records that the kernel has forwarded payload of this side. `atMs`: time of the newest packet. */
  hasData(entry: number, side: number, atMs: number): void {
    const at = entry << SHIFT;
    if (this.#isOn && (this.#words[at + STATE]! & (HAS_DATA << side)) === 0) this.#first(at, side, HAS_ALL, atMs);
  }

  /** Returns the sequence number after the side's last byte. The backend's is tracked only if flow records are on. */
  sentUpTo(entry: number, side: number): number {
    return this.#words[(entry << SHIFT) + SENT_UP_TO + side]!;
  }

  setSentUpTo(entry: number, side: number, upTo: number): void {
    this.#words[(entry << SHIFT) + SENT_UP_TO + side] = upTo;
  }

  /**
   * Sets the side's `sentUpTo` to what the other side has acknowledged, after packets that the kernel has forwarded. If
   * it grows, those packets had payload, and the result is true. `lastMs`: time of the newest one.
   */
  acknowledged(entry: number, side: number, upTo: number, lastMs: number): boolean {
    const hasGrown = this.hasSent(entry, side) && ((upTo - this.sentUpTo(entry, side)) | 0) > 0;
    if (hasGrown) this.hasData(entry, side, lastMs);
    this.setSentUpTo(entry, side, upTo);
    return hasGrown;
  }

  /** Records a SYN-ACK of the backend with this sequence number. */
  sentSynAck(entry: number, sequence: number): void {
    this.#words[(entry << SHIFT) + SYN_ACKS]!++;
    this.#words[(entry << SHIFT) + SYN_ACK_END] = sequence + 1;
  }

  /** True once a segment of the side has been counted. Until then its `sentUpTo` is unknown. */
  hasSent(entry: number, side: number): boolean {
    return ((this.#words[(entry << SHIFT) + STATE]! >> side) & HAS_SENT) !== 0;
  }

  hasSentData(entry: number, side: number): boolean {
    return ((this.#words[(entry << SHIFT) + STATE]! >> side) & HAS_DATA) !== 0;
  }

  hasSynAck(entry: number): boolean {
    return this.#words[(entry << SHIFT) + SYN_ACKS]! > 0;
  }

  /** True if `ack` acknowledges exactly the backend's last SYN-ACK. */
  fitsSynAck(entry: number, ack: number): boolean {
    return this.hasSynAck(entry) && (ack | 0) === this.#words[(entry << SHIFT) + SYN_ACK_END];
  }

  /** True if `ack` acknowledges the backend's last SYN-ACK, and fewer than `bytes` bytes after it. */
  followsSynAck(entry: number, ack: number, bytes: number): boolean {
    return (ack - this.#words[(entry << SHIFT) + SYN_ACK_END]!) >>> 0 < bytes;
  }

  /** True if the backend has sent SYN-ACKs and nothing else, and `ack` does not acknowledge the last one. */
  awaitsOtherAck(entry: number, ack: number): boolean {
    const synAcks = this.#words[(entry << SHIFT) + SYN_ACKS]!;
    return (
      synAcks > 0 && synAcks === this.packets(entry, BACKEND) && ack !== this.#words[(entry << SHIFT) + SYN_ACK_END]
    );
  }

  /** Records the end of the handshake. Its duration is at least 1 ms if this host saw it (`wasSeen`), else may be 0. */
  opened(entry: number, nowMs: number, wasSeen: boolean): void {
    const at = entry << SHIFT;
    if (!this.#isOn || this.#words[at + OPENED] !== 0) return;
    this.#words[at + OPENED] = Math.max(this.#since(at, nowMs), wasSeen ? 2 : 1);
  }

  /** Records the first FIN, or a reset, and the pause before it. Call it before the packet is counted. */
  closed(entry: number, nowMs: number, pauseMs = this.pauseMs(entry, nowMs)): void {
    if (!this.#isOn) return;
    const at = entry << SHIFT;
    this.#words[at + CLOSED] = this.#since(at, nowMs);
    this.#rare[at + PAUSE_BEFORE_CLOSE] = pauseMs;
    this.#trackPause(at, pauseMs, nowMs | 0);
  }

  /** Counts a fragment other than the first as a packet. Its bytes are not counted. */
  countFragment(entry: number, side: number): void {
    this.#rare[(entry << SHIFT) + PACKETS + side]!++;
    this.#rare[(entry << SHIFT) + LATER_FRAGMENTS + side]!++;
  }

  /** Marks the flow as having fragmented datagrams. */
  fragmented(entry: number): void {
    this.#rare[(entry << SHIFT) + IS_FRAGMENTED] = 1;
  }

  isFragmented(entry: number): boolean {
    return this.#rare[(entry << SHIFT) + IS_FRAGMENTED] === 1;
  }

  /** True if the remote has sent as many datagrams as the backend. A fragmented datagram counts once. */
  hasAllAnswers(entry: number): boolean {
    const at = (entry << SHIFT) + LATER_FRAGMENTS;
    const answers = this.packets(entry, REMOTE) - this.#rare[at + REMOTE]!;
    return answers >= this.packets(entry, BACKEND) - this.#rare[at + BACKEND]!;
  }

  /** Records the MUX that sent the first packet. `mux`: its address number (`addresses.ts`). */
  cameBy(entry: number, mux: number): void {
    if (this.#isOn) this.#rare[(entry << SHIFT) + MUX] = mux;
  }

  /** Counts a packet of the flow that this host has dropped. */
  dropped(entry: number): void {
    if (this.#isOn) this.#rare[(entry << SHIFT) + DROPPED]!++;
  }

  packets(entry: number, side: number): number {
    const at = entry << SHIFT;
    return (this.#rare[at + PACKETS + side]! + (this.#words[at + COUNTED + side]! >>> PACKET_SHIFT)) >>> 0;
  }

  // ---- for records ----

  bytes(entry: number, side: number): number {
    const at = entry << SHIFT;
    const total = this.#rare[at + HIGH_BYTES + side]! * HIGH + (this.#rare[at + BYTES + side]! >>> 0);
    return total + (this.#words[at + COUNTED + side]! & (PACKET - 1));
  }

  /** Time since the first packet, in ms. */
  ageMs(entry: number, nowMs: number): number {
    return msFrom((nowMs | 0) - this.#words[(entry << SHIFT) + FIRST]!);
  }

  /** Time of the side's last packet in ms since the first packet of the flow. */
  lastMs(entry: number, side: number): number | null {
    const at = entry << SHIFT;
    return this.packets(entry, side) === 0 ? null : msFrom(this.#words[at + LAST + side]! - this.#words[at + FIRST]!);
  }

  /** Time of the side's first byte of data in ms since the first packet of the flow. */
  firstByteMs(entry: number, side: number): number | null {
    return this.#time(entry, FIRST_BYTE + side);
  }

  repeated(entry: number, side: number): number {
    return this.#rare[(entry << SHIFT) + REPEATED + side]!;
  }

  /** Length of the last packet that the side has repeated; 0: none. */
  repeatedBytes(entry: number, side: number): number {
    return (this.#rare[(entry << SHIFT) + REPEATED_BYTES]! >>> (side << 4)) & 0xffff;
  }

  /** Number of packets of the side since the last one of the other side. */
  unanswered(entry: number, side: number): number {
    const run = this.#words[(entry << SHIFT) + UNANSWERED]!;
    return Math.max(0, side === REMOTE ? run : -run);
  }

  /** True if one side has sent at least two packets in a row, and the other has been silent for a second. */
  lacksAnswer(entry: number, nowMs: number): boolean {
    if (!this.#isOn) return false;
    const at = entry << SHIFT;
    const run = this.#words[at + UNANSWERED]!;
    const silent = run > 0 ? BACKEND : REMOTE;
    return Math.abs(run) > 1 && (((nowMs | 0) - this.#words[at + LAST + silent]!) | 0) >= SILENT_MS;
  }

  /** Number of the MUX's address; 0: unknown. */
  mux(entry: number): number {
    return this.#rare[(entry << SHIFT) + MUX]!;
  }

  drops(entry: number): number {
    return this.#rare[(entry << SHIFT) + DROPPED]!;
  }

  times(entry: number): FlowTimes {
    return {
      openedMs: this.#time(entry, OPENED),
      closedMs: this.#time(entry, CLOSED),
      pauseBeforeCloseMs: this.#rare[(entry << SHIFT) + PAUSE_BEFORE_CLOSE]!,
      longestPauseMs: this.#words[(entry << SHIFT) + STATE]! >> 4,
      longestPauseEndMs: this.#time(entry, PAUSE_END) ?? 0,
    };
  }

  #since(at: number, nowMs: number): number {
    return ((nowMs | 0) - this.#words[at + FIRST]! + 1) | 0;
  }

  #time(entry: number, word: number): number | null {
    const value = this.#words[(entry << SHIFT) + word]!;
    return value === 0 ? null : msFrom(value - 1);
  }
}
