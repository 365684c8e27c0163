/**
 * The VIPs by address, for the kernel's program (`find_vip` in `mux/kernel/bpf/balance.h`): open addressing in shared
 * memory. A record never moves, and its id is written last, so a concurrent look-up by the program cannot miss it.
 */
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { AddressWords } from "../../../lib/packet/ipv6.js";
import { KERNEL_LAYOUT, type KernelMemory } from "./kernel-memory.js";

const VIP = KERNEL_LAYOUT.vip_address;
const PROBES_MAX = 32;
/** Tombstone: id of a deleted record, past which a search continues. */
const REMOVED = -1;

export class KernelVips {
  readonly #ordered: KernelMemory["ordered"];
  readonly #words: Int32Array;
  #mask: number;
  /** All VIPs by address, including those that did not fit the table. The pipeline handles the packets of those. */
  readonly #all = new Map<string, readonly [address: AddressWords, vipId: number, slot: number]>();

  constructor({ arrays, sizes, ordered }: KernelMemory) {
    this.#ordered = ordered;
    this.#words = new Int32Array(arrays.vip_addresses);
    this.#mask = sizes.vipAddresses - 1;
  }

  get size(): number {
    return this.#all.size;
  }

  put(address: AddressWords, vipId: number, slot: number): void {
    this.remove(address);
    this.#all.set(address.join(), [address, vipId, slot]);
    this.#add(address, vipId, slot);
  }

  remove(address: AddressWords): void {
    if (!this.#all.delete(address.join())) return;
    const hasAddress = (at: number): boolean => address.every((word, index) => this.#words[at + index] === word);
    let index = this.#find(address, (each) => this.#isUsed(each) && hasAddress(this.#at(each) + VIP.address));
    if (index === NOT_FOUND) return;
    this.#words[this.#at(index) + VIP.id] = REMOVED;
    for (; this.#idAt(index) === REMOVED && this.#idAt(index + 1) === 0; index--)
      this.#words[this.#at(index) + VIP.id] = 0;
  }

  /** Rebuilds the table with `capacity` records. The eBPF program must not read it meanwhile. */
  resize(capacity: number): void {
    if (capacity === this.#mask + 1) return;
    this.#words.fill(0, 0, capacity * VIP.words);
    this.#mask = capacity - 1;
    for (const vip of this.#all.values()) this.#add(...vip);
  }

  #add(address: AddressWords, vipId: number, slot: number): void {
    const index = this.#find(address, (each) => !this.#isUsed(each));
    if (index === NOT_FOUND) return;
    const at = this.#at(index);
    this.#words.set(address, at + VIP.address);
    this.#words[at + VIP.vip] = slot;
    this.#ordered.store(this.#words, at + VIP.id, vipId);
  }

  /** Returns the first index in the probe sequence of this address that passes the test, or `NOT_FOUND`. */
  #find(address: AddressWords, test: (index: number) => boolean): number {
    const home = mixWords(address[0], address[1], address[2], address[3]) & this.#mask;
    for (let index = home; index < home + PROBES_MAX; index++) if (test(index)) return index;
    return NOT_FOUND;
  }

  #at(index: number): number {
    return (index & this.#mask) * VIP.words;
  }

  #idAt(index: number): number {
    return this.#words[this.#at(index) + VIP.id]!; // `#at` keeps the index in range
  }

  #isUsed(index: number): boolean {
    return this.#idAt(index) !== 0 && this.#idAt(index) !== REMOVED;
  }
}
