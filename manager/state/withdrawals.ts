/**
 * VIPs whose routes all MUXes withdraw for some time, because of an attack or at an operator's request. Each withdrawal
 * ends by itself. Packets that still arrive are forwarded.
 */
import type { VipId } from "../../lib/core/brands.js";

export interface Withdrawal {
  readonly vipId: VipId;
  /** Reason shown to users. */
  readonly reason: string;
  readonly sinceMs: number;
  /** Cluster time at which the withdrawal ends. */
  readonly untilMs: number;
}

export class Withdrawals {
  readonly #withdrawn = new Map<VipId, Withdrawal>();

  has(vip: VipId): boolean {
    return this.#withdrawn.has(vip);
  }

  get count(): number {
    return this.#withdrawn.size;
  }

  get(vip: VipId): Withdrawal | null {
    return this.#withdrawn.get(vip) ?? null;
  }

  put(withdrawal: Withdrawal): void {
    this.#withdrawn.set(withdrawal.vipId, withdrawal);
  }

  remove(vip: VipId): boolean {
    return this.#withdrawn.delete(vip);
  }

  /** VIPs whose withdrawal ends by `nowMs`, in order of id. */
  due(nowMs: number): readonly VipId[] {
    return this.all()
      .filter(({ untilMs }) => untilMs <= nowMs)
      .map(({ vipId }) => vipId);
  }

  nextEndMs(): number | null {
    let next: number | null = null;
    for (const { untilMs } of this.#withdrawn.values()) next = next === null ? untilMs : Math.min(next, untilMs);
    return next;
  }

  all(): readonly Withdrawal[] {
    return [...this.#withdrawn.values()].sort((a, b) => a.vipId - b.vipId);
  }
}
