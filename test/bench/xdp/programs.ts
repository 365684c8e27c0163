/**
 * A MUX's XDP program, and a minimal one that only encapsulates. They get packets by BPF_PROG_TEST_RUN, without network
 * or interface, and change the source with each repetition (`mux/kernel/bpf/measure.h`). Needs root.
 */
import { assert } from "../../../lib/core/assert.js";
import type { DipId, IpAddress, LogIndex, PoolId, VipId } from "../../../lib/core/brands.js";
import { MUX_LAYOUT } from "../../../lib/dataplane/layouts.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { BpfObject, runXdp } from "../../../lib/linux/bpf/bpf.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { TCP_ACK, TCP_SYN } from "../../../lib/packet/tcp.js";
import { GRE_IN_UDP } from "../../../lib/packet/tunnel.js";
import { NO_ROUTE } from "../../../mux/dataplane/offload/kernel-tables.js";
import { createMuxDataplane, type MuxDataplane } from "../../../mux/dataplane/mux-dataplane.js";
import { largestSizes, smallestSizes } from "../../../mux/dataplane/table-sizes.js";
import { bareHop, HOP_KIND } from "../../../mux/kernel/hop-table.js";
import { MuxProgram } from "../../../mux/kernel/mux-program.js";
import { processorCount } from "../../../mux/kernel/processors.js";
import { type Family, frameOf, KNOWN, packetOf, PORTS, VIPS, withChecksum } from "./frames.js";
import { MINIMAL_OBJECT } from "./minimal.js";

const XDP_PASS = 2;
const XDP_TX = 3;
const ETHERNET_BYTES = 14;
const RUNS_MAX = 30;
export const REPEAT = 200_000;
export const MUX = "192.0.2.1" as IpAddress;
/** The hop that leads back to the sender of the frames. */
export const TO_SENDER = { ...bareHop(HOP_KIND.own), to: "02:00:00:00:00:02", from: "02:00:00:00:00:01" };

const [vipId, poolId] = [1 as VipId, 1 as PoolId];
const DIPS = Array.from({ length: 100 }, (_, at) => (at + 1) as DipId);

/** The pool has the defaults of `ananta expose`. */
const itemsOf = (family: Family): readonly MuxItem[] => [
  { kind: "site", hashKey: Uint8Array.of(0, 1, 2, 3, 4, 5, 6, 7) },
  { kind: "vip", vipId, address: VIPS[family], announced: true },
  { kind: "rule", vipId, protocol: PROTOCOL_TCP, port: PORTS.web, poolId },
  { kind: "rule", vipId, protocol: PROTOCOL_UDP, port: PORTS.dns, poolId },
  { kind: "snat", vipId, protocol: PROTOCOL_UDP, range: PORTS.snat / 8, dipId: 1 as DipId },
  {
    kind: "pool",
    poolId,
    maxMembers: DIPS.length,
    members: DIPS.map((dipId) => ({ dipId, weight: 1 })),
    dispatch: { redispatch: true, leastConnections: true },
  },
  ...DIPS.map((dipId): MuxItem => ({ kind: "dip", dipId, locator: `10.0.0.${dipId}` as IpAddress })),
];

/** Returns ns per packet, and leaves the next flow in the frame. */
export function timed(program: number, frame: Uint8Array, packets = REPEAT): number {
  const { verdict, packet, nsPerPacket } = runXdp(program, frame, packets);
  assert(verdict === XDP_TX && packet.length === frame.length, "the program forwards");
  frame.set(packet);
  return nsPerPacket;
}

export class MeasuredMux {
  readonly #program: MuxProgram;
  readonly #mux: MuxDataplane;
  #nowMs = 0;

  /** Its flow table has the `flows` connections of `KNOWN`, and no more room than they need. */
  constructor(family: Family, flows: number) {
    const layout = { ...MUX_LAYOUT, trustedFlows: flows };
    const largest = largestSizes(layout);
    const sizes = { ...smallestSizes(largest), flows: largest.flows, synCache: largest.synCache };
    const own = { address: MUX, addressIpv6: null };
    this.#program = new MuxProgram({ ...own, queueCount: processorCount(), isMeasured: true, largest, sizes });
    this.#program.hops.set(NO_ROUTE, [TO_SENDER]);
    this.#mux = createMuxDataplane({ address: MUX, kernel: this.#program, layout });
    this.#mux.tables.apply({ kind: "snapshot", items: itemsOf(family) }, 1 as LogIndex);
    this.#mux.tables.dips.useTunnels({ ofHosts: new Map(), ofOthers: GRE_IN_UDP });
    const [batch, out] = [new PacketBatch(), new PacketBatch()];
    for (let flow = 0; flow < flows; flow++) {
      for (const flags of [TCP_SYN, TCP_ACK]) batch.append(packetOf(family, { ...KNOWN, flags }, flow));
      this.#mux.process(batch, this.#nowMs, out);
      for (const each of [batch, out]) each.clear();
    }
    assert(this.#mux.telemetry.gauges().entries["flows-trusted"] === flows, "all connections are open");
  }

  get take(): number {
    return this.#program.object.program("take");
  }

  /** Number of packets that have found no state in a flood. */
  get floodedPackets(): number {
    return this.#mux.floods().packets;
  }

  /** Lets the pipeline read the records of new flows. Its clock moves, as in a running MUX. */
  elapse(ms: number): void {
    const nothing = new PacketBatch();
    this.#mux.process(nothing, (this.#nowMs += ms), nothing);
  }

  /**
   * As `timed`. A few of a million flows have the place of another's handshake, and the program passes one packet of
   * each to the pipeline. That ends a run, which is then repeated.
   */
  timed(frame: Uint8Array, packets = REPEAT): number {
    for (let left = RUNS_MAX; ; left--) {
      const { verdict, packet, nsPerPacket } = runXdp(this.take, frame, packets);
      frame.set(packet);
      if (verdict === XDP_TX) return nsPerPacket;
      assert(verdict === XDP_PASS && left > 0, "the program forwards nearly all packets");
      const batch = new PacketBatch();
      batch.append(withChecksum(packet.subarray(ETHERNET_BYTES)));
      this.#mux.process(batch, this.#nowMs, new PacketBatch());
    }
  }

  close(): void {
    this.#program.object.close();
  }
}

export function minimalProgram(): BpfObject {
  const program = new BpfObject(MINIMAL_OBJECT, Uint32Array.of(1));
  program.map("vips").set(Uint8Array.from(VIPS.IPv4.split("."), Number), Uint32Array.of(1));
  return program;
}

/**
 * Returns ns per packet of one offloaded flow for each run. The programs take turns, so that a slow phase affects both.
 */
export function measurePrograms(runs: number): {
  readonly mux: readonly number[];
  readonly minimal: readonly number[];
} {
  const [mux, minimal] = [new MeasuredMux("IPv4", 1), minimalProgram()];
  const frame = frameOf("IPv4", { ...KNOWN, bits: 0 });
  const times = Array.from({ length: runs }, () => [mux.timed(frame), timed(minimal.program("take"), frame)] as const);
  mux.close();
  minimal.close();
  return { mux: times.map(([ns]) => ns), minimal: times.map(([, ns]) => ns) };
}
