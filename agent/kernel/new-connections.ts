/**
 * New flows that the kernel translates by itself (`connections.h`), and its log of their packets (`host-log.h`). The
 * log and the counters of endpoints are in memory that this process shares with the kernel, so reading needs no system
 * call.
 */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { Tally } from "../../lib/dataplane/known-flow.js";
import { SEQUEL_WORDS } from "../../lib/dataplane/logged-batch.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { eachKey, type EndpointKeys, nameOfKeys } from "./endpoint-keys.js";
import { HostChoices } from "./host-choices.js";
import { HostGuards } from "./host-guards.js";
import { copyOf, nameOfKey } from "./host-programs.js";
import { type KernelClock, seenNow, SYSTEM_CLOCK } from "./seen-clock.js";
import { mapMemory } from "../../lib/linux/system.js";

const { structs, lengths, maps: MAPS } = HOST_BPF;
const STATE = inWords(structs.log_state);
const LOGGED = inWords(structs.logged);
const SEQUEL = { words: SEQUEL_WORDS, state: structs.sequel.state / 4, ticket: structs.sequel.ticket / 4 };
const { COMPLETE, GROWING, BUSY, SEQUEL_STATES } = HOST_BPF.enums.sequel_state;
const TALLY = inWords(structs.tally);
/** Number of records in the log. */
const LOG_SIZE = MAPS.log_packets.entries;
/** A processor changes a sequel for some ns, unless its virtual machine is paused. These tries take some ms. */
const BUSY_TRIES = 100_000;
/** Offsets of the two ports in a `struct endpoint`. */
const DIP_PORT = structs.endpoint.in + structs.flow.port;
const VIP_PORT = structs.endpoint.out + structs.flow.port;
const HEAD_WORDS = lengths.logged.head / 4;

/** Values of `LoggedPacket.interface` that are no index, as in host-log.h. */
export const FROM_WIRE = 0;
export const FROM_SERVER = -1;

/** Key and value of an endpoint as in connections.h. */
export interface EndpointRecord extends EndpointKeys {
  readonly value: DataView;
}

export interface LoggedPacket {
  /** Index of the interface that received a machine's packet, `FROM_WIRE` or `FROM_SERVER`. */
  interface: number;
  /** Length of the IP packet, of which the log has only the headers. */
  length: number;
  /** Time of the packet: monotonic clock in units of 2^20 ns, modulo 2^32. */
  seen: number;
  /** See `kernel-ports.ts`. */
  ticket: number;
  /** Copy of the beginning of the packet in the log. Valid until the next packet is read. */
  readonly head: Uint8Array;
  /** Copy of its `struct sequel`, likewise. Null: it has none. */
  sequel: Int32Array | null;
}

