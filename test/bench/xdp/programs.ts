/**
 * Runs the MUX's XDP program, and a minimal one that only encapsulates, on one packet by BPF_PROG_TEST_RUN, without
 * network or interface.
 */
import { assert } from "../../../lib/core/assert.js";
import type { DipId, IpAddress, Ipv4, LogIndex, PoolId, VipId } from "../../../lib/core/brands.js";
import { MUX_LAYOUT } from "../../../lib/dataplane/layouts.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { BpfObject, runXdp } from "../../../lib/linux/bpf/bpf.js";
import { buildTcpPacket } from "../../../lib/packet/build.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { TCP_ACK, TCP_SYN } from "../../../lib/packet/tcp.js";
import { GRE_IN_UDP, IP_IN_IP, type TunnelFormat } from "../../../lib/packet/tunnel.js";
import { NO_ROUTE } from "../../../mux/dataplane/kernel-tables.js";
import { createMuxDataplane } from "../../../mux/dataplane/mux-dataplane.js";
import { largestSizes } from "../../../mux/dataplane/table-sizes.js";
import { bareHop, WAY } from "../../../mux/kernel/hop-table.js";
import { MuxProgram } from "../../../mux/kernel/mux-program.js";
import { MINIMAL_OBJECT } from "./minimal.js";

export const XDP_TX = 3;
export const REPEAT = 200_000;
export const MUX = "192.0.2.1" as IpAddress;
const CLIENT = 0xc633_6407 as Ipv4;
export const VIP = 0xcb00_710a as Ipv4;
export const ETHERNET = [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 8, 0];
/** The hop that leads back to the sender of `ETHERNET`. */
export const TO_SENDER = { ...bareHop(WAY.own), to: "02:00:00:00:00:02", from: "02:00:00:00:00:01" };

export const MEASURED = { address: MUX, addressIpv6: null, queueCount: 1, isMeasured: true };
export const SNAT_PORT = 10_320;

const [vipId, poolId] = [1 as VipId, 1 as PoolId];
const DIPS = Array.from({ length: 100 }, (_, at) => (at + 1) as DipId);
export const ITEMS: readonly MuxItem[] = [
  { kind: "site", hashKey: Uint8Array.of(0, 1, 2, 3, 4, 5, 6, 7) },
  { kind: "vip", vipId, address: "203.0.113.10" as IpAddress, announced: true },
  { kind: "rule", vipId, protocol: PROTOCOL_TCP, port: 80, poolId },
  { kind: "rule", vipId, protocol: PROTOCOL_UDP, port: 53, poolId },
  { kind: "snat", vipId, protocol: PROTOCOL_UDP, range: SNAT_PORT / 8, dipId: 1 as DipId },
  { kind: "pool", poolId, maxMembers: DIPS.length, members: DIPS.map((dipId) => ({ dipId, weight: 1 })) },
  ...DIPS.map((dipId): MuxItem => ({ kind: "dip", dipId, locator: `10.0.0.${dipId}` as IpAddress })),
];

export interface XdpTimes {
  /** Nanoseconds per packet for each run: the MUX's program with IP-in-IP and with UDP, and the minimal one. */
  readonly mux: readonly number[];
  readonly inUdp: readonly number[];
  readonly minimal: readonly number[];
}

/**
 * Measures the programs alternately, so that a slow phase of the machine affects all. Needs root. Packets have 64
 * bytes of IP.
 */
export function measurePrograms(runs: number): XdpTimes {
  const packet = segment(TCP_ACK);
  const frame = Uint8Array.of(...ETHERNET, ...packet);
  const programs = {
    mux: muxProgram(packet, IP_IN_IP),
    inUdp: muxProgram(packet, GRE_IN_UDP),
    minimal: minimalProgram(),
  };
  const times = { mux: [] as number[], inUdp: [] as number[], minimal: [] as number[] };
  for (let run = 0; run < runs; run++)
    for (const name of ["mux", "inUdp", "minimal"] as const) {
      const { verdict, packet: after, nsPerPacket } = runXdp(programs[name].program("take"), frame, REPEAT);
      // The program has added and removed the outer header (`measure.h`).
      assert(verdict === XDP_TX && after.every((byte, at) => byte === frame[at]), `the program ${name} forwards`);
      times[name].push(nsPerPacket);
    }
  for (const program of Object.values(programs)) program.close();
  return times;
}

/** Loads the program, and hands the packet's flow over to it. */
function muxProgram(packet: Uint8Array, format: TunnelFormat): BpfObject {
  const program = new MuxProgram({ ...MEASURED, largest: largestSizes(MUX_LAYOUT) });
  program.hops.set(NO_ROUTE, [TO_SENDER]);
  const mux = createMuxDataplane({ address: MUX, kernel: program });
  mux.tables.apply({ kind: "snapshot", items: ITEMS }, 1 as LogIndex);
  mux.tables.dips.useTunnels({ ofHosts: new Map(), ofOthers: format });
  const batch = new PacketBatch();
  for (const each of [segment(TCP_SYN), packet]) batch.append(each);
  mux.process(batch, 0, new PacketBatch());
  assert(mux.telemetry.gauges().entries["flows-trusted"] === 1, "the connection is open");
  return program.object;
}

const segment = (flags: number): Uint8Array =>
  buildTcpPacket({
    source: CLIENT,
    destination: VIP,
    sourcePort: 40_000,
    destinationPort: 80,
    flags,
    payload: new Uint8Array(24),
  });

function minimalProgram(): BpfObject {
  const program = new BpfObject(MINIMAL_OBJECT, Uint32Array.of(1));
  const vip = new DataView(new ArrayBuffer(4));
  vip.setUint32(0, VIP);
  program.map("vips").set(vip, Uint32Array.of(1));
  return program;
}
