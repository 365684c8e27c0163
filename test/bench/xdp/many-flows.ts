/**
 * Runs the MUX's XDP program on packets of many flows in a scattered order, beside a million open ones. The
 * program changes the source address of the packet with each repetition (`mux/kernel/bpf/measure.h`).
 */
import { assert } from "../../../lib/core/assert.js";
import type { Ipv4, LogIndex } from "../../../lib/core/brands.js";
import { MUX_LAYOUT } from "../../../lib/dataplane/layouts.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { runXdp } from "../../../lib/linux/bpf/bpf.js";
import { MuxProgram } from "../../../mux/kernel/mux-program.js";
import { buildTcpPacket, buildUdpPacket } from "../../../lib/packet/build.js";
import { TCP_ACK, TCP_SYN } from "../../../lib/packet/tcp.js";
import { NO_ROUTE } from "../../../mux/dataplane/kernel-tables.js";
import { createMuxDataplane } from "../../../mux/dataplane/mux-dataplane.js";
import { largestSizes, smallestSizes } from "../../../mux/dataplane/table-sizes.js";
import { ETHERNET, ITEMS, MEASURED, MUX, REPEAT, SNAT_PORT, TO_SENDER, VIP, XDP_TX } from "./programs.js";

const KNOWN_BITS = 20;
const KNOWN_FLOWS = 2 ** KNOWN_BITS;
/** Number of sources: enough that a young flow is displaced long before its source comes again. */
const FLOOD_BITS = 24;
const LAYOUT = { ...MUX_LAYOUT, trustedFlows: KNOWN_FLOWS };
/** Number of packets after which the pipeline reads the records of new flows, so that it loses none. */
const BEGUN_AT_ONCE = 512;
/** Offsets in a frame. */
const IDENTIFICATION_AT = 18;
const TCP_CHECKSUM_AT = 50;
const UDP_CHECKSUM_AT = 40;

/** Nanoseconds per packet for each run. All packets but the known ones come from a new source each. */
export type FlowTimes = Readonly<Record<"known" | "syns" | "datagrams" | "answers", number[]>>;

/** Needs root. */
export function measureManyFlows(runs: number): FlowTimes {
  const largest = largestSizes(LAYOUT);
  const program = new MuxProgram({ ...MEASURED, largest, sizes: { ...smallestSizes(largest), flows: largest.flows } });
  program.hops.set(NO_ROUTE, [TO_SENDER]);
  const mux = createMuxDataplane({ address: MUX, kernel: program, layout: LAYOUT });
  mux.tables.apply({ kind: "snapshot", items: ITEMS }, 1 as LogIndex);
  const nothing = new PacketBatch();
  let nowMs = 0;
  /** Lets the pipeline read the records of new flows. Its clock moves, as in a running MUX. */
  const elapse = (): void => mux.process(nothing, ++nowMs, nothing);
  /** Continues with the flow after the last one of this frame. */
  const run = (frame: Uint8Array, packets: number): number => {
    const before = mux.forwardedByKernel().packets;
    const { verdict, packet, nsPerPacket } = runXdp(program.object.program("take"), frame, packets);
    assert(verdict === XDP_TX && mux.forwardedByKernel().packets === before + packets, "the program forwards all");
    frame.set(packet);
    return nsPerPacket;
  };
  const frames = {
    known: segment(10, KNOWN_BITS, TCP_ACK),
    syns: segment(11, FLOOD_BITS, TCP_SYN),
    datagrams: datagram(12, 53),
    answers: datagram(13, SNAT_PORT),
  };
  const times: FlowTimes = { known: [], syns: [], datagrams: [], answers: [] };
  try {
    const syn = segment(10, KNOWN_BITS, TCP_SYN);
    for (let flows = 0; flows < KNOWN_FLOWS; flows += BEGUN_AT_ONCE) {
      for (const frame of [syn, frames.known]) run(frame, BEGUN_AT_ONCE);
      elapse();
    }
    assert(mux.telemetry.gauges().entries["flows-trusted"] === KNOWN_FLOWS, "all connections are open");
    for (let round = 0; round < runs; round++)
      for (const kind of Object.keys(frames) as (keyof FlowTimes)[]) {
        elapse();
        times[kind].push(run(frames[kind], REPEAT));
      }
    return times;
  } finally {
    program.object.close();
  }
}

/** `network`: first byte of the source address. */
const ends = (network: number, destinationPort: number) =>
  ({ source: (network << 24) as Ipv4, destination: VIP, sourcePort: 40_000, destinationPort }) as const;

const segment = (network: number, bits: number, flags: number): Uint8Array =>
  frameOf(buildTcpPacket({ ...ends(network, 80), flags, payload: new Uint8Array(24) }), bits, TCP_CHECKSUM_AT);

const datagram = (network: number, port: number): Uint8Array =>
  frameOf(buildUdpPacket({ ...ends(network, port), payload: new Uint8Array(36) }), FLOOD_BITS, UDP_CHECKSUM_AT);

/** `bits`: number of bits of the source address that change. */
function frameOf(packet: Uint8Array, bits: number, checksumAt: number): Uint8Array {
  const frame = Buffer.from([...ETHERNET, ...packet]);
  frame.writeUInt16BE(bits, IDENTIFICATION_AT);
  frame.writeUInt16BE(0, checksumAt); // any other value would look unfinished with some source
  return frame;
}