export class NewConnections {
  readonly guards: HostGuards;
  readonly choices: HostChoices;
  readonly #clock: KernelClock;
  readonly #endpoints: BpfMap;
  readonly #servedPorts: Uint8Array;
  readonly #young: BpfMap;
  readonly #state: Int32Array;
  readonly #log: Int32Array;
  readonly #sequels: Int32Array;
  readonly #tallies: Uint32Array;
  /** Values of `#tallies` when they were last taken. */
  readonly #taken: Uint32Array;
  readonly #stored = new Map<string, EndpointRecord>();
  readonly #head = new Int32Array(HEAD_WORDS);
  readonly #sequel = new Int32Array(SEQUEL.words);
  readonly #packet: LoggedPacket = {
    interface: 0,
    length: 0,
    seen: 0,
    ticket: 0,
    head: new Uint8Array(this.#head.buffer),
    sequel: null,
  };
  #epoch: number;

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>, clock = SYSTEM_CLOCK) {
    this.#clock = clock;
    this.guards = new HostGuards(new BpfMap(maps.get("guards")!)); // all are there, also below
    this.choices = new HostChoices(maps);
    this.#endpoints = new BpfMap(maps.get("vip_endpoints")!);
    this.#servedPorts = new Uint8Array(mapMemory(structs.served.sizeof, maps.get("served_ports")).bytes);
    this.#young = new BpfMap(maps.get("young_flows")!);
    this.#state = new Int32Array(mapMemory(structs.log_state.sizeof, maps.get("log_state")).bytes);
    this.#log = new Int32Array(mapMemory(LOG_SIZE * structs.logged.sizeof, maps.get("log_packets")).bytes);
    this.#sequels = new Int32Array(mapMemory(LOG_SIZE * structs.sequel.sizeof, maps.get("log_sequels")).bytes);
    this.#tallies = new Uint32Array(mapMemory(MAPS.tallies.entries * structs.tally.sizeof, maps.get("tallies")).bytes);
    this.#taken = new Uint32Array(this.#tallies.length);
    this.#epoch = this.#state[STATE.epoch]!;
  }

  /** Replaces all endpoints. The kernel then begins connections to these, and has no earlier ones. */
  setEndpoints(records: readonly EndpointRecord[]): void {
    const wanted = new Map(records.map((record) => [nameOfKeys(record), record]));
    const gone = [...this.#stored].filter(([name]) => !wanted.has(name));
    const changed = [...wanted].filter(([name, { value }]) => {
      const before = this.#stored.get(name);
      return before === undefined || nameOfKey(before.value) !== nameOfKey(value);
    });
    if (gone.length + changed.length === 0 && (this.#state[STATE.epoch] !== 0 || records.length === 0)) return;
    this.stop();
    for (const [name, record] of gone) {
      eachKey(record, (key) => this.#endpoints.delete(key));
      this.#stored.delete(name);
    }
    for (const [name, record] of changed) {
      this.#write(record);
      this.#stored.set(name, record);
    }
    const served = new Uint8Array(this.#servedPorts.length);
    for (const { value, portCount } of records) {
      const first = value.getUint16(DIP_PORT);
      for (let port = first; port < first + portCount; port++) served[((port & 0xff) << 8) | (port >> 8)] = 1;
    }
    this.#servedPorts.set(served);
    if (wanted.size === 0) return;
    this.#epoch = (this.#epoch + 1) | 0 || 1; // never 0
    Atomics.store(this.#state, STATE.epoch, this.#epoch);
  }

  #write(record: EndpointRecord): void {
    const value = copyOf(record.value);
    const shift = value.getUint16(DIP_PORT) - value.getUint16(VIP_PORT);
    eachKey(record, (key, port) => {
      value.setUint16(VIP_PORT, port);
      value.setUint16(DIP_PORT, port + shift);
      this.#endpoints.set(key, value);
    });
  }

  /** Ends a flow. `key`: that of packets from its machine (`struct flow_key`). */
  end(key: DataView): void {
    this.#young.delete(key);
  }

  /** Returns what the kernel has counted at a place in `tallies` since the last call; null: nothing. */
  takeTally(place: number): Tally | null {
    const at = place * TALLY.words;
    const packetsIn = this.#increase(at + TALLY.packets);
    const packetsOut = this.#increase(at + TALLY.packets + 1);
    const bytesIn = this.#increase(at + TALLY.bytes);
    const bytesOut = this.#increase(at + TALLY.bytes + 1);
    const denied = this.#increase(at + TALLY.denied);
    const limited = this.#increase(at + TALLY.limited);
    if (packetsIn + packetsOut + bytesIn + bytesOut + denied + limited === 0) return null;
    return { packetsIn, packetsOut, bytesIn, bytesOut, denied, limited };
  }

  #increase(word: number): number {
    const before = this.#taken[word]!; // a word of a tally, also below
    const now = this.#tallies[word]!;
    this.#taken[word] = now;
    return (now - before) >>> 0;
  }

  /** Makes the kernel pass all new connections to this process. */
  stop(): void {
    Atomics.store(this.#state, STATE.epoch, 0);
  }

  /**
   * Returns the number of packets in the log that have not been read. The kernel begins connections for a second after
   * that.
   */
  waiting(): number {
    const state = this.#state;
    state[STATE.alive] = seenNow(this.#clock);
    return (Atomics.load(state, STATE.written) - state[STATE.read]!) | 0;
  }

  /** Returns the oldest packet in the log that has not been read, and removes it. Null: there is none. */
  read(): LoggedPacket | null {
    const state = this.#state;
    const number = state[STATE.read]!;
    if (number === Atomics.load(state, STATE.written)) return null;
    const log = this.#log;
    const word = (number & (LOG_SIZE - 1)) * LOGGED.words;
    if (Atomics.load(log, word + LOGGED.number) !== ((number + 1) | 0)) return null; // another processor is writing it
    const sequels = this.#sequels;
    const sequel = (number & (LOG_SIZE - 1)) * SEQUEL.words;
    const states = Math.imul(number, SEQUEL_STATES);
    let before = states + BUSY;
    for (let left = BUSY_TRIES; left > 0 && before === states + BUSY; left--)
      before = Atomics.compareExchange(sequels, sequel + SEQUEL.state, states + GROWING, states + COMPLETE);
    if (before === states + BUSY) return null;
    const packet = this.#packet;
    packet.sequel = before === states + GROWING ? this.#sequel : null;
    if (packet.sequel !== null) for (let at = 0; at < SEQUEL.words; at++) packet.sequel[at] = sequels[sequel + at]!;
    packet.interface = log[word + LOGGED.interface]!;
    packet.length = log[word + LOGGED.length]!;
    packet.seen = log[word + LOGGED.seen]! >>> 0;
    packet.ticket = sequels[sequel + SEQUEL.ticket]! >>> 0;
    sequels[sequel + SEQUEL.ticket] = 0;
    const head = this.#head;
    for (let at = 0; at < HEAD_WORDS; at++) head[at] = log[word + LOGGED.head + at]!;
    Atomics.store(state, STATE.read, (number + 1) | 0);
    return packet;
  }
}
