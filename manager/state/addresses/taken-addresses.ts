/**
 * Addresses that are taken: those of Vips, and those that rest after the deletion of their Vip. Only the rests are in
 * snapshots. Addresses are kept as sorted numbers, so that counting them and finding the lowest free one take O(log n),
 * however large or full a pool is.
 */
import { type AddressRange, numberOf } from "../../../lib/core/address-range.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { byText } from "../order.js";

export interface Rest {
  readonly address: IpAddress;
  /** Tenant and name of the deleted Vip. */
  readonly tenant: string;
  readonly name: string;
  /** Cluster time at which the address is free. */
  readonly untilMs: number;
}

/** Maximum number of rests, as many as a site has Vips. Beyond it, the one that would end first ends at once. */
const RESTS_MAX = 32_768;

const byEnd = (a: Rest, b: Rest): number => a.untilMs - b.untilMs || byText(a.address, b.address);

/** First index in [from, to) for which `isBefore` is false, or `to`. */
function bisect(from: number, to: number, isBefore: (at: number) => boolean): number {
  let [low, high] = [from, to];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBefore(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}

export class TakenAddresses {
  /** Changes whenever an address is taken, begins to rest or becomes free. It differs between replicas. */
  revision = 0;
  readonly #numbers: bigint[] = [];
  /** In order of their end. */
  readonly #rests: Rest[] = [];
  readonly #restAt = new Map<IpAddress, Rest>();

  /** Takes the address for a Vip. A rest of it ends. */
  take(address: IpAddress): void {
    const rest = this.#restAt.get(address);
    if (rest !== undefined) this.#end(rest);
    const number = numberOf(address);
    this.#numbers.splice(this.#below(number), 0, number);
    this.revision++;
  }

  /** Frees an address that is taken. */
  free(address: IpAddress): void {
    this.#numbers.splice(this.#below(numberOf(address)), 1);
    this.revision++;
  }

  /** Lets a free address rest. */
  rest(rest: Rest): void {
    this.take(rest.address);
    this.#rests.splice(this.#restsBefore(rest), 0, rest);
    this.#restAt.set(rest.address, rest);
    if (this.#rests.length > RESTS_MAX) this.#end(this.#rests[0]!); // the list is not empty
  }

  endRests(nowMs: number): void {
    while ((this.nextEndMs() ?? Infinity) <= nowMs) this.#end(this.#rests[0]!); // it has an end
  }

  nextEndMs(): number | null {
    return this.#rests[0]?.untilMs ?? null;
  }

  restAt(address: IpAddress): Rest | null {
    return this.#restAt.get(address) ?? null;
  }

  /** All rests in order of their end. The list changes with the next entry. */
  get rests(): readonly Rest[] {
    return this.#rests;
  }

  countIn({ first, last }: AddressRange): number {
    return this.#below(last + 1n) - this.#below(first);
  }

  /** Lowest number from `from` on that is not taken. */
  firstFree(from: bigint): bigint {
    const numbers = this.#numbers;
    const start = this.#below(from);
    // Up to the first gap, the numbers count up with their index.
    const gap = bisect(start, numbers.length, (at) => numbers[at] === from + BigInt(at - start));
    return from + BigInt(gap - start);
  }

  #end(rest: Rest): void {
    this.#rests.splice(this.#restsBefore(rest), 1);
    this.#restAt.delete(rest.address);
    this.free(rest.address);
  }

  /** Number of taken addresses below this one. */
  #below(number: bigint): number {
    return bisect(0, this.#numbers.length, (at) => this.#numbers[at]! < number); // at < length
  }

  #restsBefore(rest: Rest): number {
    return bisect(0, this.#rests.length, (at) => byEnd(this.#rests[at]!, rest) < 0); // at < length
  }
}
