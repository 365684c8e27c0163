/**
 * Links between simulated processes, by name: delay, loss, and cuts. A process that is in no partition group reaches
 * all others.
 */
import type { Random } from "../../lib/core/random.js";

export interface LinkOptions {
  /** Range [lo, hi] in ms of the uniform one-way delay. */
  readonly delayMs: readonly [number, number];
  /** Probabilities in [0, 1], for datagrams only. */
  readonly loss: number;
  readonly duplicate: number;
  /** Fraction of datagrams that take a longer path of up to `detourMs`. */
  readonly reorder: number;
  readonly detourMs: number;
  /** Fraction of a stream's frames that need a retransmission of up to `retransmitMs`. The frames behind them wait. */
  readonly streamLoss: number;
  readonly retransmitMs: number;
  /** Time in ms that each connection attempt needs to look up its address. */
  readonly lookUpMs: number;
}

export const DEFAULT_LINK: LinkOptions = {
  delayMs: [0.1, 0.4], // one data centre
  loss: 0,
  duplicate: 0,
  reorder: 0,
  detourMs: 2,
  streamLoss: 0,
  retransmitMs: 60, // TCP's smallest retransmission time-out is 40 to 200 ms
  lookUpMs: 0,
};

export class Links {
  readonly #random: Random;
  #default: LinkOptions;
  readonly #special = new Map<string, LinkOptions>();
  /** Cut links as "from>to", with the time since when. */
  readonly #cut = new Map<string, number>();

  constructor(random: Random, standard: LinkOptions) {
    this.#random = random;
    this.#default = standard;
  }

  /** Sets both directions of one link. Missing options keep the world's default. */
  set(a: string, b: string, options: Partial<LinkOptions>): void {
    for (const key of [`${a}>${b}`, `${b}>${a}`]) this.#special.set(key, { ...this.#default, ...options });
  }

  /** Sets all links without their own options. */
  setDefault(options: Partial<LinkOptions>): void {
    this.#default = { ...this.#default, ...options };
  }

  /** Sets one direction of one link; null: the world's default again. */
  setOneWay(from: string, to: string, options: Partial<LinkOptions> | null): void {
    if (options === null) this.#special.delete(`${from}>${to}`);
    else this.#special.set(`${from}>${to}`, { ...this.#default, ...options });
  }

  clearSpecial(): void {
    this.#special.clear();
  }

  cut(from: string, to: string, nowMs: number): void {
    if (from !== to && !this.#cut.has(`${from}>${to}`)) this.#cut.set(`${from}>${to}`, nowMs);
  }

  mend(from: string, to: string): void {
    this.#cut.delete(`${from}>${to}`);
  }

  mendAll(): void {
    this.#cut.clear();
  }

  isCut(from: string, to: string): boolean {
    return this.#cut.size > 0 && this.#cut.has(`${from}>${to}`);
  }

  /** Time since which the link has been cut, or null. */
  cutSinceMs(from: string, to: string): number | null {
    return this.#cut.get(`${from}>${to}`) ?? null;
  }

  get lookUpMs(): number {
    return this.#default.lookUpMs;
  }

  streamDelay(from: string, to: string): number {
    const options = this.#options(from, to);
    const delayMs = this.#delay(options);
    if (options.streamLoss === 0 || this.#random.nextFloat() >= options.streamLoss) return delayMs;
    return delayMs + this.#random.nextFloat() * options.retransmitMs;
  }

  /** One delay per copy that arrives: none when lost, two when duplicated. */
  datagramDelays(from: string, to: string): readonly number[] {
    const options = this.#options(from, to);
    if (options.loss > 0 && this.#random.nextFloat() < options.loss) return [];
    const copies = options.duplicate > 0 && this.#random.nextFloat() < options.duplicate ? 2 : 1;
    return Array.from({ length: copies }, () => {
      const detour = options.reorder > 0 && this.#random.nextFloat() < options.reorder;
      return this.#delay(options) + (detour ? this.#random.nextFloat() * options.detourMs : 0);
    });
  }

  /** Uniform in [0, bound). */
  chance(bound: number): number {
    return this.#random.nextFloat() * bound;
  }

  #delay({ delayMs: [lo, hi] }: LinkOptions): number {
    return lo + (hi - lo) * this.#random.nextFloat();
  }

  #options(from: string, to: string): LinkOptions {
    return this.#special.get(`${from}>${to}`) ?? this.#default;
  }
}
