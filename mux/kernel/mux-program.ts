/**
 * Loads the MUX's programs (`mux.bpf.c`), with the tables that it shares with this process and its table of known
 * flows.
 */
import { totalmem } from "node:os";
import type { IpAddress } from "../../lib/core/brands.js";
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { flowBucketsFor } from "../../lib/dataplane/layouts.js";
import { structOf } from "../../lib/dataplane/struct-layout.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { BpfObject, programFile, type BpfMap } from "../../lib/linux/bpf/bpf.js";
import { HopTable, ROUTES } from "./hop-table.js";
import { MAC_BYTES, macOf } from "../../lib/linux/network/neighbour.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { mapMemory } from "../../lib/linux/system.js";
import { freedWhenUnused } from "./unused-memory.js";

export const MUX_OBJECT = programFile("bpf/mux.bpf.o", import.meta.url);

const { structs, lengths, enums, maps, constants } = MUX_BPF;
const { shared: SHARED, dip: DIP } = structs;
/** Maximum number of queues. Further processors share them. */
const QUEUES = lengths.shared.queues;
/** Mean number of VIPs per bucket if their table is full. A bucket has room for eight. */
const VIPS_PER_BUCKET = 2;
/** The same for rules, inbound NAT ports, ranges and DIPs together, which are hardly ever all full. Room for seven. */
const PORTS_PER_BUCKET = 4;
const WORDS_PER_VALUE = lengths.two_words.word;
/** Slots of all Maglev tables together. New flows to pools beyond that are left to the pipeline. */
const MAGLEV_SLOTS = 4_194_304;

/** Distance between the epochs of a predecessor and its successor. The former never counts that far in between. */
const EPOCH_STEP = 2 ** 24;

const FLOWS_MAX = 1_048_576;
const FLOWS_MIN = 16_384;
/** Memory in bytes for one known flow, both families together. The kernel allocates the whole table at once. */
const BYTES_PER_FLOW = 256;
/** Maximum share of the server's memory for known flows. */
const MEMORY_PART = 1 / 32;

export interface MuxProgramOptions {
  /** Outer source addresses of the program's packets. */
  readonly address: IpAddress;
  readonly addressIpv6: IpAddress | null;
  /** Number of processors. Each gets its own counters. */
  readonly queueCount: number;
  readonly vipCount: number;
  readonly dipCount: number;
  /** Number of entries in the pipeline's flow table, plus one. */
  readonly entryCount: number;
  /** Number of rules, and of inbound NAT ports. */
  readonly ruleCount: number;
  /** Number of SNAT ranges. Default: as many as rules. */
  readonly rangeCount?: number;
  readonly poolCount: number;
  readonly memberCount: number;
  /** Maximum number of known flows per address family. Default: depends on the server's memory. */
  readonly flows?: number;
  /**
   * The programs of an earlier MUX of this process, with the same sizes. Their tables of known flows are used again,
   * because creating them takes most of the time of a start. The flows in them are invalid.
   */
  readonly predecessor?: MuxProgram | undefined;
  /** For measurements, see `measure.h`. */
  readonly isMeasured?: boolean;
}

/** Keys and values of flows in contiguous arrays. */
interface Notes {
  readonly keys: DataView;
  readonly values: Int32Array;
  count: number;
}

export class MuxProgram {
  readonly object: BpfObject;
  readonly queueCount: number;
  readonly vipCount: number;
  readonly dipCount: number;
  readonly entryCount: number;
  readonly shared: ArrayBuffer;
  readonly vips: ArrayBuffer;
  readonly dips: ArrayBuffer;
  readonly dipTraffic: ArrayBuffer;
  readonly entries: ArrayBuffer;
  readonly newFlows: ArrayBuffer;
  readonly vipBuckets: ArrayBuffer;
  readonly portBuckets: ArrayBuffer;
  readonly flowRecords: ArrayBuffer;
  readonly flowBuckets: ArrayBuffer;
  readonly pools: ArrayBuffer;
  readonly maglev: ArrayBuffer;
  readonly members: ArrayBuffer;
  readonly generations: ArrayBuffer;
  readonly youngFlows: BpfMap;
  readonly ordered = Atomics;
  readonly hops: HopTable;
  readonly #shared: DataView;
  readonly #flows: BpfMap;
  readonly #flowsIpv6: BpfMap;
  readonly #listed: BpfMap;

