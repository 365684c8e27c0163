/**
 * One 32-bit number for each address of either family, so that tables, keys and comparisons are the same for both:
 *
 *     IPv4   the address itself, signed
 *     IPv6   a number in 0.0.0.1 .. 0.255.255.255, assigned at the first use of the address, freed after the last one
 *
 * No packet may carry an IPv4 address of 0.0.0.0/8 ("this network", RFC 1122 §3.2.1.3), so the two ranges never
 * overlap.
 *
 * Invariants
 *  (A1) Numbers are reference-counted. A packet holds a reference to both of its addresses from `resolve` to
 *       `unresolve`. A packet and the one that it quotes may share addresses.
 *  (A2) A number means the same address until every `keep` has been matched by a `release`.
 *  (A3) IPv6 addresses are found by a keyed hash, so that senders cannot make them collide.
 */
import type { IpAddress, Ipv4 } from "../../../lib/core/brands.js";
import { formatIpv4 } from "../../../lib/core/address.js";
import { FlowHasher } from "../../../lib/dataplane/flow-hash.js";
import { NO_RECORD, RecordAllocator, type TableMemory } from "../../../lib/dataplane/record-allocator.js";
import { NOT_FOUND, WordIndex } from "../../../lib/dataplane/word-index.js";
import { addressWords, formatWords, isIpv4Words } from "../../../lib/packet/address-words.js";
import type { FiveTuple } from "../../../lib/packet/five-tuple.js";
import { MAPPED_WORD, type PacketHeader } from "../../../lib/packet/header.js";

/** Packet with the words and the numbers of its inner addresses. */
interface AddressedPacket {
  readonly inner: PacketHeader;
  source: number;
  destination: number;
}

/** No address. */
export const NO_ADDRESS = 0;

const THIS_NETWORK = 0xff00_0000 | 0;

/** True if the address number is that of an IPv6 address. */
export const isIpv6Number = (number: number): boolean => (number & THIS_NETWORK) === 0;

export class Addresses {
  /** Record r has the number r + 1. */
  readonly records: RecordAllocator;
  readonly #index: WordIndex;
  readonly #kept: Uint32Array;
  readonly #hasher: FlowHasher;

  /** `capacity`: maximum number of IPv6 addresses at a time, below 2^24. `key`: 8 bytes. */
  constructor(capacity: number, key: Uint8Array, memory?: TableMemory) {
    this.records = new RecordAllocator(capacity, memory);
    this.#index = new WordIndex(this.records);
    this.#kept = this.records.column(Uint32Array);
    this.#hasher = new FlowHasher(key);
  }

  /** Words of all IPv6 addresses: four per number, from `wordsAt` on. */
  get words(): Int32Array {
    return this.#index.keys;
  }

  wordsAt(number: number): number {
    return (number - 1) * 4;
  }

  /** Exclusive or of the address's four words. */
  folded(number: number): number {
    if (!isIpv6Number(number)) return MAPPED_WORD ^ number;
    const { words } = this;
    const at = this.wordsAt(number);
    return words[at]! ^ words[at + 1]! ^ words[at + 2]! ^ words[at + 3]!; // of a number in use
  }

  /** Copy of the address as four words, see `lib/packet/header.ts`. */
  wordsOf(number: number): Int32Array {
    if (!isIpv6Number(number)) return Int32Array.of(0, 0, MAPPED_WORD, number);
    const at = this.wordsAt(number);
    return this.words.slice(at, at + 4);
  }

  /**
   * Sets the packet's `source` and `destination` from its inner header, and holds references to them until `unresolve`.
   * Returns false, and holds none, if an address is not allowed in packets or the table is full.
   */
  resolve(packet: AddressedPacket): boolean {
    const { inner } = packet;
    if (inner.family === 4) {
      packet.source = inner.source3;
      packet.destination = inner.destination3;
      return !isIpv6Number(inner.source3) && !isIpv6Number(inner.destination3);
    }
    const source = this.#numberOf(inner.source0, inner.source1, inner.source2, inner.source3);
    if (source === NO_ADDRESS) return false;
    this.keep(source);
    const { destination0, destination1, destination2, destination3 } = inner;
    const destination = this.#numberOf(destination0, destination1, destination2, destination3);
    if (destination === NO_ADDRESS) {
      this.release(source);
      return false;
    }
    this.keep(destination);
    packet.source = source;
    packet.destination = destination;
    return true;
  }

