/**
 * Collects the load reports of MUXes on the leader. `Isolation` decides which VIP to withdraw, and the withdrawal goes
 * through the log like an operator's. Its deadline is in the log too, so the VIP returns under any leader.
 */
import type { VipId } from "../../lib/core/brands.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { StateMachine } from "../state/state-machine.js";
import { Isolation, type OverloadReport, type Withdraw } from "./isolation.js";

/**
 * Age in ms at which a report expires. An overloaded MUX reports every 500 ms, so three reports are missing by then.
 */
const FRESH_MS = 1_500;
const STEP_MS = 500;

interface Heard {
  readonly report: OverloadReport;
  readonly heardAtMs: number;
}

type OverloadFacts = Pick<
  StateMachine,
  "muxes" | "overloadBackoff" | "vip" | "vipCount" | "withdrawal" | "withdrawnVips"
>;

export class OverloadManagement {
  /** Number of committed withdrawals by this process. */
  withdrawals = 0;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #state: OverloadFacts;
  readonly #withdraw: (command: CommandOf<"withdraw-vip">, answered: (isCommitted: boolean) => void) => void;
  #heard = new Map<string, Heard>();
  #isolation = new Isolation();
  #nextStepMs = 0;

  constructor(options: {
    readonly clock: Clock;
    readonly log: Log;
    readonly state: OverloadFacts;
    /** Calls `answered` once. */
    readonly withdraw: (command: CommandOf<"withdraw-vip">, answered: (isCommitted: boolean) => void) => void;
  }) {
    this.#clock = options.clock;
    this.#log = options.log;
    this.#state = options.state;
    this.#withdraw = options.withdraw;
  }

  startLeading(): void {
    this.#heard.clear();
    this.#isolation = new Isolation();
  }

  report(report: OverloadReport): void {
    this.#heard.set(report.mux, { report, heardAtMs: this.#clock.nowMs() });
  }

  /** Number of MUXes that are overloaded according to recent reports. */
  get overloadedMuxes(): number {
    return this.#fresh().filter(({ isOverloaded }) => isOverloaded).length;
  }

  /** Withdraws a VIP if `Isolation` decides so. Call it on every tick while this replica leads. */
  check(): void {
    const nowMs = this.#clock.nowMs();
    if (this.#heard.size === 0 || nowMs < this.#nextStepMs) return;
    this.#nextStepMs = nowMs + STEP_MS;
    const reports = this.#fresh();
    // Once the last report has expired, one more step runs without reports and resets the VIPs' overload times, so that
    // an earlier flood does not count towards a later one.
    for (const [name, { heardAtMs }] of this.#heard) if (nowMs - heardAtMs > FRESH_MS) this.#heard.delete(name);
    const decision = this.#isolation.step(
      reports,
      {
        mayWithdraw: (vipId) => this.#mayWithdraw(vipId),
        vips: this.#state.vipCount,
        withdrawn: this.#state.withdrawnVips,
      },
      nowMs,
    );
    if (decision !== null) this.#isolate(decision);
  }

  #mayWithdraw(vipId: VipId): boolean {
    const vip = this.#state.vip(vipId);
    if (vip === null || vip.deleting || this.#state.withdrawal(vipId) !== null) return false;
    return vip.spec.overload.action !== "none";
  }

  #isolate({ vipId, muxes, packetsPerSecond, share, arriving, capacity }: Withdraw): void {
    const { tenant, name } = this.#state.vip(vipId)!.ref; // the VIP existed in the same step
    this.#log.warn("a VIP overloads MUXes: withdrawing it", {
      tenant,
      vip: name,
      muxes: muxes.length,
      packetsPerSecond,
      share,
      arriving,
      capacity,
    });
    const room = capacity === 0 ? "" : ` of ${capacity} that they can forward`;
    const reason = `overload: ${packetsPerSecond} packets/s on ${muxes.length} overloaded MUXes, where ${arriving} arrive and its share is ${share}${room}`;
    const isolation = this.#isolation;
    // `forSeconds` 0: the state machine sets the duration by the number of earlier withdrawals.
    this.#withdraw({ kind: "withdraw-vip", tenant, name, reason, forSeconds: 0, isOverload: true }, (isCommitted) => {
      const nowMs = this.#clock.nowMs();
      if (!isCommitted) {
        isolation.refused(nowMs);
        return;
      }
      this.withdrawals++;
      const backoff = this.#state.overloadBackoff(vipId);
      if (backoff !== null)
        this.#log.warn("the VIP is withdrawn", {
          tenant,
          vip: name,
          forSeconds: backoff.forSeconds,
          times: backoff.times,
        });
      isolation.committed(nowMs);
    });
  }

  /** Returns the recent reports of live MUXes. Those of earlier processes and of lost MUXes do not count. */
  #fresh(): readonly OverloadReport[] {
    const nowMs = this.#clock.nowMs();
    const live = new Map(
      this.#state.muxes().flatMap((mux) => (mux.state === "live" ? [[mux.name, mux.bootId] as const] : [])),
    );
    return [...this.#heard.values()].flatMap(({ report, heardAtMs }) =>
      live.get(report.mux) === report.bootId && nowMs - heardAtMs <= FRESH_MS ? [report] : [],
    );
  }
}
