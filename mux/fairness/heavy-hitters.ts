/**
 * Finds heavy hitters in fixed memory: Space-Saving (Metwally, Agrawal, El Abbadi, 2005) over sampled packets, by VIP
 * and client. The sketch contains every pair with more than total / capacity of all samples. A count is too high by at
 * most `error`.
 *
 * The packet path adds samples, so the sketch uses typed arrays of fixed size and allocates nothing. Only one packet in
 * a thousand is added, so a linear search over a few hundred entries is fast enough without an index.
 */
import type { IpAddress, VipId } from "../../lib/core/brands.js";
import { formatWords } from "../../lib/packet/address-words.js";

export interface HeavyHitter {
  readonly vipId: VipId;
  readonly client: IpAddress;
  /** Upper bound of the pair's count. The true count is at least `count - error`. */
  readonly count: number;
  readonly error: number;
}

/** An entry has the VIP id and the four words of the client's address. */
const WORDS = 5;

export class HeavyHitters {
  readonly #keys: Int32Array;
  // Integers, which `fade` keeps far below 2^31. Reading a float would allocate memory until V8 has optimized `add`,
  // and that takes long for code that so few packets run.
  readonly #counts: Uint32Array;
  readonly #errors: Uint32Array;
  #total = 0;
  /** Entries [0, used) are in use. */
  #used = 0;

  constructor(capacity: number) {
    this.#keys = new Int32Array(capacity * WORDS);
    this.#counts = new Uint32Array(capacity);
    this.#errors = new Uint32Array(capacity);
  }

  /** Number of samples added, reduced by `fade`. */
  get total(): number {
    return this.#total;
  }

  add(vipId: number, word0: number, word1: number, word2: number, word3: number): void {
    this.#total++;
    const keys = this.#keys;
    const counts = this.#counts;
    let least = 0;
    for (let entry = 0; entry < this.#used; entry++) {
      const at = entry * WORDS;
      if (
        keys[at + 4] === word3 &&
        keys[at] === vipId &&
        keys[at + 3] === word2 &&
        keys[at + 2] === word1 &&
        keys[at + 1] === word0
      ) {
        counts[entry]!++;
        return;
      }
      if (counts[entry]! < counts[least]!) least = entry; // entry < used
    }
    const isFull = this.#used === counts.length;
    const entry = isFull ? least : this.#used++;
    const error = isFull ? counts[entry]! : 0;
    const at = entry * WORDS;
    keys[at] = vipId;
    keys[at + 1] = word0;
    keys[at + 2] = word1;
    keys[at + 3] = word2;
    keys[at + 4] = word3;
    counts[entry] = error + 1;
    this.#errors[entry] = error;
  }

  /** Returns up to `limit` pairs of VIP and client, largest count first. */
  top(limit: number): readonly HeavyHitter[] {
    const keys = this.#keys;
    return Array.from({ length: this.#used }, (_, entry): HeavyHitter => {
      const at = entry * WORDS;
      return {
        vipId: keys[at]! as VipId, // entry < used, as below
        client: formatWords(keys[at + 1]!, keys[at + 2]!, keys[at + 3]!, keys[at + 4]!),
        count: this.#counts[entry]!,
        error: this.#errors[entry]!,
      };
    })
      .sort((a, b) => b.count - a.count || a.vipId - b.vipId || (a.client < b.client ? -1 : 1))
      .slice(0, limit);
  }

  /** Halves all counts, so that old samples lose weight, and removes pairs whose count becomes 0. */
  fade(): void {
    this.#total = this.#total >>> 1;
    let kept = 0;
    for (let entry = 0; entry < this.#used; entry++) {
      const count = this.#counts[entry]!;
      if (count < 2) continue;
      this.#keys.copyWithin(kept * WORDS, entry * WORDS, (entry + 1) * WORDS);
      this.#counts[kept] = count >>> 1;
      this.#errors[kept] = this.#errors[entry]! >>> 1;
      kept++;
    }
    this.#used = kept;
  }
}
