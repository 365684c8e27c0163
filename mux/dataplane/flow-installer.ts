/**
 * Adds flows to the kernel's table of known flows that its program leaves to the pipeline: connections from VIPs, flows
 * that begin during a capture, and those of ports or pools for which it has no room. The program adds all others itself
 * (`new-flows.ts`). After a few packets such a flow is added to a list, and the io adapter writes the list to the
 * kernel's table once per event-loop turn. Short flows never get there, so they cost no system call.
 *
 *     packet sent --see--> fewer than `NOTE_AFTER` packets so far: counted
 *                     '--> else: listed, with the epochs that it depends on (`kernel-tables.ts`)
 *
 * A change that concerns the flow increments an epoch. This invalidates the flow even while it is being written to the
 * kernel's table. It is then counted and listed again.
 */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { KERNEL_LAYOUT } from "./kernel-memory.js";
import type { KernelTables } from "./kernel-tables.js";

/**
 * Number of packets before a flow is listed. A connection with one request and one answer has about five packets
 * towards the server.
 */
const NOTE_AFTER = 6;
/** Size of the table of counted flows, a power of two. Two flows with the same index reset each other's count. */
const COUNTED = 65_536;
/** Maximum number of flows of one family per event-loop turn. Further flows are listed with a later packet. */
const NOTES = 1_024;

const { flow_key4: KEY, flow_key6: KEY_IPV6 } = MUX_BPF.structs;
const FLOW = KERNEL_LAYOUT.flow;

/** Slots in the tables of VIPs and DIPs. */
interface Slots {
  readonly vips: ReadonlySet<number>;
  readonly dips: ReadonlySet<number>;
}

/** Keys and values in contiguous arrays, as the kernel's batch operations expect them. */
export class FlowNotes {
  readonly keys: DataView;
  readonly values = new Int32Array(NOTES * FLOW.words);
  count = 0;

  constructor(keyBytes: number) {
    this.keys = new DataView(new ArrayBuffer(NOTES * keyBytes));
  }
}

export class FlowInstaller {
  readonly ipv4 = new FlowNotes(KEY.sizeof);
  readonly ipv6 = new FlowNotes(KEY_IPV6.sizeof);
  /** Upper half of the flow's hash, and its number of packets, per index. */
  readonly #counts = new Int32Array(COUNTED);
  readonly #tables: KernelTables;
  /** Slots of VIPs and DIPs whose flows stay with the pipeline, because they are captured. */
  #watched: Slots | null = null;

  constructor(tables: KernelTables) {
    this.#tables = tables;
  }

  /**
   * Call this before `ipv4` and `ipv6` are written to the kernel's table. It reads the connections that the kernel has
   * begun meanwhile: a listed flow with the same ports is then no longer valid.
   */
  beforeWriting: () => void = () => undefined;

  /** Sets the pipeline's clock, in ms modulo 2^32. */
  setNow(nowMs: number): void {
    this.#tables.setNow(nowMs);
  }

  /** Call this before a router's message about a path is judged: the kernel may just have begun to use that path. */
  examinePaths(): void {
    this.#tables.examineDips();
  }

  /** Keeps the flows of these VIPs and DIPs with the pipeline, and takes them back from the kernel. Null: none. */
  watch(slots: Slots | null): void {
    this.#watched = slots;
    for (const slot of slots?.vips ?? []) this.#tables.forgetVip(slot);
    for (const slot of slots?.dips ?? []) this.#tables.forgetDip(slot);
  }

  isWatched(vipSlot: number, dipSlot: number): boolean {
    return this.#watched !== null && (this.#watched.vips.has(vipSlot) || this.#watched.dips.has(dipSlot));
  }

  /**
   * Records that the packet in `header`, of UDP or of TCP without SYN, was sent to a DIP. `entry` is its index in the
   * flow table or `NOT_FOUND`. `isMapped` is true if a Maglev table selected the DIP of a flow without an entry.
   */
  see(
    header: PacketHeader,
    hash: number,
    vipSlot: number,
    dipSlot: number,
    entry: number,
    isMapped: boolean,
    nowMs: number,
  ): void {
    const index = hash & (COUNTED - 1);
    const counts = this.#counts;
    const count = counts[index]!;
    if ((count ^ hash) >>> 16 !== 0) {
      counts[index] = (hash & 0xffff_0000) | 1;
      return;
    }
    if ((count & 0xffff) + 1 < NOTE_AFTER) {
      counts[index] = count + 1;
      return;
    }
    if (this.isWatched(vipSlot, dipSlot)) return;
    const notes = header.family === 4 ? this.ipv4 : this.ipv6;
    if (notes.count === NOTES) return;
    counts[index] = hash & 0xffff_0000;
    writeKey(notes.keys, notes.count, header);
    const { values } = notes;
    const tables = this.#tables;
    const at = notes.count * FLOW.words;
    const hasEntry = entry !== NOT_FOUND;
    values[at + FLOW.protocol] = header.protocol;
    values[at + FLOW.vip] = vipSlot;
    values[at + FLOW.dip] = dipSlot;
    values[at + FLOW.entry] = hasEntry ? entry : tables.memory.entryCount - 1;
    values[at + FLOW.vip_epoch] = tables.vipEpoch(vipSlot);
    values[at + FLOW.dip_epoch] = tables.dipEpoch(dipSlot);
    values[at + FLOW.entry_epoch] = hasEntry ? tables.noteEntry(entry, nowMs) : 0;
    values[at + FLOW.map_epoch] = isMapped ? tables.mapEpoch : 0;
    values[at + FLOW.hash] = hash;
    values[at + FLOW.checked] = 0; // not checked yet
    notes.count++;
  }
}

function writeKey(keys: DataView, index: number, header: PacketHeader): void {
  const ports = (header.sourcePort << 16) | header.destinationPort;
  if (header.family === 4) {
    const at = index * KEY.sizeof;
    keys.setInt32(at + KEY.source, header.source3);
    keys.setInt32(at + KEY.destination, header.destination3);
    keys.setInt32(at + KEY.ports, ports);
    return;
  }
  const at = index * KEY_IPV6.sizeof;
  keys.setInt32(at + KEY_IPV6.source, header.source0);
  keys.setInt32(at + KEY_IPV6.source + 4, header.source1);
  keys.setInt32(at + KEY_IPV6.source + 8, header.source2);
  keys.setInt32(at + KEY_IPV6.source + 12, header.source3);
  keys.setInt32(at + KEY_IPV6.destination, header.destination0);
  keys.setInt32(at + KEY_IPV6.destination + 4, header.destination1);
  keys.setInt32(at + KEY_IPV6.destination + 8, header.destination2);
  keys.setInt32(at + KEY_IPV6.destination + 12, header.destination3);
  keys.setInt32(at + KEY_IPV6.ports, ports);
}
