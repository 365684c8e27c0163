/**
 * Duration of withdrawals of a VIP that repeatedly overloads MUXes. The first one lasts as long as the VIP's spec says.
 * Each further one lasts twice as long, at least the time in the spec and at most a day. After an hour without overload
 * the record is removed. It is kept in the log, so that a change of leader does not reset it. There is at most one
 * record per VIP.
 *
 *     overload -> withdrawn for s -> announced -> overload -> withdrawn for 2s -> announced -> an hour without overload
 *     -> removed
 *
 * (B1) The hour counts only while the VIP is announced: from the end of its withdrawal, also if an operator ended or
 * extended it.
 */
import type { VipId } from "../../lib/core/brands.js";

export interface OverloadBackoff {
  readonly vipId: VipId;
  /** Number of withdrawals for overload since the last hour without overload, 1 or more. */
  readonly times: number;
  /** Duration of the last withdrawal in seconds, 30..86400. */
  readonly forSeconds: number;
  /** Cluster time at which the VIP's last withdrawal ends or ended. */
  readonly calmSinceMs: number;
}

/** Time in ms without overload after which the record is removed. */
const CALM_MS = 3_600_000;
/** Maximum duration in seconds, the same as for an operator's withdrawal. */
const FOR_SECONDS_MAX = 86_400;

export class OverloadBackoffs {
  readonly #backoffs = new Map<VipId, OverloadBackoff>();
  /** Lower bound of the cluster time at which the next record expires. */
  #nextMs = Infinity;

  get(vip: VipId): OverloadBackoff | null {
    return this.#backoffs.get(vip) ?? null;
  }

  put(backoff: OverloadBackoff): void {
    this.#backoffs.set(backoff.vipId, backoff);
    this.#nextMs = Math.min(this.#nextMs, forgottenAtMs(backoff));
  }

  remove(vip: VipId): void {
    this.#backoffs.delete(vip);
  }

  /**
   * Duration in seconds of a withdrawal for overload that begins now. `firstSeconds` is the value in the VIP's spec.
   */
  secondsFor(vip: VipId, firstSeconds: number): number {
    const before = this.#backoffs.get(vip);
    return before === undefined
      ? firstSeconds
      : Math.min(FOR_SECONDS_MAX, Math.max(firstSeconds, before.forSeconds * 2));
  }

  /** Records the start of a withdrawal for overload. */
  began(vip: VipId, forSeconds: number, untilMs: number): void {
    const times = (this.#backoffs.get(vip)?.times ?? 0) + 1;
    this.put({ vipId: vip, times, forSeconds, calmSinceMs: untilMs });
  }

  /** (B1) Records the time at which the VIP's withdrawal ends or ended. */
  ends(vip: VipId, atMs: number): void {
    const before = this.#backoffs.get(vip);
    if (before !== undefined) this.put({ ...before, calmSinceMs: atMs });
  }

  forget(nowMs: number): void {
    if (nowMs < this.#nextMs) return;
    for (const backoff of this.#backoffs.values())
      if (forgottenAtMs(backoff) <= nowMs) this.#backoffs.delete(backoff.vipId);
    this.#nextMs = this.#soonest();
  }

  /** Cluster time at which the next record is removed, or null. */
  nextMs(): number | null {
    const next = this.#soonest();
    return next === Infinity ? null : next;
  }

  #soonest(): number {
    return this.#backoffs.values().reduce((next, backoff) => Math.min(next, forgottenAtMs(backoff)), Infinity);
  }

  /** All records in order of id. */
  all(): readonly OverloadBackoff[] {
    return [...this.#backoffs.values()].sort((a, b) => a.vipId - b.vipId);
  }
}

export const forgottenAtMs = ({ calmSinceMs }: OverloadBackoff): number => calmSinceMs + CALM_MS;
