/** The memory that the pipeline and the programs of a MUX share, and its layout (`kernel-tables.ts`). */
import { MUX_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import { inWords } from "../../../lib/dataplane/struct-layout.js";
import type { MapName, TableSizes } from "../table-sizes.js";

/**
 * The shared arrays. Each has the length of its largest size, and the programs see as much of its beginning as `sizes`
 * says.
 */
export interface KernelMemory {
  readonly queueCount: number;
  readonly sizes: TableSizes;
  readonly shared: ArrayBuffer;
  readonly arrays: Readonly<Record<MapName, ArrayBuffer>>;
  /** Atomic accesses, which the processor does not reorder with other loads and stores. */
  readonly ordered: Record<"store" | "or" | "and", (words: Int32Array, at: number, value: number) => number> & {
    load(words: Int32Array, at: number): number;
    compareExchange(words: BigInt64Array, at: number, expected: bigint, value: bigint): bigint;
  };
}

const { structs, lengths, maps } = MUX_BPF;

/** Offsets of fields and sizes of records, in words. */
export const KERNEL_LAYOUT = {
  vip: inWords(structs.vip),
  dip: inWords(structs.dip),
  dip_traffic: inWords(structs.dip_traffic),
  queue: inWords(structs.queue),
  sample: inWords(structs.sample),
  shared: inWords(structs.shared),
  new_flow: inWords(structs.new_flow),
  vip_address: inWords(structs.vip_address),
  flow_id: inWords(structs.flow_id),
  binding: inWords(structs.binding),
  pending_flow: inWords(structs.pending_flow),
  pool: inWords(structs.pool),
  member: inWords(structs.member),
  load: inWords(structs.load),
  cached_syn: inWords(structs.cached_syn),
} as const;
/** Kinds of records about new flows: after the SYN, and after the next packet. */
export const NEW_FLOW_BEGUN = 0;
export const NEW_FLOW_CONFIRMED = 1;
export const NEW_FLOW_KINDS = lengths.queue.new_flows;
/** Number of unread new-flow records per queue and kind. Further records overwrite the oldest. */
export const NEW_FLOWS_PER_QUEUE = maps.new_flows.entries / NEW_FLOW_KINDS;
/** Number of samples that can wait per queue. Further samples are lost. */
export const SAMPLES_PER_QUEUE = maps.samples.entries;
