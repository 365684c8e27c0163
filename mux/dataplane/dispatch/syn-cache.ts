/**
 * SYN cache of the pools with least connections: counts each connection once, and sends copies of a SYN to one member.
 * The kernel's program uses the same memory (`mux/kernel/bpf/mux-dispatch.h`).
 *
 *     SYN -> half open --next segment--> open --FIN or RST--> free
 *
 * The table never grows: a SYN evicts the record at its index. The end of an evicted connection is not counted here;
 * the next report of its host corrects the count.
 *
 * A *rival* is a handshake whose five-tuple has a flow entry that is closed, or names another member. Among many SYNs
 * its record may be its only state, so for 5 to 10 s only a SYN that moves a flow evicts it. A SYN that would do so
 * stays at the member of its flow entry instead, if that member is ready.
 */
import { MUX_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { TCP_FIN, TCP_RST } from "../../../lib/packet/tcp.js";
import { FIRST_BYTES_MAX } from "../handshakes.js";
import { KERNEL_LAYOUT, type KernelMemory } from "../offload/kernel-memory.js";
import type { MemberLoads } from "./member-loads.js";

const { cached_syn: RECORD } = KERNEL_LAYOUT;
const { FREE, HALF_OPEN, OPEN } = MUX_BPF.enums.syn_stage;
const RECORDS = MUX_BPF.maps.syn_cache.entries;

/** Interval in ms of ageing `is_rival` from 1 to 2, and from 2 to 0. A rival is thus protected for 5 to 10 s. */
const AGEING_MS = 5_000;

/** A reset up to this many bytes before an open connection's ISN is an earlier one's: 17 s of Linux's ISN clock. */
const LATE_BYTES = 2 ** 28;

interface Rival {
  readonly member: number;
  readonly generation: number;
  readonly sequence: number;
}

/** Records are identified by the table hash of their flow (`flow-index.ts`). */
export class SynCache {
  readonly #words: Int32Array;
  readonly #loads: MemberLoads;
  #agedAt = 0;

  constructor(loads: MemberLoads, memory: KernelMemory | undefined) {
    this.#words = memory ? new Int32Array(memory.arrays.syn_cache) : new Int32Array(RECORDS * RECORD.words);
    this.#loads = loads;
  }

  /** Returns the member that got an earlier copy of this SYN, or `NOT_FOUND`. */
  memberOfCopy(tableHash: number, sequence: number): number {
    const at = this.#find(tableHash);
    const isCopy = at !== NOT_FOUND && this.#words[at + RECORD.sequence] === sequence;
    return isCopy ? this.#words[at + RECORD.member]! : NOT_FOUND;
  }

  /** True if the flow's connection is open at `member`. */
  isOpenAt(tableHash: number, member: number): boolean {
    const words = this.#words;
    const at = this.#find(tableHash);
    return at !== NOT_FOUND && words[at + RECORD.stage] === OPEN && words[at + RECORD.member] === member;
  }

  /** True if the flow's newest handshake, complete or not, has another ISN than `sequence`. */
  hasOtherIsn(tableHash: number, sequence: number): boolean {
    return this.#find(tableHash) !== NOT_FOUND && this.memberOfCopy(tableHash, sequence) === NOT_FOUND;
  }

  /** True if the record for this table hash has the half-open rival of another flow. */
  hasOtherRival(tableHash: number): boolean {
    const words = this.#words;
    const at = (tableHash & (RECORDS - 1)) * RECORD.words;
    const hasRival = words[at + RECORD.stage] === HALF_OPEN && words[at + RECORD.is_rival] !== 0;
    return hasRival && words[at + RECORD.table_hash] !== tableHash;
  }

  /** True if a reset belongs to an earlier connection than the one that is recorded at the member. */
  isLateReset(tableHash: number, sequence: number, member: number): boolean {
    const words = this.#words;
    const at = this.#find(tableHash);
    if (at === NOT_FOUND || words[at + RECORD.member] !== member) return false;
    const distanceMax = words[at + RECORD.stage] === HALF_OPEN ? FIRST_BYTES_MAX : ~LATE_BYTES >>> 0;
    return (sequence - words[at + RECORD.sequence]!) >>> 0 > distanceMax;
  }

  /** Records and counts a SYN to the member. Its flow entry names another member if `moves`, is closed if `reopens`. */
  begin(tableHash: number, sequence: number, member: number, generation: number, moves = false, reopens = false): void {
    if (this.memberOfCopy(tableHash, sequence) === member) return;
    const words = this.#words;
    const at = (tableHash & (RECORDS - 1)) * RECORD.words;
    this.#loads.begun(member);
    if (!moves && this.hasOtherRival(tableHash)) return;
    words[at + RECORD.table_hash] = tableHash;
    words[at + RECORD.sequence] = sequence;
    words[at + RECORD.member] = member;
    words[at + RECORD.generation] = generation;
    words[at + RECORD.stage] = HALF_OPEN;
    words[at + RECORD.is_rival] = Number(moves || reopens);
  }

  /** Returns the flow's half-open rival unless it is at `member`, else null. */
  rival(tableHash: number, member: number): Rival | null {
    const words = this.#words;
    const at = this.#find(tableHash);
    if (at === NOT_FOUND || words[at + RECORD.stage] !== HALF_OPEN || words[at + RECORD.is_rival] === 0) return null;
    if (words[at + RECORD.member] === member) return null;
    const word = (field: number): number => words[at + field]!;
    return { member: word(RECORD.member), generation: word(RECORD.generation), sequence: word(RECORD.sequence) };
  }

  /** Records a segment after the SYN. `hasSuccessor`: the same ports may have a handshake with another member. */
  follow(tableHash: number, tcpFlags: number, sequence: number, member: number, hasSuccessor: boolean): void {
    const words = this.#words;
    const at = this.#find(tableHash);
    if (at === NOT_FOUND) return;
    const isOfFormer = (sequence - words[at + RECORD.sequence]!) >>> 0 > FIRST_BYTES_MAX;
    if (words[at + RECORD.member] === member && words[at + RECORD.stage] === HALF_OPEN && isOfFormer) return;
    if (words[at + RECORD.member] !== member) {
      if (!hasSuccessor) words[at + RECORD.stage] = FREE;
      return;
    }
    const ends = (tcpFlags & (TCP_FIN | TCP_RST)) !== 0;
    if (words[at + RECORD.stage] === HALF_OPEN) this.#loads.opened(member);
    if (ends) this.#loads.closed(member);
    words[at + RECORD.stage] = ends ? FREE : OPEN;
  }

  tick(now: number): void {
    if (!this.#loads.counts || (now - this.#agedAt) >>> 0 < AGEING_MS) return;
    this.#agedAt = now;
    const words = this.#words;
    for (let at = RECORD.is_rival; at < words.length; at += RECORD.words)
      if (words[at] !== 0) words[at] = words[at] === 1 ? 2 : 0;
  }

  forget(isMeant: (member: number) => boolean): void {
    const words = this.#words;
    for (let at = 0; at < words.length; at += RECORD.words)
      if (words[at + RECORD.stage] !== FREE && isMeant(words[at + RECORD.member]!)) words[at + RECORD.stage] = FREE;
  }

  #find(tableHash: number): number {
    const at = (tableHash & (RECORDS - 1)) * RECORD.words;
    return this.#words[at + RECORD.table_hash] === tableHash && this.#words[at + RECORD.stage] !== FREE
      ? at
      : NOT_FOUND;
  }
}
