/**
 * Per-sender rate limit for the replies that packets trigger, such as ICMP "too big", so that one busy sender cannot
 * use up the replies of others. Senders are counted by a hash of their address, so a few may share a limit.
 *
 * Each bucket stores the time at which its sender has its full allowance again (generic cell rate algorithm). Nothing
 * is allocated per packet.
 */
import { mixWords } from "./flow-hash.js";
import type { PacketHeader } from "../packet/header.js";

/** Number of hash buckets, a power of two. Each has 8 bytes. */
const CAPACITY = 4_096;

export class AnswerLimit {
  readonly #paidUntilMs = new Float64Array(CAPACITY).fill(-Infinity);
  readonly #intervalMs: number;
  readonly #burstMs: number;
  readonly #seed: number;

  /** `perSecond` is both the average rate and the burst size per sender. `seed` makes the hash unpredictable. */
  constructor(perSecond: number, seed: number) {
    this.#intervalMs = 1_000 / perSecond;
    this.#burstMs = 1_000;
    this.#seed = seed;
  }

  /** Returns true if the sender of the packet may get an answer now. */
  take({ source0, source1, source2, source3 }: PacketHeader, nowMs: number): boolean {
    const index = mixWords(source0 ^ this.#seed, source1, source2, source3) & (CAPACITY - 1);
    const paidUntilMs = Math.max(nowMs, this.#paidUntilMs[index]!);
    // `nowMs` may be modulo 2^32. A time far in the future was therefore stored before the clock wrapped.
    const isStale = paidUntilMs - nowMs > 2 * this.#burstMs;
    const untilMs = (isStale ? nowMs : paidUntilMs) + this.#intervalMs;
    if (untilMs - nowMs > this.#burstMs) return false;
    this.#paidUntilMs[index] = untilMs;
    return true;
  }
}
