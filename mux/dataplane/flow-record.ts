/**
 * Words of an entry in the flow table. The kernel's program reads the entries too, so their layout is that of `struct
 * flow_record` in `mux/kernel/bpf/mux.h`.
 */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";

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
/** Time of the last packet that the kernel has forwarded. It is valid while the flow is `HANDED_OVER`. */
export const SEEN_BY_KERNEL = RECORD.seen_by_kernel;

export const MEMBER_BITS = 0x3f_ffff;
export const CLASS_SHIFT = 22;
export const CLASS_BITS = 0x3f;
