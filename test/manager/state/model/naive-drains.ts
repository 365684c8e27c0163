/**
 * Draining members with start and end, by the documentation of `drainTimeoutSeconds`. The model checks each member by
 * itself.
 */
import type { BackendPoolSpec } from "../../../../lib/objects/backend-pool.js";

const SHOWN_MS = 600_000;

export interface NaiveDrain {
  readonly sinceMs: number;
  /** Time at which its flows end or ended. */
  endsMs: number;
  isOver: boolean;
  hasLeft: boolean;
}

export class NaiveDrains {
  /** Drains by "pool id/DIP's address". */
  readonly all = new Map<string, NaiveDrain>();

  advance(nowMs: number): void {
    for (const [key, drain] of this.all) {
      if (drain.isOver && drain.hasLeft && drain.endsMs + SHOWN_MS <= nowMs) this.all.delete(key);
      if (drain.isOver || drain.endsMs > nowMs) continue;
      drain.isOver = true;
      drain.endsMs = nowMs;
    }
  }

  /** Records that MUXes now use the second version of the pool. Null: it had none before, or it was deleted. */
  changed(pool: number, before: BackendPoolSpec | null, after: BackendPoolSpec | null, nowMs: number): void {
    const dips = new Set([...(before?.members ?? []), ...(after?.members ?? [])].map(({ dip }) => `${pool}/${dip}`));
    for (const key of this.all.keys()) if (key.startsWith(`${pool}/`)) dips.add(key);
    for (const key of dips) {
      const member = after?.members.find(({ dip }) => `${pool}/${dip}` === key);
      const drain = this.all.get(key);
      if (after === null || (member !== undefined && member.weight > 0)) this.all.delete(key);
      else if (drain?.isOver === true) {
        if (drain.hasLeft === (member === undefined)) continue;
        drain.hasLeft = member === undefined;
        drain.endsMs = nowMs;
      } else if (after.drainTimeoutSeconds === 0) this.all.delete(key);
      else {
        const sinceMs = drain?.sinceMs ?? nowMs;
        const endsMs = Math.max(nowMs, sinceMs + after.drainTimeoutSeconds * 1_000);
        this.all.set(key, { sinceMs, endsMs, isOver: endsMs === nowMs, hasLeft: member === undefined });
      }
    }
  }
}
