/**
 * Stage 6, MUX pool management: leases, losses, and the index that every live MUX has in force.
 * (I1) `muxSafeIndex` is the smallest index in force over all live MUXes. It never exceeds the index applied here, and
 * never decreases. Without a joined MUX it is the applied index, and nothing is granted.
 * (I2) A MUX is declared lost only when this leader has received no renewal for lease + withdrawal + margin, and has
 * led for at least as long without a stall of its event loop. By then the lease has ended by the MUX's own clock, which
 * started when it *sent* the renewal, and a peer has taken over, if there is one. Apply never removes the last MUX.
 * (I3) The leader waits longer while MUXes that were silent keep coming back: they are late, and not dead.
 */
import type { LogIndex, MuxId } from "../../lib/core/brands.js";
import { Patience } from "../../lib/core/patience.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { StateMachine } from "../state/state-machine.js";

export interface MuxTimings {
  readonly leaseMs: number;
  readonly withdrawMs: number;
  readonly marginMs: number;
}

export const MUX_TIMINGS: MuxTimings = { leaseMs: 2_000, withdrawMs: 1_000, marginMs: 500 };

/**
 * Time in ms without a check that means that this process has stalled, and did not receive renewals in between. Checks
 * are due every 100 ms.
 */
const STALL_MS = 500;
/** (I3) Longest wait in ms for a silent MUX, unless a longer one is configured. Grants wait as long for a dead one. */
const PATIENCE_MAX_MS = 10_000;

/** Index that a MUX has in force, as far as this replica knows. */
export interface MuxReport {
  readonly name: string;
  readonly bootId: string;
  readonly index: LogIndex;
  readonly renewal: number;
}

interface Heard extends MuxReport {
  readonly heardAtMs: number;
}

/** Key of one process of a MUX. Reports of an earlier process with the same name must not count for a later one. */
const processOf = ({ name, bootId }: { readonly name: string; readonly bootId: string }): string => `${name}/${bootId}`;

export class MuxPoolManagement {
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #state: Pick<StateMachine, "muxes" | "appliedIndex">;
  readonly #patience: Patience;
  readonly #lose: (muxId: MuxId, incarnation: number) => void;
  readonly #heard = new Map<string, Heard>();
  /** Live processes that have not reported to this leader yet, with the time in ms at which they were first seen. */
  #unheard: ReadonlyMap<string, number> = new Map();
  readonly #losing = new Set<string>();
  #leadingSinceMs: number | null = null;
  /** Time in ms of the last check, plus the pause after it. */
  #checkedAtMs = 0;

  constructor(options: {
    readonly clock: Clock;
    readonly log: Log;
    readonly state: Pick<StateMachine, "muxes" | "appliedIndex">;
    readonly timings: MuxTimings;
    readonly lose: (muxId: MuxId, incarnation: number) => void;
  }) {
    this.#clock = options.clock;
    this.#log = options.log;
    this.#state = options.state;
    const { leaseMs, withdrawMs, marginMs } = options.timings;
    this.#patience = new Patience(leaseMs + withdrawMs + marginMs, PATIENCE_MAX_MS);
    this.#lose = options.lose;
  }

  startLeading(): void {
    this.#heard.clear();
    this.#unheard = new Map();
    this.#losing.clear();
    this.#leadingSinceMs = this.#clock.nowMs();
    this.#checkedAtMs = this.#leadingSinceMs;
  }

  stopLeading(): void {
    this.#leadingSinceMs = null;
    this.#heard.clear();
  }

  /**
   * Time in ms for which this leader has received reports without a stall; 0 while it does not lead. It tests for a
   * stall itself, because it may be called after a stall and before the next `check`.
   */
  leadingMs(): number {
    if (this.#leadingSinceMs === null || this.#hasStalled) return 0;
    return this.#clock.nowMs() - this.#leadingSinceMs;
  }

  get #hasStalled(): boolean {
    return this.#clock.nowMs() - this.#checkedAtMs > STALL_MS;
  }

