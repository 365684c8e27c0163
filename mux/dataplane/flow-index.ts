/**
 * Finds the entries of the flow table by their keys, as the kernel's program does (`mux/kernel/bpf/mux-entries.h`).
 *
 *     table hash --> group --> tags     [ t0 t1 t2 t3 t4 t5 t6 | overflow ]    8 bytes; a tag of 0 is a free entry
 *                              entries  [ e0 e1 e2 e3 e4 e5 e6 ]               32 bytes each
 *
 * The *table hash* of a flow costs a fraction of the flow hash. It is keyed, so clients cannot predict it. It
 * selects a group, a tag, and a bit of `overflow`. The tags of a million flows fit a processor's cache. So a flow with
 * an entry costs one read of main memory, and most flows without one cost none.
 *
 * Invariants
 * (I1) An entry never moves, except in `resize`, so a concurrent look-up by the program cannot miss it.
 * (I2) A flow that finds its group full sets its overflow bit there, and tries another. The last to leave clears it.
 * (I3) The tag is written last, and makes the entry valid.
 */
import { assert } from "../../lib/core/assert.js";
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import {
  CLIENT_HIGH,
  CLIENT_LOW,
  ENTRY_SHIFT,
  GENERATION,
  HAS_OPENED,
  MEMBER,
  PORTS,
  PROTOCOL_AND_HASH,
  PROTOCOL_SHIFT,
  VIP,
} from "./flow-record.js";
import type { KernelMemory } from "./offload/kernel-memory.js";
import { ENTRIES_IN_GROUP, flowGroupsFor } from "./table-sizes.js";

const GROUP_BYTES = 8;
const OVERFLOW_AT = ENTRIES_IN_GROUP;
/** Number of groups that a flow tries. In a full table, fewer than one flow in a billion finds no room in them. */
const PROBES_MAX = 32;
/** Overflow counts saturate at this value, and are never decremented from it. */
const COUNT_MAX = 255;

const tagOf = (tableHash: number): number => (((tableHash & 0xfff) * 255) >> 12) + 1;
const nextProbe = (probe: number): number => (Math.imul(probe, 0x915f_77f5) + 1) | 0;
const groupOfEntry = (entry: number): number => (entry / ENTRIES_IN_GROUP) | 0;
/** Index of the 64-bit word that holds an entry's `MEMBER` and `GENERATION`. */
const stateAt = (entry: number): number => ((entry << ENTRY_SHIFT) + MEMBER) >> 1;

/** A client's address. */
export type Source = Pick<PacketHeader, "source0" | "source1" | "source2" | "source3">;

export class FlowIndex {
  entries!: Int32Array;
  #tags!: Uint8Array;
  #tagWords!: Int32Array;
  readonly #ordered: KernelMemory["ordered"] | null;
  #groups: number;
  /** For each `overflow` bit of each group: the number of flows that have set it and are stored in another group. */
  #overflows: Uint8Array;
  /** First 64 bits of each entry's source address. Never written while all clients use IPv4, which saves memory. */
  #prefixes: Int32Array;
  #key0 = 0;
  #key1 = 0;
  /** From `resize` until `catchUp`: the former entries as they were copied, and their new numbers. */
  #copied: { readonly copies: Int32Array; readonly numbers: Int32Array } | null = null;

  /** `room`: number of flows. `memory` null: the kernel forwards nothing by itself. */
  constructor(room: number, memory: KernelMemory | null) {
    this.#groups = flowGroupsFor(room);
    this.#allocate(memory?.arrays);
    this.#ordered = memory?.ordered ?? null;
    this.#overflows = new Uint8Array(this.#groups * GROUP_BYTES);
    this.#prefixes = new Int32Array(2 * this.end);
  }

  /** Number of entries, free ones included. */
  get end(): number {
    return this.#groups * ENTRIES_IN_GROUP;
  }

