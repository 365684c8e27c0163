/**
 * The flow hash, which selects the DIP of a new flow and the index of a flow in a table. It has a key, so that nobody
 * outside can choose packets with colliding hashes. All MUXes of a site have the same key, so each of them selects the
 * same DIP.
 *
 * HalfSipHash-2-4 with 32 bits of output (Aumasson and Bernstein; the variant of SipHash with 32-bit words). The key
 * has 8 bytes, two little-endian words. The message for IPv4 has 14 bytes, in network order:
 *
 *     bytes  0..3   source address
 *            4..7   destination address
 *            8..9   source port        (0 if the distribution ignores ports)
 *           10..11  destination port   (likewise)
 *           12      protocol           (likewise)
 *           13      distribution: 0 five-tuple, 1 source + destination + protocol, 2 source + destination
 *
 * For IPv6 the addresses have 16 bytes each. The lengths differ, so the two families never have equal messages.
 */
import { assert } from "../core/assert.js";
import { MAPPED_WORD, type PacketHeader } from "../packet/header.js";

/** Selects the fields of a flow that choose its DIP. Flow tables always use the five-tuple. */
export type Distribution = 0 | 1 | 2;
export const DISTRIBUTION_FIVE_TUPLE = 0;
/** Client address, VIP and protocol. */
export const DISTRIBUTION_CLIENT_PROTOCOL = 1;
/** Client address and VIP. */
export const DISTRIBUTION_CLIENT = 2;
/** Used in place of a distribution for hashes of fragments, which must differ from those of flows. */
export const FRAGMENT_HASH = 3;

const swap = (word: number): number => (word << 24) | ((word & 0xff00) << 8) | ((word >>> 8) & 0xff00) | (word >>> 24);

const MESSAGE_BYTES = 14;
const MESSAGE_BYTES_IPV6 = 38;

/** Computes the hash for the packet path: from numbers in host order, without allocation. */
export class FlowHasher {
  readonly key: Uint8Array;
  readonly #key0: number;
  readonly #key1: number;
  readonly #words = new Int32Array(9);

  /** `key` has 8 bytes. */
  constructor(key: Uint8Array) {
    assert(key.length === 8, "the flow-hash key has 8 bytes");
    const view = new DataView(key.buffer, key.byteOffset, key.byteLength);
    this.key = key;
    this.#key0 = view.getUint32(0, true) | 0;
    this.#key1 = view.getUint32(4, true) | 0;
  }

  /**
   * Returns the hash of an IPv4 flow as a *signed* 32-bit number, which needs no heap number (`>>> 0` gives the
   * unsigned one). `ports` has the source port in its high half and the destination port in its low half. The fields
   * that the distribution ignores must be 0. The message has four words: three of addresses and ports, and one of
   * protocol, distribution and length.
   */
  ipv4(source: number, destination: number, ports: number, protocol: number, distribution: number): number {
    let v0 = this.#key0 | 0; // "| 0" changes no value, but without it V8 adds v0 and v1 as floating-point numbers
    let v1 = this.#key1 | 0;
    let v2 = 0x6c796765 ^ v0;
    let v3 = 0x74656462 ^ v1;
    let word = swap(source);
    // Twelve rounds in one loop: two per word, and four at the end. V8 keeps v0..v3 in registers.
    for (let round = 0; round < 12; round++) {
      if (round < 8) {
        if ((round & 1) === 0) v3 ^= word;
      } else if (round === 8) v2 ^= 0xff;
      v0 = (v0 + v1) | 0;
      v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
      v0 = (v0 << 16) | (v0 >>> 16);
      v2 = (v2 + v3) | 0;
      v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
      v0 = (v0 + v3) | 0;
      v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
      v2 = (v2 + v1) | 0;
      v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
      v2 = (v2 << 16) | (v2 >>> 16);
      if (round < 8 && (round & 1) === 1) {
        v0 ^= word;
        if (round === 1) word = swap(destination);
        else if (round === 3) word = swap(ports);
        else word = protocol | (distribution << 8) | (MESSAGE_BYTES << 24);
      }
    }
    return v1 ^ v3;
  }

  /** Returns the hash of a flow of either family in a parsed header, with the given ports and protocol; see `ipv4`. */
  header(header: PacketHeader, ports: number, protocol: number, distribution: number): number {
    if (header.source0 === 0 && header.source1 === 0 && header.source2 === MAPPED_WORD)
      return this.ipv4(header.source3, header.destination3, ports, protocol, distribution);
    return this.#ipv6(header, ports, protocol, distribution);
  }

  #ipv6(header: PacketHeader, ports: number, protocol: number, distribution: number): number {
    const words = this.#words;
    words[0] = header.source0;
    words[1] = header.source1;
    words[2] = header.source2;
    words[3] = header.source3;
    words[4] = header.destination0;
    words[5] = header.destination1;
    words[6] = header.destination2;
    words[7] = header.destination3;
    words[8] = ports;
    const last = protocol | (distribution << 8) | (MESSAGE_BYTES_IPV6 << 24);
    let v0 = this.#key0 | 0; // see `ipv4`
    let v1 = this.#key1 | 0;
    let v2 = 0x6c796765 ^ v0;
    let v3 = 0x74656462 ^ v1;
    for (let at = 0; at <= 11; at++) {
      // Ten words of two rounds each, and four final rounds as words 10 and 11.
      const word = at < 9 ? swap(words[at]!) : at === 9 ? last : 0;
      if (at === 10) v2 ^= 0xff;
      v3 ^= word;
      for (let round = 0; round < 2; round++) {
        v0 = (v0 + v1) | 0;
        v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
        v0 = (v0 << 16) | (v0 >>> 16);
        v2 = (v2 + v3) | 0;
        v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
        v0 = (v0 + v3) | 0;
        v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
        v2 = (v2 + v1) | 0;
        v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
        v2 = (v2 << 16) | (v2 >>> 16);
      }
      v0 ^= word;
    }
    return v1 ^ v3;
  }
}

/** Returns the ports if the distribution uses them, else 0. */
export const distributionPorts = (ports: number, distribution: number): number =>
  distribution === DISTRIBUTION_FIVE_TUPLE ? ports : 0;

/** Returns the protocol if the distribution uses it, else 0. */
export const distributionProtocol = (protocol: number, distribution: number): number =>
  distribution === DISTRIBUTION_CLIENT ? 0 : protocol;

/**
 * Hashes four words to a signed 32-bit number: the finaliser of MurmurHash3 after each word. The hash has no key, so it
 * is only for tables whose keys no packet can choose, such as ids and configured addresses.
 */
export function mixWords(a: number, b: number, c: number, d: number): number {
  let h = Math.imul(a ^ 0x9e3779b9, 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 15) ^ b, 0xc2b2ae35);
  h = Math.imul(h ^ (h >>> 13) ^ c, 0x27d4eb2f);
  h = Math.imul(h ^ (h >>> 15) ^ d, 0x165667b1);
  return h ^ (h >>> 16);
}
