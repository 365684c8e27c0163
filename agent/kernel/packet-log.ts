/**
 * The kernel's log of packets that it has translated (`host-log.h`). It is in memory that this process shares with the
 * kernel, so reading needs no system call unless it has overflowed.
 */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { SUMMARY_WORDS } from "../../lib/dataplane/logged-batch.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { drainMap } from "./bpf-batch.js";
import { sharedWords } from "./host-programs.js";

const { structs, lengths, maps: MAPS } = HOST_BPF;
const STATE = inWords(structs.log_state);
const LOGGED = inWords(structs.logged);
const SUMMARY = { words: SUMMARY_WORDS, state: structs.summary.state / 4, cookie: structs.summary.cookie / 4 };
const { COMPLETE, GROWING, BUSY, SUMMARY_STATES } = HOST_BPF.enums.summary_state;
/** Number of records in the log. */
const LOG_SIZE = MAPS.log_packets.entries;
/** Spin limit (some ms) while a program updates a summary. An update takes some ns, unless its vCPU is paused. */
const BUSY_TRIES = 100_000;
const HEAD_WORDS = lengths.logged.head / 4;
const NO_PACKETS: readonly LoggedPacket[] = [];

/** Values of `LoggedPacket.interface` that are no index, as in host-log.h. */
export const FROM_WIRE = 0;
export const FROM_SERVER = -1;
export const FROM_CARRIED = -2;

export interface LoggedPacket {
  /** Index of the interface that received a backend's packet, or one of the values above. */
  interface: number;
  /** Length of the IP packet, of which the log has only the headers. */
  length: number;
  /** Time of the packet: monotonic clock in units of 2^20 ns, modulo 2^32. */
  seen: number;
  /** See `kernel-ports.ts`. */
  cookie: number;
  /** See `LoggedBatch.carriedBy`. */
  source: number;
  /** Copy of the beginning of the packet in the log. Valid until the next packet is read. */
  readonly head: Uint8Array;
  /** Copy of the packet's `struct summary`, valid until the next packet is read. Null: it has none. */
  summary: Int32Array | null;
}

export class PacketLog {
  /** Number of packets lost from the overflow map: replaced by a later packet, or refused because it was full. */
  missed = 0;
  readonly #state: Int32Array;
  readonly #log: Int32Array;
  readonly #summaries: Int32Array;
  readonly #overflow: number;
  readonly #overflowed: Int32Array;
  /** Value of `#overflowed[0]` at the last `takeOverflow`. Null: never read; a former process may have left packets. */
  #overflowRead: number | null = null;
  readonly #head = new Int32Array(HEAD_WORDS);
  readonly #summary = new Int32Array(SUMMARY.words);
  readonly #packet: LoggedPacket = {
    interface: 0,
    length: 0,
    seen: 0,
    cookie: 0,
    source: 0,
    head: new Uint8Array(this.#head.buffer),
    summary: null,
  };

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#state = sharedWords(maps, "log_state");
    this.#log = sharedWords(maps, "log_packets");
    this.#summaries = sharedWords(maps, "log_sequels");
    this.#overflow = maps.get("log_overflow")!; // all are there
    this.#overflowed = sharedWords(maps, "overflow_state");
  }

  /** Returns the number of packets in the log that have not been read. */
  waiting(): number {
    return (Atomics.load(this.#state, STATE.written) - this.#state[STATE.read]!) | 0;
  }

  /** Returns the oldest packet in the log that has not been read, and removes it. Null: there is none. */
  read(): LoggedPacket | null {
    const state = this.#state;
    const number = state[STATE.read]!;
    if (number === Atomics.load(state, STATE.written)) return null;
    const log = this.#log;
    const word = (number & (LOG_SIZE - 1)) * LOGGED.words;
    if (Atomics.load(log, word + LOGGED.number) !== ((number + 1) | 0)) return null; // another processor is writing it
    const summaries = this.#summaries;
    const summary = (number & (LOG_SIZE - 1)) * SUMMARY.words;
    const states = Math.imul(number, SUMMARY_STATES);
    let before = states + BUSY;
    for (let left = BUSY_TRIES; left > 0 && before === states + BUSY; left--)
      before = Atomics.compareExchange(summaries, summary + SUMMARY.state, states + GROWING, states + COMPLETE);
    if (before === states + BUSY) return null;
    const packet = this.#packet;
    packet.summary = before === states + GROWING ? this.#summary : null;
    if (packet.summary !== null)
      for (let at = 0; at < SUMMARY.words; at++) packet.summary[at] = summaries[summary + at]!;
    packet.interface = log[word + LOGGED.interface]!;
    packet.length = log[word + LOGGED.length]!;
    packet.seen = log[word + LOGGED.seen]! >>> 0;
    packet.cookie = summaries[summary + SUMMARY.cookie]! >>> 0;
    packet.source = summaries[summary + structs.summary.source / 4]!;
    summaries[summary + SUMMARY.cookie] = 0;
    const head = this.#head;
    for (let at = 0; at < HEAD_WORDS; at++) head[at] = log[word + LOGGED.head + at]!;
    Atomics.store(state, STATE.read, (number + 1) | 0);
    return packet;
  }

  /** Returns the packets for which the log had no room, oldest first, and removes them. Call it after `read`. */
  takeOverflow(): readonly LoggedPacket[] {
    const written = Atomics.load(this.#overflowed, 0);
    const before = this.#overflowRead;
    this.#overflowRead = written;
    if (written === (before ?? 0)) return NO_PACKETS;
    const found: { readonly age: number; readonly packet: LoggedPacket }[] = [];
    drainMap(this.#overflow, MAPS.log_overflow, (value) => {
      const age = (written - value.getInt32(structs.logged.number, true)) | 0;
      found.push({ age, packet: overflowedPacket(value) });
    });
    if (before !== null) this.missed += Math.max(0, ((written - before) >>> 0) - found.length);
    return found.sort((a, b) => b.age - a.age).map(({ packet }) => packet);
  }
}

/** Reads a `struct overflowed`. */
function overflowedPacket(value: DataView): LoggedPacket {
  const { logged, overflowed } = structs;
  return {
    interface: value.getInt32(logged.interface, true),
    length: value.getInt32(logged.length, true),
    seen: value.getUint32(logged.seen, true),
    cookie: value.getUint32(overflowed.cookie, true),
    source: 0,
    head: new Uint8Array(value.buffer, value.byteOffset + logged.head, lengths.logged.head).slice(),
    summary: null,
  };
}
