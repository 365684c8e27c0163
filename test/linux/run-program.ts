/** Runs BPF programs of the kernel on single packets, without an interface (BPF_PROG_TEST_RUN). */
import { assert } from "../../lib/core/assert.js";
import { libbpf } from "../../lib/linux/bpf/libbpf.js";
import { checked, mapMemory } from "../../lib/linux/system.js";

const run = libbpf("int bpf_prog_test_run_opts(int, void*)") as (program: number, options: ArrayBufferView) => number;

const PACKET_BYTES = 4_096;
/** Some kernels run a program only on a frame that fits into one page, between headroom and `skb_shared_info`. */
const FRAME_BYTES_MAX = 3_500;
/** Index of the interface on which packets arrive by default. */
export const LOOPBACK = 1;
const ETHERNET_BYTES = 14;
const SKB_MARK = 8;
const SKB_INTERFACE = 40;
const SKB_SEGMENT_BYTES = 176;
const SKB_BYTES = 192;

/** First bytes of the source address of frames. A host's program overwrites them when it hands a packet over. */
const SOURCE_MARK = 0x02ee;

/** Possible results of a tc program: the packet passes, is dropped, leaves by an interface, or goes to the agent. */
export type TcAction = "next" | "pass" | "drop" | "redirect" | "hand-over";
const ACTIONS: Readonly<Record<number, TcAction>> = { 0xffffffff: "next", 0: "pass", 2: "drop", 7: "redirect" };

export interface TcResult {
  readonly action: TcAction | undefined;
  /** Resulting packet without its Ethernet header. */
  readonly packet: Uint8Array;
  readonly mark: number;
}

/** A program's input and output, in memory that is used again for each packet. */
export class ProgramRun {
  /** Index of the interface at which a tc program runs. It must exist. */
  interface = LOOPBACK;
  /** Payload bytes of each segment if a tc program's packet is a GSO packet, else 0. */
  segmentBytes = 0;
  readonly #program: number;
  readonly #memory = mapMemory(2 * PACKET_BYTES + 2 * SKB_BYTES);
  readonly #bytes = new Uint8Array(this.#memory.bytes);
  readonly #view = new DataView(this.#memory.bytes);
  readonly #options = new DataView(new ArrayBuffer(80)); // struct bpf_test_run_opts

  constructor(program: number) {
    this.#program = program;
  }

  /** Runs an XDP program. Returns its verdict, for example XDP_TX, and the resulting packet. */
  xdp(packet: Uint8Array): { readonly verdict: number; readonly packet: Uint8Array } {
    this.#bytes[ETHERNET_BYTES - 3] = 1; // a frame from its own destination address is not for XDP
    this.#run(packet, undefined, false);
    return { verdict: this.#options.getUint32(56, true), packet: this.#result() };
  }

  /** First byte of the last result's Ethernet destination; `destinationId` has its last four. */
  get destinationKind(): number {
    return this.#view.getUint8(PACKET_BYTES);
  }

  get destinationId(): number {
    return this.#view.getUint32(PACKET_BYTES + 2);
  }

  /** `packet` is IPv4 or IPv6 unless `etherType` is given. `mark` is the initial `skb->mark`. */
  tc(packet: Uint8Array, mark = 0, etherType?: number): TcResult {
    this.#view.setUint32(2 * PACKET_BYTES + SKB_MARK, mark, true);
    this.#view.setUint32(2 * PACKET_BYTES + SKB_INTERFACE, this.interface, true);
    this.#view.setUint32(2 * PACKET_BYTES + SKB_SEGMENT_BYTES, this.segmentBytes, true);
    this.#view.setUint16(6, SOURCE_MARK);
    this.#run(packet, etherType, true);
    const action = ACTIONS[this.#options.getUint32(56, true)];
    const result = this.#result();
    // `struct handed_over`, from the wire or from the interface
    const from = Number(this.#view.getBigUint64(PACKET_BYTES));
    const isHandedOver =
      action === "redirect" && (from === 0 || from === this.interface) && result.length === packet.length;
    return {
      action: isHandedOver ? "hand-over" : action,
      packet: result,
      mark: this.#view.getUint32(2 * PACKET_BYTES + SKB_BYTES + SKB_MARK, true),
    };
  }

  close(): void {
    this.#memory.free();
  }

  #run(packet: Uint8Array, etherType: number | undefined, hasContext: boolean): void {
    assert(ETHERNET_BYTES + packet.length <= FRAME_BYTES_MAX, "the frame is small enough for every kernel");
    this.#view.setUint16(12, etherType ?? (packet.length > 0 && packet[0]! >>> 4 === 4 ? 0x0800 : 0x86dd));
    this.#bytes.set(packet, ETHERNET_BYTES);
    const options = this.#options;
    const place = (at: number): bigint => this.#memory.pointer + BigInt(at);
    options.setBigUint64(0, 80n, true);
    options.setBigUint64(8, place(0), true);
    options.setBigUint64(16, place(PACKET_BYTES), true);
    options.setUint32(24, ETHERNET_BYTES + packet.length, true);
    options.setUint32(28, PACKET_BYTES, true);
    if (hasContext) {
      options.setBigUint64(32, place(2 * PACKET_BYTES), true);
      options.setBigUint64(40, place(2 * PACKET_BYTES + SKB_BYTES), true);
      options.setUint32(48, SKB_BYTES, true);
      options.setUint32(52, SKB_BYTES, true);
    }
    checked("BPF_PROG_TEST_RUN", run(this.#program, options));
  }

  #result(): Uint8Array {
    return this.#bytes.slice(PACKET_BYTES + ETHERNET_BYTES, PACKET_BYTES + this.#options.getUint32(28, true));
  }
}

/** Runs a tc program once (`ProgramRun.tc`). */
export function runTc(program: number, packet: Uint8Array, mark = 0, etherType?: number): TcResult {
  const single = new ProgramRun(program);
  try {
    return single.tc(packet, mark, etherType);
  } finally {
    single.close();
  }
}
