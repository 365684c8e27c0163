/**
 * The two parts of a flow in the flow table. Its *entry* has what forwarding needs, and the kernel's program reads it
 * as `struct flow_entry` (`mux/kernel/bpf/mux.h`). Its *record* has the same number, and only the process needs it.
 */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";

const ENTRY = inWords(MUX_BPF.structs.flow_entry);

export const ENTRY_SHIFT = 3; // 8 words

// The key of an entry. The client's address has 64 bits there (`flow-index.ts`).
export const CLIENT_LOW = ENTRY.client;
export const CLIENT_HIGH = ENTRY.client + 1;
export const PORTS = ENTRY.ports;
/** 0 in a free entry. */
export const VIP = ENTRY.vip_id;
/** `protocol << 23`, and the low bits of the flow hash. The tunnel needs no others. */
export const PROTOCOL_AND_HASH = ENTRY.protocol_and_hash;
export const PROTOCOL_SHIFT = 23;

/** `member | class << 22 | marks`; the class is the queue of the flow once it is trusted. */
export const MEMBER = ENTRY.member;
export const GENERATION = ENTRY.generation;
/** Time of the last packet that the kernel has forwarded. It is valid while the flow is `HANDED_OVER`. */
export const SEEN_BY_KERNEL = ENTRY.seen;

export const MEMBER_BITS = 0x3f_ffff;
export const CLASS_SHIFT = 22;
export const CLASS_BITS = 0x3f;
/**
 * Value of `member` in a `struct binding` for a flow of inbound NAT, whose `generation` then holds the id of the DIP.
 * Despite its name, this value is unrelated to the pinned flows that hosts report (`pinned-flows.ts`).
 */
export const PINNED = 1 << 29;

// Marks of a TCP flow, see `handshakes.ts`.
/** The client has sent a FIN or a RST. */
export const CLOSED = 1 << 28;
/** A SYN with the flow's ports has gone to another member. */
export const HAS_SUCCESSOR = 1 << 29;
/** The flow is offloaded: the eBPF program forwards its packets, and reports only its end to the pipeline. */
export const HANDED_OVER = 1 << 30;
/** The flow is trusted, and no handshake that reuses its entry is known to be incomplete (H7 in `handshakes.ts`). */
export const HAS_OPENED = 1 << 31;

// Words of a record.
export const SEEN = 0;
/** Next older flow of its queue. */
export const NEXT = 1;
/** Next newer flow. */
export const PREVIOUS = 2;
/** `packets << 8 | queue`. The packets are those that the pipeline has forwarded. */
export const QUEUE_AND_PACKETS = 3;
/** Sequence number of the flow's SYN. */
export const ISN = 4;
/** FastPath state: 0, `NEVER`, or the time in ms of the last redirect (`fastpath.ts`). */
export const REDIRECTED = 5;
export const RECORD_WORDS = 6;

export const QUEUE_BITS = 0xff;
export const PACKETS_SHIFT = 8;