  /** Releases the references of `resolve`. Numbers without other references are freed. */
  unresolve({ inner, source, destination }: AddressedPacket): void {
    if (inner.family === 4) return;
    this.release(source);
    this.release(destination);
  }

  /** Number of the header's source if it has one, else `NO_ADDRESS`. */
  findSource({ source0, source1, source2, source3 }: PacketHeader): number {
    return this.findWords(source0, source1, source2, source3);
  }

  findDestination({ destination0, destination1, destination2, destination3 }: PacketHeader): number {
    return this.findWords(destination0, destination1, destination2, destination3);
  }

  keep(number: number): void {
    if (isIpv6Number(number)) this.#kept[number - 1]!++; // a number that is in use
  }

  release(number: number): void {
    if (!isIpv6Number(number)) return;
    if (--this.#kept[number - 1]! > 0) return;
    this.#index.remove(number - 1);
    this.records.free(number - 1);
  }

  /** Returns the address's number, and adds a reference. `NO_ADDRESS`: the text is invalid, or the table is full. */
  take(text: string): number {
    const words = addressWords(text);
    return words === null ? NO_ADDRESS : this.takeWords(words[0]!, words[1]!, words[2]!, words[3]!); // has four words
  }

  /** Like `take`, for an address in four words. */
  takeWords(a: number, b: number, c: number, d: number): number {
    if (isIpv4Words(a, b, c)) return isIpv6Number(d) ? NO_ADDRESS : d;
    const number = this.#numberOf(a, b, c, d);
    if (number !== NO_ADDRESS) this.keep(number);
    return number;
  }

  /** Returns the address's number if it has one, else `NO_ADDRESS`. Adds no reference. */
  find(text: string): number {
    const words = addressWords(text);
    return words === null ? NO_ADDRESS : this.findWords(words[0]!, words[1]!, words[2]!, words[3]!); // has four words
  }

  /** Like `find`, for an address in four words. */
  findWords(a: number, b: number, c: number, d: number): number {
    if (isIpv4Words(a, b, c)) return isIpv6Number(d) ? NO_ADDRESS : d;
    const index = this.#index.find(this.#hash(a, b, c, d), a, b, c, d);
    return index === NOT_FOUND ? NO_ADDRESS : index + 1;
  }

  format(number: number): IpAddress {
    if (!isIpv6Number(number)) return formatIpv4((number >>> 0) as Ipv4);
    const at = this.wordsAt(number);
    const words = this.words;
    return formatWords(words[at]!, words[at + 1]!, words[at + 2]!, words[at + 3]!); // of a number in use
  }

  tuple(protocol: number, source: number, sourcePort: number, destination: number, destinationPort: number): FiveTuple {
    return {
      protocol,
      source: this.format(source),
      sourcePort,
      destination: this.format(destination),
      destinationPort,
    };
  }

  #hash(a: number, b: number, c: number, d: number): number {
    return this.#hasher.ipv4(this.#hasher.ipv4(a, b, c, 0, 0), d, 0, 0, 0);
  }

  /** Looks up or allocates the number of an IPv6 address. A new number has no references yet. */
  #numberOf(a: number, b: number, c: number, d: number): number {
    const hash = this.#hash(a, b, c, d);
    const index = this.#index.find(hash, a, b, c, d);
    if (index !== NOT_FOUND) return index + 1;
    const record = this.records.take();
    if (record === NO_RECORD) return NO_ADDRESS;
    this.#kept[record] = 0;
    this.#index.insert(record, hash, a, b, c, d);
    return record + 1;
  }
}
