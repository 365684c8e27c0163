/**
 * Addresses that are taken: those of Vips, and those in quarantine (a `Rest`) after the deletion of their Vip. Only the
 * quarantines are in snapshots. Addresses are kept as sorted numbers, so that counting them and finding the lowest free
 * one take O(log n), however large or full a pool is.
 */
import { type AddressRange, numberOf } from "../../../lib/core/address-range.js";
import { bisect } from "../../../lib/core/bisect.js";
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

/** Maximum number of quarantined addresses, equal to the limit of Vips. Beyond it, the next one due is freed early. */
const RESTS_MAX = 32_768;

const byEnd = (a: Rest, b: Rest): number => a.untilMs - b.untilMs || byText(a.address, b.address);

export class TakenAddresses {
  /** Changes whenever an address is taken, enters quarantine or becomes free. It differs between replicas. */
  revision = 0;
  readonly #numbers: bigint[] = [];
  /** Quarantined addresses, ordered by `untilMs`. */
  readonly #rests: Rest[] = [];
  readonly #restAt = new Map<IpAddress, Rest>();

  /** Marks the address as taken, and ends its quarantine if it has one. */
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

  /** Puts a free address into quarantine. */
  rest(rest: Rest): void {
    this.take(rest.address);
    this.#rests.splice(this.#restsBefore(rest), 0, rest);
    this.#restAt.set(rest.address, rest);
    if (this.#rests.length > RESTS_MAX) this.#end(this.#rests[0]!); // the list is not empty
  }

  endRests(nowMs: number): void {
    while ((this.nextEndMs() ?? Infinity) <= nowMs) this.#end(this.#rests[0]!); // the list is not empty
  }

  nextEndMs(): number | null {
    return this.#rests[0]?.untilMs ?? null;
  }

  restAt(address: IpAddress): Rest | null {
    return this.#restAt.get(address) ?? null;
  }

  /** Quarantined addresses, ordered by `untilMs`. The list changes with the next entry. */
  get rests(): readonly Rest[] {
    return this.#rests;
  }

  countIn({ first, last }: AddressRange): number {
    return this.#below(last + 1n) - this.#below(first);
  }

  /** Lowest address at or above `from` that is not taken, as a number. */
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