  /** Sets the site's key of the flow hash, 8 bytes. The index must be empty. */
  setKey(key: Uint8Array): void {
    const view = new DataView(key.buffer, key.byteOffset, key.byteLength);
    this.#key0 = view.getInt32(0, true);
    this.#key1 = view.getInt32(4, true);
  }

  tableHashOf(source: Source, vipId: number, ports: number, protocol: number): number {
    return this.#tableHash(this.#clientHigh(source), this.#clientLow(source), vipId, ports, protocol);
  }

  tableHashAt(entry: number): number {
    return this.#tableHashIn(this.entries, entry << ENTRY_SHIFT);
  }

  /** Returns the entry, or `NOT_FOUND`. */
  find(source: Source, vipId: number, ports: number, protocol: number): number {
    const { entries } = this;
    const tags = this.#tags;
    const high = this.#clientHigh(source);
    const low = this.#clientLow(source);
    const tableHash = this.#tableHash(high, low, vipId, ports, protocol);
    const tag = tagOf(tableHash);
    for (let probe = tableHash, left = PROBES_MAX; left > 0; probe = nextProbe(probe), left--) {
      const group = this.#groupOf(probe);
      for (let index = 0; index < ENTRIES_IN_GROUP; index++) {
        if (tags[group * GROUP_BYTES + index] !== tag) continue;
        const entry = group * ENTRIES_IN_GROUP + index;
        const at = entry << ENTRY_SHIFT;
        if (
          entries[at + CLIENT_LOW] === low &&
          entries[at + CLIENT_HIGH] === high &&
          entries[at + PORTS] === ports &&
          entries[at + VIP] === vipId &&
          entries[at + PROTOCOL_AND_HASH]! >>> PROTOCOL_SHIFT === protocol
        )
          return entry;
      }
      if ((tags[group * GROUP_BYTES + OVERFLOW_AT]! & (1 << (tableHash & 7))) === 0) break;
    }
    return NOT_FOUND;
  }

  /** Adds an entry for a flow that has none, and returns it. `NOT_FOUND`: no room. `member`: the `MEMBER` word. */
  add(
    hash: number,
    source: Source,
    vipId: number,
    ports: number,
    protocol: number,
    member: number,
    generation: number,
  ): number {
    const high = this.#clientHigh(source);
    const low = this.#clientLow(source);
    const tableHash = this.#tableHash(high, low, vipId, ports, protocol);
    const entry = this.#freeEntry(tableHash);
    if (entry === NOT_FOUND) return NOT_FOUND;
    const { entries } = this;
    const at = entry << ENTRY_SHIFT;
    entries[at + MEMBER] = member;
    entries[at + GENERATION] = generation;
    entries[at + CLIENT_LOW] = low;
    entries[at + CLIENT_HIGH] = high;
    entries[at + PORTS] = ports;
    entries[at + PROTOCOL_AND_HASH] = (protocol << PROTOCOL_SHIFT) | (hash & ((1 << PROTOCOL_SHIFT) - 1));
    entries[at + VIP] = vipId;
    this.#setPrefix(entry, source.source0, source.source1);
    this.#link(entry, tableHash);
    return entry;
  }

  remove(entry: number): void {
    const tableHash = this.tableHashAt(entry);
    this.#tags[entry + groupOfEntry(entry)] = 0;
    this.entries[(entry << ENTRY_SHIFT) + VIP] = 0; // clears the key: the eBPF program may still read a free entry
    this.#countOverflows(entry, tableHash, -1);
  }

  has(entry: number): boolean {
    return entry < this.end && this.#tags[entry + groupOfEntry(entry)] !== 0;
  }

  /** Returns the first entry in use at or after `from`, or `end`. */
  next(from: number): number {
    const tags = this.#tags;
    const words = this.#tagWords;
    for (let group = groupOfEntry(from); group < this.#groups; group++) {
      if ((words[2 * group]! | words[2 * group + 1]!) === 0) continue;
      const first = group * ENTRIES_IN_GROUP;
      for (let entry = Math.max(from, first); entry < first + ENTRIES_IN_GROUP; entry++)
        if (tags[entry + group] !== 0) return entry;
    }
    return this.end;
  }

