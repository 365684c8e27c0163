/**
 * New connections that the kernel translates by itself, and its log of their packets (`connections.h`). The state of
 * the log and its records are in memory that this process shares with the kernel, so reading needs no system call.
 */
import { HOST_BPF } from "../../dataplane/kernel-layouts.js";
import { inWords } from "../../dataplane/struct-layout.js";
import { BpfMap } from "./bpf.js";
import { readMap } from "./bpf-batch.js";
import { copyOf, nameOfKey } from "./host-programs.js";
import { seenNow } from "./seen-clock.js";
import { mapMemory } from "../system.js";

const { structs, lengths, maps: MAPS } = HOST_BPF;
const STATE = inWords(structs.log_state);
const LOGGED = inWords(structs.logged);
/** Number of records in the log. */
const LOG_SIZE = MAPS.log_packets.entries;
const HEAD_BYTES = lengths.logged.head;

/** Key and value of an endpoint as in connections.h. */
export interface EndpointRecord {
  readonly key: DataView;
  readonly value: DataView;
}

export interface LoggedPacket {
  /** Index of the interface that received a machine's packet; 0: it came from the wire. */
  interface: number;
  /** Length of the IP packet, of which the log has only the headers. */
  length: number;
  /** Time of the packet: monotonic clock in units of 2^20 ns, modulo 2^32. */
  seen: number;
  /** Copy of the beginning of the packet in the log. Valid until the next packet is read. */
  readonly head: Uint8Array;
}

export class NewConnections {
  readonly #endpoints: BpfMap;
  readonly #connections: BpfMap;
  readonly #state: Int32Array;
  readonly #log: Int32Array;
  readonly #bytes: Uint8Array;
  readonly #stored = new Map<string, EndpointRecord>();
  readonly #packet = { interface: 0, length: 0, seen: 0, head: new Uint8Array(HEAD_BYTES) };
  #epoch: number;

  /** `maps`: descriptors of `HostPrograms.connectionMaps`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#endpoints = new BpfMap(maps.get("endpoints")!); // all four are there, also below
    this.#connections = new BpfMap(maps.get("connections")!);
    this.#state = new Int32Array(mapMemory(structs.log_state.sizeof, maps.get("log_state")).bytes);
    const log = mapMemory(LOG_SIZE * structs.logged.sizeof, maps.get("log_packets")).bytes;
    this.#log = new Int32Array(log);
    this.#bytes = new Uint8Array(log);
    this.#epoch = this.#state[STATE.epoch]!;
    // endpoints of an earlier process
    readMap(this.#endpoints.fd, MAPS.endpoints, (key, value) => {
      this.#stored.set(nameOfKey(key), { key: copyOf(key), value: copyOf(value) });
    });
  }

  /** Replaces all endpoints. The kernel then begins connections to these, and has no earlier ones. */
  setEndpoints(records: readonly EndpointRecord[]): void {
    const wanted = new Map(records.map((record) => [nameOfKey(record.key), record]));
    const isSame =
      wanted.size === this.#stored.size &&
      [...wanted].every(([name, { value }]) => {
        const before = this.#stored.get(name);
        return before !== undefined && nameOfKey(before.value) === nameOfKey(value);
      });
    if (isSame && (this.#state[STATE.epoch] !== 0 || records.length === 0)) return;
    this.stop();
    for (const [name, { key }] of this.#stored) if (!wanted.has(name)) this.#endpoints.delete(key);
    this.#stored.clear();
    for (const [name, { key, value }] of wanted) {
      this.#endpoints.set(key, value);
      this.#stored.set(name, { key: copyOf(key), value: copyOf(value) });
    }
    if (wanted.size === 0) return;
    this.#epoch = (this.#epoch + 1) | 0 || 1; // never 0
    Atomics.store(this.#state, STATE.epoch, this.#epoch);
  }

  /** Ends a connection. `key`: that of packets from its machine (`struct flow_key`). */
  end(key: DataView): void {
    this.#connections.delete(key);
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
    state[STATE.alive] = seenNow();
    return (Atomics.load(state, STATE.written) - state[STATE.read]!) | 0;
  }

  /** Returns the oldest packet in the log that has not been read, and removes it. Null: there is none. */
  read(): LoggedPacket | null {
    const state = this.#state;
    const number = state[STATE.read]!;
    if (number === Atomics.load(state, STATE.written)) return null;
    const at = (number & (LOG_SIZE - 1)) * structs.logged.sizeof;
    const log = this.#log;
    const word = at >> 2;
    if (Atomics.load(log, word + LOGGED.number) !== ((number + 1) | 0)) return null; // another processor is writing it
    const packet = this.#packet;
    packet.interface = log[word + LOGGED.interface]!;
    packet.length = log[word + LOGGED.length]!;
    packet.seen = log[word + LOGGED.seen]! >>> 0;
    const bytes = this.#bytes;
    for (let byte = 0; byte < HEAD_BYTES; byte++) packet.head[byte] = bytes[at + structs.logged.head + byte]!;
    Atomics.store(state, STATE.read, (number + 1) | 0);
    return packet;
  }
}
