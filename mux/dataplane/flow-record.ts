/**
 * Words of an entry in the flow table. The kernel's program reads the entries too, so their layout is that of `struct
 * flow_record` in `mux/kernel/bpf/mux.h`.
 */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { flowBucketsFor } from "../../lib/dataplane/layouts.js";
import { inWords, WORD_BYTES } from "../../lib/dataplane/struct-layout.js";

const RECORD = inWords(MUX_BPF.structs.flow_record);
const ID = inWords(MUX_BPF.structs.flow_id);

export const RECORD_SHIFT = 4; // 16 words

// A record begins with its key.
export const SOURCE0 = ID.source;
export const SOURCE1 = ID.source + 1;
export const SOURCE2 = ID.source + 2;
export const SOURCE3 = ID.source + 3;
export const PORTS = ID.ports;
export const PROTOCOL = ID.protocol;
export const VIP = ID.vip_id;
export const HASH = ID.hash;

/** `member | class << 22 | marks`; the class is the queue of the flow once it is trusted. */
export const MEMBER = RECORD.member;
export const GENERATION = RECORD.generation;
export const SEEN = RECORD.seen;
/** Next older entry. */
export const NEXT = RECORD.next;
/** Next newer entry. */
export const PREVIOUS = RECORD.previous;
export const QUEUE = RECORD.queue;
/** Number of packets that the pipeline has forwarded, without those that the kernel forwards by itself. */
export const PACKETS = RECORD.packets;
/** State of FastPath, see `fastpath.ts`. */
export const REDIRECTED = RECORD.redirected;

export const MEMBER_BITS = 0x3f_ffff;
export const CLASS_SHIFT = 22;
export const CLASS_BITS = 0x3f;

/** Returns the memory of a flow table that is not shared with the kernel. */
export const flowMemory = (
  capacity: number,
): { readonly flowRecords: ArrayBuffer; readonly flowBuckets: ArrayBuffer } => ({
  flowRecords: new ArrayBuffer(capacity * RECORD.words * WORD_BYTES),
  flowBuckets: new ArrayBuffer(flowBucketsFor(capacity) * WORD_BYTES),
});
