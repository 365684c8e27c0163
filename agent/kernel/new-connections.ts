/** Endpoints to which the kernel begins flows by itself (`host-endpoints.h`), and their counters in shared memory. */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { KernelEndpoint, EndpointStats } from "../../lib/dataplane/offloaded-flow.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { writeAddress } from "../../lib/packet/address-words.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { MaglevMaps } from "./maglev-maps.js";
import { HostAcls } from "./host-acls.js";
import { nameOfKey, sharedWords } from "./host-programs.js";
import { UnloggedFlows } from "./unlogged-flows.js";

const { structs, maps: MAPS } = HOST_BPF;
const STATE = inWords(structs.log_state);
const STATS = inWords(structs.endpoint_stats);
const LOGGED = inWords(structs.logged);
const SERVED = inWords(structs.served);
const SEATS = inWords(structs.seats);
const { PORT_OF_RANGE, SINGLE_PORT } = HOST_BPF.enums.port_use;
const PORTS = 65_536;

/** Key and value of an endpoint as in host-endpoints.h. */
export interface EndpointRecord {
  readonly key: DataView;
  readonly value: DataView;
  readonly endpoint: Pick<KernelEndpoint, "vipPort" | "dipPort" | "range">;
}

/** Converts a port to network order. */
const swapped = (port: number): number => ((port & 0xff) << 8) | (port >> 8);

export class NewConnections {
  readonly acls: HostAcls;
  readonly maglev: MaglevMaps;
  readonly unlogged: UnloggedFlows;
  readonly #endpoints: BpfMap;
  readonly #served: Int32Array;
  readonly #pending: BpfMap;
  readonly #state: Int32Array;
  readonly #log: Int32Array;
  readonly #stats: Int32Array;
  /** Values of `#stats` at the last `takeStats`. */
  readonly #taken: Int32Array;
  readonly #stored = new Map<string, EndpointRecord>();
  /** Content of `served.sources`, as text. */
  #sources = "";

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.acls = new HostAcls(new BpfMap(maps.get("acls")!)); // `SHARED_MAPS` has all these maps
    this.maglev = new MaglevMaps(maps);
    this.unlogged = new UnloggedFlows(maps);
    this.#endpoints = new BpfMap(maps.get("vip_endpoints")!);
    this.#pending = new BpfMap(maps.get("pending_flows")!);
    this.#served = sharedWords(maps, "served_ports");
    this.#state = sharedWords(maps, "log_state");
    this.#log = sharedWords(maps, "log_packets");
    this.#stats = sharedWords(maps, "endpoint_stats");
    this.#taken = new Int32Array(this.#stats.length);
  }

  /** Replaces all endpoints. After a change, call `setRoom` again. `standsIn`, `sources`: see `struct served`. */
  setEndpoints(records: readonly EndpointRecord[], standsIn: boolean, sources: readonly AddressWords[] = []): void {
    const served = this.#served;
    served[SERVED.stands_in] = Number(standsIn);
    const wanted = new Map(records.map((record) => [nameOfKey(record.key), record]));
    const gone = [...this.#stored].filter(([name]) => !wanted.has(name));
    const changed = [...wanted].filter(([name, { value, endpoint }]) => {
      const before = this.#stored.get(name);
      const isSamePart = before?.endpoint.range?.portCount === endpoint.range?.portCount;
      return before === undefined || !isSamePart || nameOfKey(before.value) !== nameOfKey(value);
    });
    if (gone.length + changed.length === 0 && sources.join() === this.#sources) return;
    Atomics.store(served, SERVED.is_open, 0);
    this.#sources = sources.join();
    for (const [at, address] of sources.entries())
      writeAddress(new DataView(served.buffer), structs.served.sources + at * structs.address.sizeof, address);
    for (const [name, { key }] of gone) {
      this.#endpoints.delete(key);
      this.#stored.delete(name);
    }
    for (const [name, record] of changed) {
      this.#endpoints.set(record.key, record.value);
      this.#stored.set(name, record);
    }
    this.#writePorts(records);
    for (let index = 0; index < HOST_BPF.lengths.served.seats; index++) this.setRoom(index, 0);
    Atomics.store(served, SERVED.is_open, 1);
  }

  #writePorts(records: readonly EndpointRecord[]): void {
    const [uses, firsts] = [new Uint8Array(PORTS), new Uint16Array(PORTS)];
    for (const { vipPort, range } of records.map(({ endpoint }) => endpoint)) {
      if (range === undefined || firsts[swapped(vipPort)] !== 0) continue; // all ranges are split at the same ports
      for (let port = vipPort; port < vipPort + range.portCount; port++) {
        uses[swapped(port)] = PORT_OF_RANGE;
        firsts[swapped(port)] = swapped(vipPort);
      }
    }
    for (const { endpoint } of records) if (endpoint.range === undefined) uses[swapped(endpoint.dipPort)] = SINGLE_PORT;
    this.#served.set(new Int32Array(uses.buffer), SERVED.ports);
    this.#served.set(new Int32Array(firsts.buffer), SERVED.part_of);
  }

  /** See `KernelFlows.setRoom`. Each unread packet in the log may be a new connection, and reduces the allowance. */
  setRoom(index: number, connections: number): void {
    if (index >= HOST_BPF.lengths.served.seats) return;
    const at = SERVED.seats + index * SEATS.words;
    const inUse = Atomics.load(this.#served, at + SEATS.taken) - Atomics.load(this.#served, at + SEATS.freed);
    const unread = (Atomics.load(this.#state, STATE.written) - this.#state[STATE.read]!) | 0;
    Atomics.store(this.#served, at + SEATS.allowed, inUse + connections - unread);
  }

  /** Sets `alive` in host-log.h to the time of the oldest packet in the log, or else to `now`. */
  markCaughtUp(now: number): void {
    const number = this.#state[STATE.read]!;
    const at = (number & (MAPS.log_packets.entries - 1)) * LOGGED.words;
    const isUnread = Atomics.load(this.#log, at + LOGGED.number) === ((number + 1) | 0);
    this.#state[STATE.alive] = isUnread ? this.#log[at + LOGGED.seen]! : now;
  }

  /** Deletes a pending flow. `key`: the `struct flow_key` of packets from its backend. */
  end(key: DataView): void {
    this.#pending.delete(key);
  }

  /** Returns the increase of the counters at this index of `endpoint_stats` since the last call; null: none. */
  takeStats(index: number): EndpointStats | null {
    const at = index * STATS.words;
    const packetsIn = this.#increase(at + STATS.packets);
    const packetsOut = this.#increase(at + STATS.packets + 1);
    const bytesIn = this.#increase(at + STATS.bytes);
    const bytesOut = this.#increase(at + STATS.bytes + 1);
    const begun = this.#increase(at + STATS.begun);
    const denied = this.#increase(at + STATS.denied);
    const limited = this.#increase(at + STATS.limited);
    if (packetsIn + packetsOut + bytesIn + bytesOut + begun + denied + limited === 0) return null;
    return { packetsIn, packetsOut, bytesIn, bytesOut, begun, denied, limited };
  }

  #increase(word: number): number {
    const before = this.#taken[word]!; // `word` is in range, also below
    const now = this.#stats[word]!;
    this.#taken[word] = now;
    return (now - before) >>> 0;
  }
}
