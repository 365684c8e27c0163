/** The traffic of `bench:xdp`. One frame stands for many flows (`mux/kernel/bpf/measure.h`). */
import type { IpAddress } from "../../../lib/core/brands.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { foldSum, sumWords } from "../../../lib/packet/checksum.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { TCP_ACK, TCP_SYN } from "../../../lib/packet/tcp.js";

export const FAMILIES = ["IPv4", "IPv6"] as const;
export type Family = (typeof FAMILIES)[number];

export const VIPS = { IPv4: "203.0.113.10" as IpAddress, IPv6: "2001:db8:113::10" as IpAddress } as const;
export const PORTS = { web: 80, dns: 53, snat: 10_320 } as const;

export interface Traffic {
  /** First byte of the word of the source that changes, and the number of its low bits that do. */
  readonly network: number;
  readonly bits: number;
  readonly port: number;
  /** 0: datagrams. */
  readonly flags: number;
}

export const KNOWN: Traffic = { network: 10, bits: 20, port: PORTS.web, flags: TCP_ACK };
// These have so many sources that a pending flow is displaced long before its source comes again.
export const SYNS: Traffic = { network: 11, bits: 24, port: PORTS.web, flags: TCP_SYN };
export const DATAGRAMS: Traffic = { network: 12, bits: 24, port: PORTS.dns, flags: 0 };
export const REPLIES: Traffic = { network: 13, bits: 24, port: PORTS.snat, flags: 0 };
export const ACKS: Traffic = { network: 14, bits: 24, port: PORTS.web, flags: TCP_ACK };

const TRANSPORT_BYTES = 44;
const VIP_WORDS = { IPv4: addressWords(VIPS.IPv4)!, IPv6: addressWords(VIPS.IPv6)! };

/** The packet of one flow. Its transport checksum is 0, since any other would look unfinished with some source. */
export function packetOf(family: Family, { network, bits, port, flags }: Traffic, flow: number): Uint8Array {
  const [at, protocol] = [family === "IPv4" ? 20 : 40, flags === 0 ? PROTOCOL_UDP : PROTOCOL_TCP];
  const packet = Buffer.allocUnsafe(at + TRANSPORT_BYTES).fill(0);
  if (family === "IPv4") {
    packet.set([0x45, 0, 0, packet.length, 0, bits, 0, 0, 64, protocol]);
    packet.writeInt32BE(VIP_WORDS.IPv4[3]!, 16);
  } else {
    packet.set([0x60, 0, 0, bits, 0, TRANSPORT_BYTES, protocol, 64, 0x20, 0x01, 0x0d, 0xb8]);
    VIP_WORDS.IPv6.forEach((word, index) => packet.writeInt32BE(word, 24 + 4 * index));
  }
  packet.writeUInt32BE(network * 2 ** 24 + flow, 12);
  packet.writeUInt32BE(40_000 * 2 ** 16 + port, at);
  if (flags === 0) packet.writeUInt16BE(TRANSPORT_BYTES, at + 4);
  else packet.set([0x50, flags], at + 12);
  return withChecksum(packet);
}

/** Writes the checksum of an IPv4 header. */
export function withChecksum(packet: Uint8Array): Uint8Array {
  if (packet[0]! >> 4 !== 4) return packet;
  const view = new DataView(packet.buffer, packet.byteOffset);
  view.setUint16(10, 0);
  view.setUint16(10, 0xffff - foldSum(sumWords(view, 0, 20)));
  return packet;
}

export const frameOf = (family: Family, traffic: Traffic, flow = 0): Uint8Array =>
  Uint8Array.of(
    2,
    0,
    0,
    0,
    0,
    1,
    2,
    0,
    0,
    0,
    0,
    2,
    ...(family === "IPv4" ? [8, 0] : [0x86, 0xdd]),
    ...packetOf(family, traffic, flow),
  );
