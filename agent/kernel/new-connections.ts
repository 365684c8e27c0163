/** Endpoints to which the kernel begins flows by itself (`connections.h`), and their counters in shared memory. */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { Tally } from "../../lib/dataplane/known-flow.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { eachKey, type EndpointKeys, nameOfKeys } from "./endpoint-keys.js";
import { HostChoices } from "./host-choices.js";
import { HostGuards } from "./host-guards.js";
import { copyOf, nameOfKey } from "./host-programs.js";
import { mapMemory } from "../../lib/linux/system.js";

const { structs, maps: MAPS } = HOST_BPF;
const STATE = inWords(structs.log_state);
const TALLY = inWords(structs.tally);
/** Offsets of the two ports in a `struct endpoint`. */
const DIP_PORT = structs.endpoint.in + structs.flow.port;
const VIP_PORT = structs.endpoint.out + structs.flow.port;

/** Key and value of an endpoint as in connections.h. */
export interface EndpointRecord extends EndpointKeys {
  readonly value: DataView;
}

export class NewConnections {
  readonly guards: HostGuards;
  readonly choices: HostChoices;
  readonly #endpoints: BpfMap;
  readonly #servedPorts: Uint8Array;
  readonly #young: BpfMap;
  readonly #state: Int32Array;
  readonly #tallies: Uint32Array;
  /** Values of `#tallies` when they were last taken. */
  readonly #taken: Uint32Array;
  readonly #stored = new Map<string, EndpointRecord>();
  #epoch: number;
  #isFirst = true;

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.guards = new HostGuards(new BpfMap(maps.get("guards")!)); // all are there, also below
    this.choices = new HostChoices(maps);
    this.#endpoints = new BpfMap(maps.get("vip_endpoints")!);
    this.#servedPorts = new Uint8Array(mapMemory(structs.served.sizeof, maps.get("served_ports")).bytes);
    this.#young = new BpfMap(maps.get("young_flows")!);
    this.#state = new Int32Array(mapMemory(structs.log_state.sizeof, maps.get("log_state")).bytes);
    this.#tallies = new Uint32Array(mapMemory(MAPS.tallies.entries * structs.tally.sizeof, maps.get("tallies")).bytes);
    this.#taken = new Uint32Array(this.#tallies.length);
    this.#epoch = this.#state[STATE.epoch]!;
  }

  /**
   * Replaces all endpoints. The kernel then begins connections to these, and has no earlier ones, except for
   * those that the first call finds from a former process.
   */
  setEndpoints(records: readonly EndpointRecord[]): void {
    const wanted = new Map(records.map((record) => [nameOfKeys(record), record]));
    const gone = [...this.#stored].filter(([name]) => !wanted.has(name));
    const changed = [...wanted].filter(([name, { value }]) => {
      const before = this.#stored.get(name);
      return before === undefined || nameOfKey(before.value) !== nameOfKey(value);
    });
    if (gone.length + changed.length === 0 && (this.#state[STATE.epoch] !== 0 || records.length === 0)) return;
    const continues = this.#isFirst && this.#state[STATE.epoch] !== 0;
    this.#isFirst = false;
    if (!continues) this.stop();
    for (const [name, record] of gone) {
      eachKey(record, (key) => this.#endpoints.delete(key));
      this.#stored.delete(name);
    }
    for (const [name, record] of changed) {
      this.#write(record);
      this.#stored.set(name, record);
    }
    const served = new Uint8Array(structs.served.has_all);
    for (const { value, portCount } of records) {
      const first = value.getUint16(DIP_PORT);
      for (let port = first; port < first + portCount; port++) served[((port & 0xff) << 8) | (port >> 8)] = 1;
    }
    this.#servedPorts.set(served);
    if (wanted.size === 0 || continues) return;
    this.#epoch = (this.#epoch + 1) | 0 || 1; // never 0
    Atomics.store(this.#state, STATE.epoch, this.#epoch);
  }

  /** See `has_all` in connections.h. */
  setHasAll(hasAll: boolean): void {
    this.#servedPorts[structs.served.has_all] = Number(hasAll);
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
    const begun = this.#increase(at + TALLY.begun);
    const denied = this.#increase(at + TALLY.denied);
    const limited = this.#increase(at + TALLY.limited);
    if (packetsIn + packetsOut + bytesIn + bytesOut + begun + denied + limited === 0) return null;
    return { packetsIn, packetsOut, bytesIn, bytesOut, begun, denied, limited };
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
}
