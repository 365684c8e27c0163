/** A host, its flows, and their packets of 64 bytes, for `bench:agent`. They are created before the measurement. */
import { createAgentDataplane, type AgentDataplane } from "../../../agent/dataplane/agent-dataplane.js";
import { assert } from "../../../lib/core/assert.js";
import type { DipId, IpAddress, Ipv4, LogIndex, MuxId, VipId } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import {
  FASTPATH_ADDRESS,
  FASTPATH_MESSAGE_BYTES,
  FASTPATH_PORT,
  type FastpathMessage,
  REDIRECT,
  RESPONDER,
  writeFastpathMessage,
} from "../../../lib/dataplane/fastpath-message.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { buildTcpPacket, buildUdpPacket } from "../../../lib/packet/build.js";
import { MAPPED_WORD } from "../../../lib/packet/header.js";
import { OUTER_BYTES, writeOuterHeader } from "../../../lib/packet/ip-in-ip.js";
import { IPV4_HEADER_BYTES } from "../../../lib/packet/ipv4.js";
import { TCP_ACK, TCP_SEQUENCE, TCP_SYN } from "../../../lib/packet/tcp.js";

export const PACKETS_PER_BATCH = 256;
/** Length of the inner packet: IPv4 and TCP header, 24 bytes of data. */
export const PACKET_BYTES = 64;
const PAYLOAD = new Uint8Array(PACKET_BYTES - 40);
const VIP = 0xcb00710a; // 203.0.113.10
const DIP = 0x0a000001;
const MUX = 0xc0000201;
/** Host of the other end of direct flows (FastPath). */
const PEER = 0x0a000102;
const HOST_KEY = new Uint8Array(16).fill(7);
const FIRST_REMOTE = 0x64400000; // 100.64.0.0
const SEED = 1;

const ITEMS: readonly HostItem[] = [
  {
    kind: "dip",
    dipId: 1 as DipId,
    address: "10.0.0.1" as IpAddress,
    locator: "10.0.0.1" as IpAddress,
    tenant: "default",
    fastpathKey: HOST_KEY,
  },
  {
    kind: "endpoint",
    vipId: 1 as VipId,
    vip: "203.0.113.10" as IpAddress,
    protocol: 6,
    port: 80,
    dipId: 1 as DipId,
    dipPort: 8_080,
  },
  { kind: "outbound", dipId: 1 as DipId, vipId: 1 as VipId, vip: "203.0.113.10" as IpAddress },
  { kind: "range", vipId: 1 as VipId, vip: "203.0.113.10" as IpAddress, protocol: 6, range: 1_290, dipId: 1 as DipId },
  { kind: "mux", muxId: 1 as MuxId, address: "192.0.2.1" as IpAddress },
  { kind: "internal", prefix: "10.0.0.0/8" },
];

export class HostTraffic {
  readonly agent: AgentDataplane;
  /** Batches to measure, half from the wire and half from the backend. */
  readonly batches: PacketBatch[] = [];
  readonly #one = new PacketBatch({ packets: 1 });
  readonly #out = new PacketBatch({ packets: 4 });
  #filling: PacketBatch | null = null;
  #next = 0;
  /** Sequence number of the next segment of any flow. */
  #sequence = 1;

  readonly #isDirect: boolean;

  /**
   * `isDirect`: packets of the backend go straight to the peer's host. `keepsRecords`: the host keeps records of flows.
   */
  constructor(isDirect: boolean, keepsRecords: boolean) {
    this.#isDirect = isDirect;
    const layout = keepsRecords ? {} : { endedFlows: 0 };
    this.agent = createAgentDataplane({ random: createRandom(SEED), layout });
    assert(
      this.agent.tables.apply({ kind: "snapshot", items: ITEMS }, 1 as LogIndex) === "in-force",
      "the host is in force",
    );
  }

