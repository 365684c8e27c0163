/** The memory that the pipeline and the programs of a MUX share, and its layout (`kernel-tables.ts`). */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";

/** The shared arrays, and how many records they hold. */
export interface KernelMemory {
  readonly queueCount: number;
  readonly vipCount: number;
  readonly dipCount: number;
  /** Number of entries in the flow table, plus one for flows without an entry. */
  readonly entryCount: number;
  readonly shared: ArrayBuffer;
  readonly vips: ArrayBuffer;
  readonly dips: ArrayBuffer;
  readonly dipTraffic: ArrayBuffer;
  readonly entries: ArrayBuffer;
  readonly newFlows: ArrayBuffer;
  readonly flowRecords: ArrayBuffer;
  /** Hash tables whose number of buckets is a power of two. */
  readonly vipBuckets: ArrayBuffer;
  readonly portBuckets: ArrayBuffer;
  readonly flowBuckets: ArrayBuffer;
  readonly pools: ArrayBuffer;
  readonly maglev: ArrayBuffer;
  readonly members: ArrayBuffer;
  readonly generations: ArrayBuffer;
  /** Young flows by `struct flow_id`. Each access is a system call. */
  readonly youngFlows: { get(id: Int32Array, young: Int32Array): boolean; delete(id: Int32Array): void };
  /** Accesses that no processor moves past the others. */
  readonly ordered: {
    load(words: Int32Array, at: number): number;
    store(words: Int32Array, at: number, value: number): number;
  };
}

const { structs, lengths, maps } = MUX_BPF;

/** Offsets of fields and sizes of records, in words. */
export const KERNEL_LAYOUT = {
  vip: inWords(structs.vip),
  dip: inWords(structs.dip),
  dip_traffic: inWords(structs.dip_traffic),
  entry: inWords(structs.entry),
  queue: inWords(structs.queue),
  sample: inWords(structs.sample),
  shared: inWords(structs.shared),
  new_flow: inWords(structs.new_flow),
  vip_address: inWords(structs.vip_address),
  flow_id: inWords(structs.flow_id),
  binding: inWords(structs.binding),
  young: inWords(structs.young),
  pool: inWords(structs.pool),
  flow: inWords(structs.flow),
} as const;
/** Kinds of records about new flows: after the SYN, and after the next packet. */
export const NEW_FLOW_BEGUN = 0;
export const NEW_FLOW_CONFIRMED = 1;
export const NEW_FLOW_KINDS = lengths.queue.new_flows;
/** Number of records that can wait per queue and kind. Further ones replace them. */
export const NEW_FLOWS_PER_QUEUE = maps.new_flows.entries / NEW_FLOW_KINDS;
/** Number of samples that can wait per queue. Further samples are lost. */
export const SAMPLES_PER_QUEUE = lengths.shared.samples / lengths.shared.queues;
