/** The outer TTLs by which the programs mark SYNs (`lib/linux/bpf/tunnel.h`). The pipelines do not set them. */
import { updateWord } from "../../lib/packet/checksum.js";
import { OUTER_TTL } from "../../lib/packet/ip-in-ip.js";
import { IPV4_CHECKSUM, IPV4_TTL } from "../../lib/packet/ipv4.js";
import { IPV6_HOP_LIMIT } from "../../lib/packet/ipv6.js";

export const RETURNABLE_TTL = 223;
export const RETURNED_TTL = 255;

export function withOuterTtl(packet: Uint8Array, ttl: number): Uint8Array {
  const copy = Uint8Array.from(packet);
  const view = new DataView(copy.buffer);
  if (copy[0]! >> 4 === 6) return copy.fill(ttl, IPV6_HOP_LIMIT, IPV6_HOP_LIMIT + 1);
  const before = view.getUint16(IPV4_TTL);
  copy[IPV4_TTL] = ttl;
  view.setUint16(IPV4_CHECKSUM, updateWord(view.getUint16(IPV4_CHECKSUM), before, view.getUint16(IPV4_TTL)));
  return copy;
}

/** Returns a tunnel packet of a MUX's program as its pipeline would write it. */
export const withoutReturnMark = (packet: Uint8Array): Uint8Array =>
  packet[packet[0]! >> 4 === 6 ? IPV6_HOP_LIMIT : IPV4_TTL] === RETURNABLE_TTL
    ? withOuterTtl(packet, OUTER_TTL)
    : packet;
