/** [pure] Tests of single facts about a packet, such as its source port. `parse-filter.ts` combines them. */
import type { PacketHeader } from "../header.js";
import { PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_TCP, PROTOCOL_UDP } from "../ipv4.js";
import { isIpv4Words } from "../address-words.js";

/** Test of a parsed packet. Ports, flags and types are 0 if the packet has none, as in later fragments. */
export type PacketTest = (packet: PacketHeader) => boolean;

export type Direction = "src" | "dst" | "src or dst" | "src and dst";

export const PROTOCOLS: Readonly<Record<string, PacketTest>> = {
  ip: ({ family }) => family === 4,
  ip6: ({ family }) => family === 6,
  tcp: ({ protocol }) => protocol === PROTOCOL_TCP,
  udp: ({ protocol }) => protocol === PROTOCOL_UDP,
  icmp: ({ family, protocol }) => family === 4 && protocol === PROTOCOL_ICMP,
  icmp6: ({ family, protocol }) => family === 6 && protocol === PROTOCOL_ICMPV6,
};

export const both =
  (one: PacketTest, other: PacketTest): PacketTest =>
  (packet) =>
    one(packet) && other(packet);

export const either =
  (one: PacketTest, other: PacketTest): PacketTest =>
  (packet) =>
    one(packet) || other(packet);

export const negated =
  (test: PacketTest): PacketTest =>
  (packet) =>
    !test(packet);

function inDirection(direction: Direction, source: PacketTest, destination: PacketTest): PacketTest {
  if (direction === "src") return source;
  if (direction === "dst") return destination;
  return direction === "src and dst" ? both(source, destination) : either(source, destination);
}

/** True if the port in this direction is in [first, last]. Only TCP and UDP have ports. */
export function portTest(direction: Direction, first: number, last: number): PacketTest {
  const hasPorts: PacketTest = ({ protocol }) => protocol === PROTOCOL_TCP || protocol === PROTOCOL_UDP;
  return both(
    hasPorts,
    inDirection(
      direction,
      ({ sourcePort }) => sourcePort >= first && sourcePort <= last,
      ({ destinationPort }) => destinationPort >= first && destinationPort <= last,
    ),
  );
}

/** True if the address in this direction begins with the first `bits` bits of the prefix. */
export function addressTest(direction: Direction, prefix: Int32Array, bits: number): PacketTest {
  const family = isIpv4Words(prefix[0]!, prefix[1]!, prefix[2]!) ? 4 : 6; // `prefix` has four words
  const length = family === 4 ? bits + 96 : bits;
  const masks = [0, 1, 2, 3].map((word) => maskOf(length - word * 32));
  const [mask0, mask1, mask2, mask3] = [masks[0]!, masks[1]!, masks[2]!, masks[3]!];
  const [word0, word1, word2, word3] = [prefix[0]! & mask0, prefix[1]! & mask1, prefix[2]! & mask2, prefix[3]! & mask3];
  return both(
    (packet) => packet.family === family,
    inDirection(
      direction,
      ({ source0, source1, source2, source3 }) =>
        (source3 & mask3) === word3 &&
        (source2 & mask2) === word2 &&
        (source1 & mask1) === word1 &&
        (source0 & mask0) === word0,
      ({ destination0, destination1, destination2, destination3 }) =>
        (destination3 & mask3) === word3 &&
        (destination2 & mask2) === word2 &&
        (destination1 & mask1) === word1 &&
        (destination0 & mask0) === word0,
    ),
  );
}

/** Mask with the first `bits` of 32 bits set. */
const maskOf = (bits: number): number => (bits <= 0 ? 0 : bits >= 32 ? -1 : -1 << (32 - bits));
