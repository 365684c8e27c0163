/**
 * The headers of the SYNs that backends have not answered yet, so that they can go back to their MUXes. They lie in a
 * ring, where a SYN lasts for 0.4 s at 10,000 connections/s.
 */
import type { RecordAllocator } from "../../../lib/dataplane/record-allocator.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { TCP_SEQUENCE } from "../../../lib/packet/tcp.js";
import { withoutData } from "../../../lib/packet/without-data.js";
import type { HostPacket } from "../host-packet.js";

const CAPACITY = 4_096;
/** Space in bytes for one SYN's headers. IPv6 plus TCP with all options need 100. */
const HEAD_BYTES = 112;

// Word offsets in a record of the ring.
const ENTRY = 0;
const MUX = 1;
const SEQUENCE = 2;
const IP_BYTES = 3;
const BYTES = 4;
/** Time in ms, modulo 2^32, at which its present stage ends. */
const DUE = 5;
const STAGE = 6;
const WORDS = 7;

/** Stages of a SYN: it has no timeout; it times out at `DUE`; it has timed out and is about to be returned. */
const UNTIMED = 0;
export const TIMED = 1;
export const OVERDUE = 2;

export class WaitingSyns {
  readonly #heads = new PacketBatch({ packets: 0, bytes: CAPACITY * HEAD_BYTES });
  readonly #words = new Int32Array(CAPACITY * WORDS);
  /** Ring index of each NAT entry's SYN, plus 1. 0: the entry has no stored SYN. */
  readonly #indexOf: Uint16Array;
  #next = 0;
  /** Number of the newest records that `takeDue` must scan. No older SYN has a timeout. */
  #timed = 0;

  constructor(entries: RecordAllocator) {
    this.#indexOf = entries.column(Uint16Array);
  }

  /** Keeps the packet's SYN, unless its headers are too long. `mux`: number of the address that has sent it. */
  add({ batch, inner, entry }: HostPacket, mux: number): void {
    const bytes = inner.payloadOffset - inner.offset;
    if (bytes > HEAD_BYTES) return;
    const words = this.#words;
    const index = this.#next;
    const at = index * WORDS;
    this.#next = (index + 1) % CAPACITY;
    this.#timed = Math.min(CAPACITY, this.#timed + 1);
    if (this.#isInUse(index)) this.remove(words[at + ENTRY]!);
    this.#indexOf[entry] = index + 1;
    words[at + ENTRY] = entry;
    words[at + MUX] = mux;
    words[at + SEQUENCE] = batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE);
    words[at + IP_BYTES] = inner.headerBytes;
    words[at + BYTES] = bytes;
    words[at + STAGE] = UNTIMED;
    this.#heads.copyIn(batch, inner.offset, index * HEAD_BYTES, bytes);
  }

  has(entry: number): boolean {
    return this.#indexOf[entry] !== 0;
  }

  remove(entry: number): void {
    this.#indexOf[entry] = 0;
  }

  /** Calls `visit` for the entries whose stage has expired. They become `UNTIMED` unless `visit` sets a new stage. */
  takeDue(nowMs: number, visit: (entry: number, stage: number) => void): void {
    const words = this.#words;
    let timed = 0;
    for (let age = this.#timed; age > 0; age--) {
      const index = (this.#next + CAPACITY - age) % CAPACITY;
      const at = index * WORDS;
      const stage = words[at + STAGE]!; // within the ring, also below
      if (stage === UNTIMED || !this.#isInUse(index)) continue;
      timed ||= age;
      if (((nowMs - words[at + DUE]!) | 0) < 0) continue;
      words[at + STAGE] = UNTIMED;
      visit(words[at + ENTRY]!, stage);
    }
    this.#timed = timed;
  }

  // ---- for entries that have a SYN ----

  setStage(entry: number, stage: number, dueMs: number): void {
    this.#words[this.#at(entry) + STAGE] = stage;
    this.#words[this.#at(entry) + DUE] = dueMs;
  }

  mux(entry: number): number {
    return this.#words[this.#at(entry) + MUX]!;
  }

  sequence(entry: number): number {
    return this.#words[this.#at(entry) + SEQUENCE]!;
  }

  /** Returns the SYN without data. A Fast Open client sends its data again after the handshake (RFC 7413 §4.2). */
  packet(entry: number): Uint8Array {
    const at = this.#at(entry);
    const offset = (at / WORDS) * HEAD_BYTES;
    const head = this.#heads.arena.subarray(offset, offset + this.#words[at + BYTES]!);
    return withoutData(head, this.#words[at + IP_BYTES]!);
  }

  #at(entry: number): number {
    return (this.#indexOf[entry]! - 1) * WORDS;
  }

  #isInUse(index: number): boolean {
    return this.#indexOf[this.#words[index * WORDS + ENTRY]!] === index + 1;
  }
}