  constructor(options: MuxProgramOptions) {
    const { address, addressIpv6, vipCount, dipCount, entryCount, ruleCount, poolCount, memberCount } = options;
    const queueCount = Math.min(QUEUES, 2 ** Math.ceil(Math.log2(options.queueCount)));
    this.queueCount = queueCount;
    this.vipCount = vipCount;
    this.dipCount = dipCount;
    this.entryCount = entryCount;
    const flows = options.flows ?? flowsFor(totalmem());
    const own = new Uint32Array(addressBytes(address).buffer);
    const ownIpv6 = new Uint32Array(addressBytes(addressIpv6 ?? ("::" as IpAddress)).buffer);
    const vipBuckets = bucketsFor(vipCount / VIPS_PER_BUCKET);
    const portBuckets = bucketsFor((2 * ruleCount + (options.rangeCount ?? ruleCount) + dipCount) / PORTS_PER_BUCKET);
    const flowBuckets = flowBucketsFor(entryCount - 1);
    const { predecessor } = options;
    const inherited = predecessor === undefined ? [] : ["flows4", "flows6"];
    const sizes = {
      vips: vipCount * queueCount,
      dips: dipCount,
      routes: ROUTES,
      dip_traffic: dipCount * queueCount,
      entries: entryCount,
      flow_records: entryCount,
      flow_buckets: flowBuckets / WORDS_PER_VALUE,
      young_flows: Math.min(2 * flows, maps.young_flows.entries),
      new_flows: queueCount * maps.new_flows.entries,
      vip_buckets: vipBuckets,
      port_buckets: portBuckets,
      pools: poolCount,
      maglev: MAGLEV_SLOTS / WORDS_PER_VALUE,
      members: Math.ceil(memberCount / WORDS_PER_VALUE),
      generations: memberCount,
    };
    this.object = new BpfObject(
      MUX_OBJECT,
      structOf(constants, {
        is_measured: options.isMeasured === true ? 1 : 0,
        own_address: own[3]!,
        own_address6: [...ownIpv6],
        vip_count: vipCount,
        dip_count: dipCount,
        no_entry: entryCount - 1,
        vip_bucket_mask: vipBuckets - 1,
        port_bucket_mask: portBuckets - 1,
        flow_bucket_mask: flowBuckets - 1,
        queue_mask: queueCount - 1,
        reorders_stores: process.arch === "x64" ? 0 : 1,
      }),
      new Map(inherited.map((name) => [name, predecessor!.object.map(name).fd])),
      predecessor === undefined ? { ...sizes, flows4: flows, flows6: flows } : sizes,
    );
    const memoryOf = (name: string, bytes: number): ArrayBuffer =>
      freedWhenUnused(mapMemory(bytes, this.object.map(name).fd)).bytes;
    const table = (name: keyof typeof sizes): ArrayBuffer => memoryOf(name, sizes[name] * maps[name].valueBytes);
    this.shared = memoryOf(".bss", SHARED.sizeof);
    this.#shared = new DataView(this.shared);
    this.hops = new HopTable(table("routes"));
    this.vips = table("vips");
    this.dips = table("dips");
    this.dipTraffic = table("dip_traffic");
    this.entries = table("entries");
    this.newFlows = table("new_flows");
    this.vipBuckets = table("vip_buckets");
    this.portBuckets = table("port_buckets");
    this.flowRecords = table("flow_records");
    this.flowBuckets = table("flow_buckets");
    this.pools = table("pools");
    this.maglev = table("maglev");
    this.members = table("members");
    this.generations = table("generations");
    this.youngFlows = this.object.map("young_flows");
    this.#flows = this.object.map("flows4");
    this.#flowsIpv6 = this.object.map("flows6");
    this.#listed = this.object.map("listed");
    if (predecessor !== undefined) this.#outdate(predecessor);
  }

  /** Begins with epochs that no flow of the predecessor has. */
  #outdate(predecessor: MuxProgram): void {
    const advance = (to: DataView, from: DataView, at: number): void =>
      to.setInt32(at, from.getInt32(at, true) + EPOCH_STEP, true);
    advance(this.#shared, predecessor.#shared, SHARED.changes);
    const [dips, before] = [new DataView(this.dips), new DataView(predecessor.dips)];
    for (let dip = 0; dip < this.dipCount; dip++) advance(dips, before, dip * DIP.sizeof + DIP.epoch);
  }

  /** Passes all packets to this VIP to the process. */
  list(vip: IpAddress): void {
    this.#listed.set(addressBytes(vip), Uint32Array.of(enums.listing.ALL));
  }

  /**
   * Adds an address of this server: the process takes its tunnel packets, and the kernel gets the others. If it is also
   * a locator of the server's Host Agent, the process takes only those that are meant for a MUX.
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

  /** Sets the index of the interface at which the Host Agent of this server takes tunnel packets. */
  set agentInterface(index: number) {
    this.#shared.setUint32(SHARED.agent_interface, index, true);
  }

  /** Sets the length of the longest IP packet that the XDP program passes to an AF_XDP socket. */
  set socketPacketBytes(bytes: number) {
    this.#shared.setUint32(SHARED.socket_packet_bytes, bytes, true);
  }

  /** Number of packets to which the kernel could not add an outer header, modulo 2^32. */
  get failed(): number {
    return this.#shared.getUint32(SHARED.failed, true);
  }

  /**
   * Adds flows that the kernel forwards from now on, with one system call per family. Flows that it refuses, for
   * example because memory is short, come again with a later packet.
   */
  note(ipv4: Notes, ipv6: Notes): void {
    for (const [flows, notes, bytes] of [
      [this.#flows, ipv4, maps.flows4],
      [this.#flowsIpv6, ipv6, maps.flows6],
    ] as const) {
      if (notes.count > 0) flows.setBatch(notes.keys, notes.values, notes.count, bytes);
      notes.count = 0;
    }
  }
}

/** Returns the maximum number of known flows per family for a server with this much memory: a power of two. */
export function flowsFor(memoryBytes: number): number {
  const fitting = 2 ** Math.floor(Math.log2((memoryBytes * MEMORY_PART) / BYTES_PER_FLOW));
  return Math.min(FLOWS_MAX, Math.max(FLOWS_MIN, fitting));
}

/** Rounds a number of buckets up to a power of two. */
const bucketsFor = (least: number): number => 2 ** Math.max(0, Math.ceil(Math.log2(least)));

/** Returns 16 bytes in network order; IPv4 as ::ffff:a.b.c.d. */
function addressBytes(address: IpAddress): DataView {
  const words = addressWords(address)!; // an IpAddress always parses
  const view = new DataView(new ArrayBuffer(structs.address.sizeof));
  for (let word = 0; word < 4; word++) view.setInt32(word * 4, words[word]!);
  return view;
}