  /** Processes an acknowledgement that arrived here or at a follower. It renews the lease. */
  report(report: MuxReport): void {
    if (this.#leadingSinceMs === null) return;
    const known = this.#heard.get(processOf(report));
    const nowMs = this.#clock.nowMs();
    // (I3) Silence during a stall of this process says nothing about the MUX.
    if (known !== undefined && nowMs - known.heardAtMs <= this.leadingMs())
      this.#patience.waited(nowMs - known.heardAtMs, nowMs);
    // Messages of two streams can arrive out of order. Index and renewal of one process only grow.
    const index = known !== undefined && known.index > report.index ? known.index : report.index;
    const renewal = known !== undefined && known.renewal > report.renewal ? known.renewal : report.renewal;
    this.#heard.set(processOf(report), { name: report.name, bootId: report.bootId, index, renewal, heardAtMs: nowMs });
  }

  /** (I1) Returns the lowest index in force at any live MUX, or null if one has not reported to this leader yet. */
  safeIndex(): LogIndex | null {
    let safe = this.#state.appliedIndex;
    for (const mux of this.#state.muxes()) {
      if (mux.state !== "live") continue;
      const heard = this.#heard.get(processOf(mux));
      if (heard === undefined) return null;
      if (heard.index < safe) safe = heard.index;
    }
    return safe;
  }

  /**
   * Returns the newest renewals received here. A MUX's lease runs from the time when it sent its renewal. MUXes whose
   * loss is proposed are left out: they must stop announcing, because grants no longer wait for them.
   */
  confirmations(): readonly MuxReport[] {
    const losing = this.#state.muxes().filter((mux) => this.#losing.has(`${mux.muxId}/${mux.incarnation}`));
    const excluded = new Set(losing.map(processOf));
    return [...this.#heard.values()].filter((heard) => !excluded.has(processOf(heard)));
  }

  renewedMsAgo(mux: { readonly name: string; readonly bootId: string }): number | null {
    const heard = this.#heard.get(processOf(mux));
    return heard === undefined ? null : this.#clock.nowMs() - heard.heardAtMs;
  }

  /** Proposes the loss of silent MUXes. The leader calls it about every 100 ms; the next call may be `pauseMs` late. */
  check(pauseMs = 0): void {
    if (this.#leadingSinceMs === null) return;
    const nowMs = this.#clock.nowMs();
    if (this.#hasStalled) this.#leadingSinceMs = nowMs; // (I2): renewals may have been missed
    this.#checkedAtMs = nowMs + pauseMs;
    const live = this.#state.muxes().filter((mux) => mux.state === "live");
    const unheard = live.map(processOf).filter((key) => !this.#heard.has(key));
    this.#unheard = new Map(unheard.map((key) => [key, this.#unheard.get(key) ?? nowMs]));
    const patienceMs = this.#patience.limitMs(nowMs);
    if (nowMs - this.#leadingSinceMs < patienceMs) return;
    const present = new Set(live.map(processOf));
    for (const [key, { heardAtMs }] of this.#heard)
      if (!present.has(key) && nowMs - heardAtMs > patienceMs) this.#heard.delete(key);
    if (live.length === 1) return; // the last MUX is never lost, because then no VIP would be announced
    for (const mux of live) {
      const process = processOf(mux);
      const silentMs = nowMs - (this.#heard.get(process)?.heardAtMs ?? this.#unheard.get(process) ?? nowMs);
      const key = `${mux.muxId}/${mux.incarnation}`;
      // Use the timeout that applied when the silence began: it decays, and must not shrink during the wait.
      if (silentMs < this.#patience.limitMs(nowMs - silentMs) || this.#losing.has(key)) continue;
      this.#losing.add(key);
      this.#log.warn("mux silent, proposing its loss", {
        mux: mux.name,
        incarnation: mux.incarnation,
        silentMs: Math.round(silentMs),
      });
      this.#lose(mux.muxId, mux.incarnation);
    }
  }

  /** Allows the MUX's loss to be proposed again, after a refused proposal or because it was the last MUX. */
  notLost(muxId: MuxId, incarnation: number): void {
    this.#losing.delete(`${muxId}/${incarnation}`);
  }
}