  sourceOf(entry: number): readonly [number, number, number, number] {
    const at = entry << ENTRY_SHIFT;
    const [source0, source1] = [this.#prefixes[2 * entry]!, this.#prefixes[2 * entry + 1]!];
    const [source2, source3] = [this.entries[at + CLIENT_HIGH]!, this.entries[at + CLIENT_LOW]!];
    const folded = { source0, source1, source2, source3 };
    return [source0, source1, this.#clientHigh(folded), this.#clientLow(folded)]; // XOR again restores the address
  }

  /**
   * Gives the index room for another number of flows. `remap` replaces its memory by one that the program does not read
   * yet. Returns the new number of each former entry.
   */
  resize(room: number, size: number, remap: () => void): Int32Array {
    const { entries } = this;
    const [numbers, prefixes] = [new Int32Array(this.end).fill(NOT_FOUND), this.#prefixes];
    const copies = new Int32Array(size << ENTRY_SHIFT);
    for (let entry = this.next(0), count = 0; entry < this.end; entry = this.next(entry + 1)) {
      copyEntry(entries, entry, copies, count);
      numbers[entry] = count++;
    }
    remap();
    this.#groups = flowGroupsFor(room);
    if (this.#ordered === null) this.#allocate();
    // Clear the whole new table: the memory page in which the former table ended may have stale data behind that end.
    this.#tags.fill(0, 0, this.#groups * GROUP_BYTES);
    this.entries.fill(0, 0, this.end << ENTRY_SHIFT);
    this.#overflows = new Uint8Array(this.#groups * GROUP_BYTES);
    this.#prefixes = new Int32Array(2 * this.end);
    // Groups are ordered by table hash in both tables, so these writes are nearly sequential.
    for (let former = 0; former < numbers.length; former++) {
      const copy = numbers[former]!;
      if (copy === NOT_FOUND) continue;
      const tableHash = this.#tableHashIn(copies, copy << ENTRY_SHIFT);
      const entry = (numbers[former] = this.#freeEntry(tableHash));
      assert(entry !== NOT_FOUND, "a table of another size is at most two thirds full");
      copyEntry(copies, copy, this.entries, entry);
      this.#setPrefix(entry, prefixes[2 * former]!, prefixes[2 * former + 1]!);
      this.#link(entry, tableHash);
    }
    if (this.#ordered !== null) this.#copied = { copies, numbers };
    return numbers;
  }

  /**
   * Applies the moves and marks that the replaced programs have written to `formerEntries` since `resize`, because
   * their reports may be lost. An entry that the new programs have changed stays as it is, unless they only opened it.
   */
  catchUp(formerEntries: ArrayBuffer): void {
    if (this.#copied === null) return;
    const { copies, numbers } = this.#copied;
    const [before, latest] = [new BigInt64Array(copies.buffer), new BigInt64Array(formerEntries)];
    const states = new BigInt64Array(this.entries.buffer);
    this.#copied = null;
    for (let former = 0, copy = 0; former < numbers.length; former++) {
      if (numbers[former] === NOT_FOUND) continue;
      const [copied, state] = [before[stateAt(copy++)]!, latest[stateAt(former)]!];
      if (state === copied) continue;
      for (const mark of [0n, BigInt(HAS_OPENED >>> 0)])
        this.#ordered?.compareExchange(states, stateAt(numbers[former]!), copied | mark, state | mark);
    }
  }

  /**
   * With `#clientLow`, compresses a source address to 64 bits: its last 64, XORed with a keyed hash of the first 64
   * unless those are 0. Two clients collide only if they are in different IPv6 networks and their ports are equal, too.
   */
  #clientHigh({ source0, source1, source2 }: Source): number {
    return (source0 | source1) === 0 ? source2 : source2 ^ mixWords(source0 ^ this.#key0, source1, 0, 0);
  }

  #clientLow({ source0, source1, source3 }: Source): number {
    return (source0 | source1) === 0 ? source3 : source3 ^ mixWords(source1 ^ this.#key1, source0, 0, 0);
  }

  /** Uses the kernel's shared arrays if given, and otherwise allocates memory for the present size. */
  #allocate(arrays?: KernelMemory["arrays"]): void {
    const tags = arrays?.flow_tags ?? new ArrayBuffer(this.#groups * GROUP_BYTES);
    this.entries = arrays ? new Int32Array(arrays.flow_entries) : new Int32Array(this.end << ENTRY_SHIFT);
    this.#tags = new Uint8Array(tags);
    this.#tagWords = new Int32Array(tags);
  }

  #tableHash(high: number, low: number, vipId: number, ports: number, protocol: number): number {
    return mixWords(low ^ this.#key0, ports, ((vipId << 9) | protocol) ^ this.#key1, high);
  }

  #tableHashIn(words: Int32Array, at: number): number {
    const protocol = words[at + PROTOCOL_AND_HASH]! >>> PROTOCOL_SHIFT;
    return this.#tableHash(
      words[at + CLIENT_HIGH]!,
      words[at + CLIENT_LOW]!,
      words[at + VIP]!,
      words[at + PORTS]!,
      protocol,
    );
  }

  /** Scales a 32-bit hash to a group number. The float product is exact up to 2^21 groups (12 million flows). */
  #groupOf(probe: number): number {
    return (((probe >>> 0) * this.#groups) / 2 ** 32) | 0;
  }

  #freeEntry(tableHash: number): number {
    for (let probe = tableHash, left = PROBES_MAX; left > 0; probe = nextProbe(probe), left--) {
      const group = this.#groupOf(probe);
      for (let index = 0; index < ENTRIES_IN_GROUP; index++)
        if (this.#tags[group * GROUP_BYTES + index] === 0) return group * ENTRIES_IN_GROUP + index;
    }
    return NOT_FOUND;
  }

  #link(entry: number, tableHash: number): void {
    this.#countOverflows(entry, tableHash, 1);
    const at = entry + groupOfEntry(entry);
    const word = this.#tagWords[at >> 2]! | (tagOf(tableHash) << ((at & 3) * 8));
    if (this.#ordered === null) this.#tagWords[at >> 2] = word;
    else this.#ordered.store(this.#tagWords, at >> 2, word); // (I3)
  }

  /** Changes the counts of the groups that a flow has passed on the way to its entry (I2). */
  #countOverflows(entry: number, tableHash: number, change: 1 | -1): void {
    const own = groupOfEntry(entry);
    const bit = tableHash & 7;
    for (let probe = tableHash; this.#groupOf(probe) !== own; probe = nextProbe(probe)) {
      const at = this.#groupOf(probe) * GROUP_BYTES;
      if (this.#overflows[at + bit] === COUNT_MAX) continue;
      if ((this.#overflows[at + bit]! += change) === 0) this.#tags[at + OVERFLOW_AT]! &= ~(1 << bit);
      else this.#tags[at + OVERFLOW_AT]! |= 1 << bit;
    }
  }

  #setPrefix(entry: number, source0: number, source1: number): void {
    const prefixes = this.#prefixes;
    if (prefixes[2 * entry] === source0 && prefixes[2 * entry + 1] === source1) return;
    prefixes[2 * entry] = source0;
    prefixes[2 * entry + 1] = source1;
  }
}

function copyEntry(from: Int32Array, entry: number, to: Int32Array, copy: number): void {
  for (let word = 0; word < 1 << ENTRY_SHIFT; word++)
    to[(copy << ENTRY_SHIFT) + word] = from[(entry << ENTRY_SHIFT) + word]!;
}