  /** Returns the next batch. Its segments have new sequence numbers, because repeated ones cost a host more. */
  next(): PacketBatch {
    const batch = this.batches[this.#next]!;
    this.#next = (this.#next + 1) % this.batches.length;
    const { view, offsets, links, count } = batch;
    for (let i = 0; i < count; i++) {
      const tcp = offsets[i]! + (links[i] === WIRE_LINK ? OUTER_BYTES : 0) + IPV4_HEADER_BYTES; // i < count
      view.setInt32(tcp + TCP_SEQUENCE, this.#sequence);
      this.#sequence = (this.#sequence + PAYLOAD.length) | 0;
    }
    return batch;
  }

  /** Checks that every packet is forwarded with 64 bytes, and those to a peer's host with an outer header too. */
  check(nowMs: number): void {
    const out = new PacketBatch();
    for (const batch of this.batches) {
      out.clear();
      this.agent.process(batch, nowMs, out);
      assert(out.count === batch.count, "every packet passes");
      assert(
        out.lengths.subarray(0, out.count).every((length, i) => length === this.#bytesTo(out.links[i]!)),
        "and has as many bytes as it should",
      );
    }
  }

  #bytesTo(link: number): number {
    return PACKET_BYTES + (this.#isDirect && link === WIRE_LINK ? OUTER_BYTES : 0);
  }

  /** Passes one packet at once and returns the result. */
  pass(packet: Uint8Array, link: number): Uint8Array {
    this.#one.clear();
    this.#out.clear();
    this.#one.append(packet, link);
    this.agent.process(this.#one, 0, this.#out);
    assert(this.#out.count === 1, "the packet passes");
    return this.#out.packet(0).slice();
  }

  /** Fills a batch by repeating the packets, however few flows there are. */
  fill(): void {
    const batch = this.batches[0]!;
    for (let i = 0; batch.count < PACKETS_PER_BATCH; i++) this.keep(batch.packet(i).slice(), batch.links[i]!);
  }

  keep(packet: Uint8Array, link: number): void {
    if (this.#filling === null || this.#filling.count === PACKETS_PER_BATCH) {
      this.#filling = new PacketBatch({ packets: PACKETS_PER_BATCH, bytes: PACKETS_PER_BATCH * 96 });
      this.batches.push(this.#filling);
    }
    assert(this.#filling.append(packet, link), "a batch has room");
  }
}

interface Ends {
  readonly source: number;
  readonly sourcePort: number;
  readonly destination: number;
  readonly destinationPort: number;
}

const segment = (ends: Ends, flags: number, payload?: Uint8Array): Uint8Array =>
  buildTcpPacket({
    ...ends,
    source: (ends.source >>> 0) as Ipv4,
    destination: (ends.destination >>> 0) as Ipv4,
    flags,
    ...(payload ? { payload } : {}),
  });

function encapsulated(packet: Uint8Array, from = MUX): Uint8Array {
  const bytes = new Uint8Array(OUTER_BYTES + packet.length);
  bytes.set(packet, OUTER_BYTES);
  writeOuterHeader(new DataView(bytes.buffer), 0, from, DIP, 0, packet.length);
  return bytes;
}

/** Established connections of clients to VIP:80: DNAT of their segments, reverse NAT of the replies. */
export function inboundFlows(flows: number, keepsRecords = true): HostTraffic {
  const traffic = new HostTraffic(false, keepsRecords);
  for (let flow = 0; flow < flows; flow++) {
    const [remote, port] = [FIRST_REMOTE + (flow >>> 4), 40_000 + (flow & 15)];
    const there = { source: remote, sourcePort: port, destination: VIP, destinationPort: 80 };
    const back = { source: DIP, sourcePort: 8_080, destination: remote, destinationPort: port };
    traffic.pass(encapsulated(segment(there, TCP_SYN)), WIRE_LINK);
    traffic.pass(segment(back, TCP_SYN | TCP_ACK), 1);
    traffic.pass(encapsulated(segment(there, TCP_ACK)), WIRE_LINK);
    traffic.keep(encapsulated(segment(there, TCP_ACK, PAYLOAD)), WIRE_LINK);
    traffic.keep(segment(back, TCP_ACK, PAYLOAD), 1);
  }
  traffic.fill();
  return traffic;
}

/** Like `inboundFlows`, with clients inside the site: both directions go straight from host to host. */
export function directFlows(flows: number, keepsRecords = true): HostTraffic {
  const traffic = new HostTraffic(true, keepsRecords);
  for (let flow = 0; flow < flows; flow++) {
    const [remote, port] = [FIRST_REMOTE + (flow >>> 4), 40_000 + (flow & 15)];
    const there = { source: remote, sourcePort: port, destination: VIP, destinationPort: 80 };
    const back = { source: DIP, sourcePort: 8_080, destination: remote, destinationPort: port };
    traffic.pass(encapsulated(segment(there, TCP_SYN)), WIRE_LINK);
    traffic.pass(segment(back, TCP_SYN | TCP_ACK), 1);
    traffic.pass(encapsulated(segment(there, TCP_ACK)), WIRE_LINK);
    traffic.pass(encapsulated(redirect(there, flow + 1)), WIRE_LINK);
    traffic.pass(encapsulated(segment(there, TCP_ACK), PEER), WIRE_LINK);
    traffic.keep(encapsulated(segment(there, TCP_ACK, PAYLOAD), PEER), WIRE_LINK);
    traffic.keep(segment(back, TCP_ACK, PAYLOAD), 1);
  }
  traffic.fill();
  return traffic;
}

/** Redirect message of a MUX to the host of the flow's responder. */
function redirect({ source, sourcePort, destination, destinationPort }: Ends, sequence: number): Uint8Array {
  const payload = new Uint8Array(FASTPATH_MESSAGE_BYTES);
  const words = (address: number): Int32Array => Int32Array.of(0, 0, MAPPED_WORD, address);
  const message: FastpathMessage = {
    kind: REDIRECT,
    end: RESPONDER,
    protocol: 6,
    source: words(source),
    sourcePort,
    destination: words(destination),
    destinationPort,
    peerLocator: words(PEER),
    dipId: 1,
    peerDipId: 2,
    muxId: 1,
    incarnation: 1,
    sequence,
    index: 1,
    lifetimeMs: 60_000,
  };
  writeFastpathMessage(payload, 0, message, HOST_KEY);
  return buildUdpPacket({
    source: MUX as Ipv4,
    destination: (FASTPATH_ADDRESS >>> 0) as Ipv4,
    sourcePort: FASTPATH_PORT,
    destinationPort: FASTPATH_PORT,
    payload,
  });
}

/** Established outbound connections of the backend by SNAT, with eight ports and as many destinations as necessary. */
export function snatFlows(flows: number, keepsRecords = true): HostTraffic {
  const traffic = new HostTraffic(false, keepsRecords);
  for (let flow = 0; flow < flows; flow++) {
    const [remote, port] = [FIRST_REMOTE + flow, 1_024 + (flow % 60_000)];
    const there = { source: DIP, sourcePort: port, destination: remote, destinationPort: 443 };
    const left = traffic.pass(segment(there, TCP_SYN), 1);
    const vipPort = new DataView(left.buffer).getUint16(20);
    const back = { source: remote, sourcePort: 443, destination: VIP, destinationPort: vipPort };
    traffic.pass(encapsulated(segment(back, TCP_SYN | TCP_ACK)), WIRE_LINK);
    traffic.pass(segment(there, TCP_ACK), 1);
    traffic.keep(segment(there, TCP_ACK, PAYLOAD), 1);
    traffic.keep(encapsulated(segment(back, TCP_ACK, PAYLOAD)), WIRE_LINK);
  }
  traffic.fill();
  return traffic;
}

// The same for a host without records of flows, for comparison.
export const inboundFlowsWithoutRecords = (flows: number): HostTraffic => inboundFlows(flows, false);
export const directFlowsWithoutRecords = (flows: number): HostTraffic => directFlows(flows, false);
export const snatFlowsWithoutRecords = (flows: number): HostTraffic => snatFlows(flows, false);
