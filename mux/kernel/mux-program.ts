/**
 * The MUX's programs (`mux.bpf.c`), and the tables that they share with this process.
 *
 * A BPF array cannot change its size. The process therefore reserves addresses for the largest size of each table, and
 * maps the array at their beginning. For other sizes, the programs are loaded again with new arrays, which take the
 * place of the old ones. Views of a table stay valid throughout, and programs pay nothing for it.
 *
 *     view of the process   [ BPF array | private zeros, which the process may write already ...... ]
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { structOf } from "../../lib/dataplane/struct-layout.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { BpfObject, programFile, type BpfMap } from "../../lib/linux/bpf/bpf.js";
import { HopTable } from "./hop-table.js";
import { MAC_BYTES, macOf } from "../../lib/linux/network/neighbour.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { mapMemory, overlayMemory, reserveMemory, type SharedMemory } from "../../lib/linux/system.js";
import type { KernelMemory } from "../dataplane/offload/kernel-memory.js";
import {
  type ArraySizes,
  flowGroupsFor,
  mapBytes,
  mapEntries,
  type MapName,
  smallestSizes,
} from "../dataplane/table-sizes.js";
import { freedWhenUnused } from "./unused-memory.js";

export const MUX_OBJECT = programFile("bpf/mux.bpf.o", import.meta.url);

const { structs, lengths, enums, constants } = MUX_BPF;
const SHARED = structs.shared;
/** Maximum number of queues. Further processors share them. */
const QUEUES = lengths.shared.queues;

type MapEntries = Readonly<Record<string, number>>;

export interface MuxProgramOptions {
  /** Outer source addresses of the program's packets. */
  readonly address: IpAddress;
  readonly addressIpv6: IpAddress | null;
  /** Number of processors. Each gets its own counters. */
  readonly queueCount: number;
  readonly largest: ArraySizes;
  /** Sizes at the start. Default: the smallest. */
  readonly sizes?: ArraySizes;
  /** Opens the compiled programs, see `BpfObject`. Default: `MUX_OBJECT`. */
  readonly open?: (constants: Uint32Array, shared: ReadonlyMap<string, number>, entries: MapEntries) => BpfObject;
  /** For measurements, see `measure.h`. */
  readonly isMeasured?: boolean;
}

/** Arrays of other sizes, with programs that are loaded on demand. `MuxProgram.take` puts them into use. */
export interface Resized {
  readonly sizes: ArraySizes;
  readonly object: BpfObject;
  /** The arrays that are new. `object` shares all others with the present programs. */
  readonly changed: readonly MapName[];
}

export class MuxProgram implements KernelMemory {
  object: BpfObject;
  sizes: ArraySizes;
  readonly largest: ArraySizes;
  readonly queueCount: number;
  readonly shared: ArrayBuffer;
  readonly arrays: Readonly<Record<MapName, ArrayBuffer>>;
  readonly ordered = Atomics;
  readonly hops: HopTable;
  readonly #options: MuxProgramOptions;
  readonly #shared: DataView;
  readonly #reserved = new Map<MapName, SharedMemory>();

