/**
 * Runs the MUX's XDP program, and a minimal one that only encapsulates, on one packet by BPF_PROG_TEST_RUN, without
 * network or interface.
 */
import { assert } from "../../../lib/core/assert.js";
import type { IpAddress, Ipv4 } from "../../../lib/core/brands.js";
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { PathMtus } from "../../../lib/dataplane/path-mtu.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { BpfObject, runXdp } from "../../../lib/linux/bpf/bpf.js";
import { MINIMAL_OBJECT } from "./minimal.js";
import { bareHop, WAY } from "../../../mux/kernel/hop-table.js";
import { MuxProgram } from "../../../mux/kernel/mux-program.js";
import { KernelTables, NO_ROUTE } from "../../../mux/dataplane/kernel-tables.js";
import { FlowInstaller } from "../../../mux/dataplane/flow-installer.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { buildTcpPacket } from "../../../lib/packet/build.js";
import { createPacketHeader } from "../../../lib/packet/header.js";
import { parsePacket } from "../../../lib/packet/parse.js";
import { TCP_ACK } from "../../../lib/packet/tcp.js";
import { GRE_IN_UDP, IP_IN_IP, type TunnelFormat } from "../../../lib/packet/tunnel.js";

export const XDP_TX = 3;
export const REPEAT = 200_000;
export const MUX = "192.0.2.1" as IpAddress;
const CLIENT = 0xc633_6407 as Ipv4;
export const VIP = 0xcb00_710a as Ipv4;
const LOCATOR = addressWords("10.0.0.1")!; // an address
export const ETHERNET = [2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 8, 0];
/** The hop that leads back to the sender of `ETHERNET`. */
export const TO_SENDER = { ...bareHop(WAY.own), to: "02:00:00:00:00:02", from: "02:00:00:00:00:01" };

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
  const packet = buildTcpPacket({
    source: CLIENT,
    destination: VIP,
    sourcePort: 40_000,
    destinationPort: 80,
    flags: TCP_ACK,
    payload: new Uint8Array(24),
  });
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

/** Loads the program and makes it know the packet's flow. */
function muxProgram(packet: Uint8Array, format: TunnelFormat): BpfObject {
  const tables = { vipCount: 32_768, dipCount: 131_072, entryCount: 1_048_577 };
  const sizes = { queueCount: 1, ...tables, ruleCount: 65_536, poolCount: 32_768, memberCount: 131_072 };
  const program = new MuxProgram({ address: MUX, addressIpv6: null, ...sizes, isMeasured: true });
  program.hops.set(NO_ROUTE, [TO_SENDER]);
  const kernel = new KernelTables(program);
  kernel.followPaths(new PathMtus(8, 1_500));
  kernel.putDip(1, LOCATOR, false, format);
  const known = new FlowInstaller(kernel);
  const batch = new PacketBatch();
  batch.append(packet);
  const header = createPacketHeader();
  parsePacket(batch.view, 0, packet.length, header);
  while (known.ipv4.count === 0) known.see(header, 1, 1, 1, NOT_FOUND, false, 0);
  program.note(known.ipv4, known.ipv6);
  return program.object;
}

function minimalProgram(): BpfObject {
  const program = new BpfObject(MINIMAL_OBJECT, Uint32Array.of(1));
  const vip = new DataView(new ArrayBuffer(4));
  vip.setUint32(0, VIP);
  program.map("vips").set(vip, Uint32Array.of(1));
  return program;
}
