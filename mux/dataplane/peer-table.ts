/** The MUXes of the pool by address. They are few, so look-ups search the list without an index. */
import type { MuxPeerItem } from "../../lib/dataplane/mux-items.js";
import { MAPPED_WORD } from "../../lib/packet/header.js";
import { addressWords } from "../../lib/packet/address-words.js";
import type { Pool } from "../peers/peer-channel.js";

export class PeerTable {
  /** Addresses sorted by MUX id, four words each. All MUXes have the same order. */
  words = new Int32Array(0);
  count = 0;
  /** Incremented with every change. */
  generation = 0;
  readonly #items = new Map<number, MuxPeerItem>();
  #sorted: readonly MuxPeerItem[] = [];

  put(item: MuxPeerItem): void {
    if (addressWords(item.address) === null) return;
    this.#items.set(item.muxId, item);
    this.#sort();
  }

  remove(item: MuxPeerItem): void {
    this.#items.delete(item.muxId);
    this.#sort();
  }

  /** Returns the index of the MUX with this address, or -1. */
  find(word0: number, word1: number, word2: number, word3: number): number {
    const words = this.words;
    for (let index = 0; index < this.count; index++) {
      const at = index * 4;
      if (words[at + 3] === word3 && words[at + 2] === word2 && words[at + 1] === word1 && words[at] === word0)
        return index;
    }
    return -1;
  }

  /** Returns the index of the MUX with this IPv4 address (a signed 32-bit number), or -1. */
  findIpv4(address: number): number {
    return this.find(0, 0, MAPPED_WORD, address);
  }

  /** Returns the MUX with this IPv4 address, or null if it is not in the pool. */
  self(address: number): MuxPeerItem | null {
    return this.#sorted[this.findIpv4(address)] ?? null;
  }

  /** Returns the id of the MUX at an index below `count`. */
  muxIdAt(index: number): number {
    return this.#sorted[index]!.muxId;
  }

  members(): readonly MuxPeerItem[] {
    return [...this.#items.values()];
  }

  #sort(): void {
    this.generation++;
    this.#sorted = [...this.#items.values()].sort((a, b) => a.muxId - b.muxId);
    this.count = this.#sorted.length;
    this.words = Int32Array.from(this.#sorted.flatMap(({ address }) => [...addressWords(address)!])); // see `put`
  }
}

/** Returns the pool in the form that `PeerChannel` needs. `address` is the IPv4 address of this MUX. */
export const poolOf = (
  tables: { readonly muxKey: Uint8Array | null; readonly peers: PeerTable },
  address: number,
): Pool => ({
  muxKey: () => tables.muxKey,
  generation: () => tables.peers.generation,
  members: () => tables.peers.members(),
  self: () => tables.peers.self(address),
  addressOf: (item) => addressWords(item.address)?.[3] ?? 0,
});