  constructor(options: MuxProgramOptions) {
    this.#options = options;
    this.queueCount = Math.min(QUEUES, 2 ** Math.ceil(Math.log2(options.queueCount)));
    this.largest = options.largest;
    this.sizes = options.sizes ?? smallestSizes(options.largest);
    this.object = this.#open(this.#constants(this.sizes), new Map(), this.#entries(this.sizes));
    this.shared = freedWhenUnused(mapMemory(SHARED.sizeof, this.object.map(".bss").fd)).bytes;
    this.#shared = new DataView(this.shared);
    const bytes = mapBytes(this.sizes, this.queueCount);
    for (const [name, most] of Object.entries(mapBytes(this.largest, this.queueCount)) as [MapName, number][]) {
      const memory = freedWhenUnused(reserveMemory(most));
      overlayMemory(memory, this.object.map(name).fd, bytes[name], 0);
      this.#reserved.set(name, memory);
    }
    const arrays = [...this.#reserved].map(([name, memory]) => [name, memory.bytes]);
    this.arrays = Object.fromEntries(arrays) as Record<MapName, ArrayBuffer>;
    this.hops = new HopTable(this.arrays.routes);
  }

  /** Creates resized arrays, without using them yet. Throws FAILED_PRECONDITION if the kernel refuses (no memory). */
  resized(sizes: ArraySizes): Resized {
    const [before, after] = [this.#entries(this.sizes), this.#entries(sizes)];
    const changed = [...this.#reserved.keys()].filter((name) => before[name] !== after[name]);
    const kept = new Map([...this.object.maps].filter(([name]) => !changed.includes(name as MapName)));
    const entries = Object.fromEntries(changed.map((name) => [name, after[name]]));
    return { sizes, changed, object: this.#open(this.#constants(sizes), kept, entries) };
  }

  /**
   * Copies the tables to the new arrays, which the process writes from now on. Programs that are attached still read
   * the old ones, and must be replaced in the same turn of the event loop. What they count until then is lost.
   */
  take({ sizes, changed, object }: Resized): void {
    const [bytes, before] = [mapBytes(sizes, this.queueCount), mapBytes(this.sizes, this.queueCount)];
    for (const [name, memory] of this.#reserved)
      if (changed.includes(name)) overlayMemory(memory, object.map(name).fd, bytes[name], before[name]);
    this.object.close();
    this.object = object;
    this.sizes = sizes;
  }

  /** Maps the present array a second time, so that it stays readable after `take`. The caller frees the memory. */
  mapAgain(name: MapName): SharedMemory {
    return mapMemory(mapBytes(this.sizes, this.queueCount)[name], this.object.map(name).fd);
  }

  get #open(): NonNullable<MuxProgramOptions["open"]> {
    return this.#options.open ?? ((...args) => new BpfObject(MUX_OBJECT, ...args));
  }

  #entries(sizes: ArraySizes): Readonly<Record<MapName, number>> {
    return mapEntries(sizes, this.queueCount);
  }

  #constants(sizes: ArraySizes): Uint32Array {
    const { address, addressIpv6, isMeasured } = this.#options;
    const wordsOf = (own: IpAddress): Uint32Array => new Uint32Array(addressBytes(own).buffer);
    return structOf(constants, {
      is_measured: isMeasured === true ? 1 : 0,
      own_address: wordsOf(address)[3]!,
      own_address6: [...wordsOf(addressIpv6 ?? ("::" as IpAddress))],
      vip_address_mask: sizes.vipAddresses - 1,
      port_bucket_mask: sizes.portBuckets - 1,
      flow_groups: flowGroupsFor(sizes.flows),
      pending_bucket_mask: sizes.pendingBuckets - 1,
      queue_mask: this.queueCount - 1,
      reorders_stores: process.arch === "x64" ? 0 : 1,
    });
  }

  get #listed(): BpfMap {
    return this.object.map("listed");
  }

  /** Passes all packets to this VIP to the process. */
  list(vip: IpAddress): void {
    this.#listed.set(addressBytes(vip), Uint32Array.of(enums.listing.ALL));
  }

  /**
   * Adds an address of this server: tunnel packets to it go to the process, and all others to the kernel's stack. If it
   * is also a locator of the server's Host Agent, the process gets only the tunnel packets that are meant for a MUX.
   */
  listOwn(address: IpAddress, isLocator: boolean): void {
    this.#listed.set(addressBytes(address), Uint32Array.of(isLocator ? enums.listing.SHARED : enums.listing.TUNNELS));
  }

  unlist(address: IpAddress): void {
    this.#listed.delete(addressBytes(address));
  }

  /** Sets the MUX's interface. */
  set link({ index, mac }: Link) {
    this.#shared.setUint32(SHARED.interface, index, true);
    new Uint8Array(this.shared, SHARED.macs).set([...macOf(mac), ...macOf(mac)].slice(0, 2 * MAC_BYTES));
  }

  /** Sets the index of the interface at which the Host Agent of this server receives tunnel packets. */
  set agentInterface(index: number) {
    this.#shared.setUint32(SHARED.agent_interface, index, true);
  }

  /** Sets the index of the device on which the process receives packets. */
  set tap(index: number) {
    this.#shared.setUint32(SHARED.tap, index, true);
  }

  /** Sets the packets that are left to the programs of a former process. */
  set defers(what: keyof typeof enums.deferral) {
    this.#shared.setUint32(SHARED.defers, enums.deferral[what], true);
  }

  /** True if a packet to a VIP has arrived while `defers` was `DEFERS_ALL`. */
  get hasDeferred(): boolean {
    return this.#shared.getUint32(SHARED.has_deferred, true) !== 0;
  }

  /** Writes the process's heartbeat. After 0.5 s without one, the programs count it as late (`mux-alone.h`). */
  markAlive(monotonicNs = process.hrtime.bigint()): void {
    this.#shared.setUint32(SHARED.alive, Number(BigInt.asUintN(32, monotonicNs >> 20n)) || 1, true);
  }

  /** Number of packets to which the kernel could not add an outer header. */
  get failed(): number {
    let failed = 0n;
    for (let queue = 0; queue < this.queueCount; queue++)
      failed += this.#shared.getBigUint64(SHARED.queues + queue * structs.queue.sizeof + structs.queue.failed, true);
    return Number(failed);
  }
}

/** Returns 16 bytes in network order; IPv4 as ::ffff:a.b.c.d. */
export function addressBytes(address: IpAddress): DataView {
  const words = addressWords(address)!; // an IpAddress always parses
  const view = new DataView(new ArrayBuffer(structs.address.sizeof));
  for (let word = 0; word < 4; word++) view.setInt32(word * 4, words[word]!);
  return view;
}
