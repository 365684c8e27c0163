/**
 * Forwards the requests that reach this replica to the leader, wherever it is, and returns their results. Only the
 * leader proposes.
 *     submit --> open at the leader --> result
 *        |          ^         `-- NOT_LEADER, LEADERSHIP_LOST: repeated, at the next leader
 *        `-- waits -'
 * Requests for SNAT ports wait in a stage with the leader's own policy: while there is no leader, and while a remote
 * leader has `openMax.snat` of them in flight. All other requests wait only while there is no leader.
 *
 * (I1) Every request gets exactly one result, at its deadline at the latest.
 * (I2) A request that returns with NOT_LEADER or LEADERSHIP_LOST is sent again to the next leader; its origin makes
 * that harmless. The caller learns of it only at the deadline: UNAVAILABLE or `nothingDone` if the request never was at
 * a leader, DEADLINE_EXCEEDED if its outcome is unknown.
 * (I3) After an attempt with an unknown outcome only an answer from the log is final.
 * (I4) A new leader gets all other requests before those for SNAT ports.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { addMember, deleteMember } from "../../../lib/core/maps.js";
import type { Clock, Timer } from "../../../lib/runtime/env.js";
import { Executor } from "../../seda/executor.js";
import { Stage, type StageEvent, type StageReading } from "../../seda/stage.js";
import { SNAT_FORWARDING } from "../../stages/policy.js";
import { refusal } from "../../stages/submission.js";
import type { SubmittedCommand } from "../../state/commands/commands.js";
import type { CommandResult } from "../../state/commands/results.js";
import type { Leader } from "../../leader.js";

/**
 * Maximum number of requests other than for SNAT ports that wait for a leader. Every host of a site may register again.
 */
const WAITING_MAX = 65_536;
/** Retry time in ms for requests other than for SNAT ports, when their queue or the link to the leader is full. */
const FULL_RETRY_MS = 500;
/** Interval in ms at which deadlines are checked. */
const SWEEP_MS = 50;
/**
 * Maximum number of waiting requests, and time in ms, handed to a new leader in one event-loop iteration. A hello with
 * 50 DIPs takes 1 ms of checks.
 */
const HANDED_AT_ONCE = 512;
const HANDING_MS = 5;
/** Pause in ms before a request is sent again. */
const RETRY_MS = 5;

interface PendingRequest {
  readonly submitted: SubmittedCommand;
  readonly deadlineAtMs: number;
  /** False when the caller has gone. The hello of a dead process must not overtake that of its successor. */
  readonly wanted: () => boolean;
  isAtLeader: boolean;
  /** An earlier attempt ended without an answer and may have been executed. */
  isUncertain: boolean;
  /** Passes the result to the caller. Null once that is done. */
  resolve: ((result: CommandResult) => void) | null;
}

interface QueuedRequest extends StageEvent {
  readonly request: PendingRequest;
}

export interface LeaderRequestsOptions {
  readonly clock: Clock;
  /** Tenant of a request for SNAT ports. Null for all other requests, and for one that was executed already. */
  readonly snatTenant: (submitted: SubmittedCommand) => string | null;
  /** Called with an unexpected error, which indicates a bug. */
  readonly failed: (error: unknown) => void;
}

export class LeaderRequests {
  readonly #options: LeaderRequestsOptions;
  readonly #clock: Clock;
  readonly #executor: Executor;
  readonly #snat: Stage<"allocate", QueuedRequest>;
  /** Other requests that wait for a leader, the oldest first. */
  readonly #waiting = new Set<PendingRequest>();
  readonly #open = { snat: 0, others: 0 };
  /** All requests without a result, by the number of the first sweep after their deadline. */
  readonly #pending = new Map<number, Set<PendingRequest>>();
  #leader: Leader | null = null;
  #sweep: Timer | null = null;
  #isStopped = false;

  constructor(options: LeaderRequestsOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#executor = new Executor(options.failed);
    this.#snat = new Stage({
      policy: SNAT_FORWARDING,
      executor: this.#executor,
      clock: options.clock,
      hasRoom: () => this.#leader !== null && this.#waiting.size === 0 && this.#open.snat < this.#leader.openMax.snat, // (I4)
      handle: (batch) => {
        for (const { request } of batch) this.#handOver(request, "snat");
      },
    });
  }

  /** Counters of the requests for SNAT ports that wait, or waited, here. */
  get forwarding(): StageReading {
    const { policy, counters } = this.#snat;
    return { name: policy.name, priority: policy.priority, events: counters };
  }

  /** Sets the leader that gets the requests; null while none is known or reachable. */
  setLeader(leader: Leader | null): void {
    this.#leader = leader;
    if (leader !== null) this.#handOverWaiting(leader);
  }

  submit(submitted: SubmittedCommand, deadlineMs: number, wanted: () => boolean = () => true): Promise<CommandResult> {
    if (this.#isStopped) return Promise.resolve(refusal(new AnantaError("UNAVAILABLE", "this replica is stopping")));
    return new Promise((resolve) => {
      const request: PendingRequest = {
        submitted,
        deadlineAtMs: this.#clock.nowMs() + deadlineMs,
        wanted,
        isAtLeader: false,
        isUncertain: false,
        resolve,
      };
      addMember(this.#pending, sweepOf(request), request);
      this.#sweep ??= this.#clock.setTimer(SWEEP_MS, () => this.#expire());
      this.#route(request);
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#sweep?.cancel();
    this.#executor.stop();
    for (const requests of [...this.#pending.values()])
      for (const request of [...requests]) this.#finish(request, this.#timeUp(request));
  }

  #route(request: PendingRequest): void {
    const takesAll = this.#leader?.openMax.snat === Infinity;
    const snatTenant = takesAll ? null : this.#options.snatTenant(request.submitted);
    if (snatTenant !== null) {
      const refused = (error: AnantaError): void => this.#answered(request, refusal(error));
      const { deadlineAtMs } = request;
      this.#snat.offer("allocate", { request, fairnessKey: snatTenant, deadlineAtMs, refused });
    } else if (this.#leader !== null) this.#handOver(request, "others");
    else if (this.#waiting.size < WAITING_MAX) this.#waiting.add(request);
    else this.#answered(request, full(`${WAITING_MAX} requests wait for a leader`));
  }

  /** Sends the waiting requests to the leader in slices: tens of thousands may have queued during an election. */
  #handOverWaiting(leader: Leader): void {
    if (leader !== this.#leader) return;
    const endMs = this.#clock.nowMs() + HANDING_MS;
    let count = 0;
    for (const request of this.#waiting) {
      if (count === HANDED_AT_ONCE || (count > 0 && this.#clock.nowMs() >= endMs)) {
        this.#clock.nextTurn(() => this.#handOverWaiting(leader));
        return;
      }
      count++;
      this.#waiting.delete(request);
      this.#handOver(request, "others");
    }
    this.#snat.poke();
  }

  #handOver(request: PendingRequest, kind: "snat" | "others"): void {
    const leader = this.#leader;
    if (request.resolve === null) return;
    if (leader === null) {
      this.#route(request); // the leader was lost in the middle of a batch
      return;
    }
    if (!request.wanted()) {
      this.#finish(request, refusal(new AnantaError("CANCELLED", "the caller has gone")));
      return;
    }
    if (kind === "others" && this.#open.others >= leader.openMax.others) {
      this.#answered(request, full(`${leader.openMax.others} requests are open at the leader`));
      return;
    }
    this.#open[kind]++;
    request.isAtLeader = true;
    let isOpen = true;
    leader.submit({
      submitted: request.submitted,
      deadlineAtMs: request.deadlineAtMs,
      reply: (result) => {
        if (!isOpen) return;
        isOpen = false;
        this.#open[kind]--;
        request.isAtLeader = false;
        this.#answered(request, result);
        this.#snat.poke();
      },
    });
  }

  #answered(request: PendingRequest, result: CommandResult): void {
    if (request.resolve === null) return;
    if (!result.ok && result.code === "LEADERSHIP_LOST") request.isUncertain = true;
    // (I3) If this attempt was refused before it reached the log, an earlier one may still have been executed.
    const isInconclusive = !result.ok && request.isUncertain && result.index === 0;
    if (result.ok || !(result.code === "NOT_LEADER" || isInconclusive)) {
      this.#finish(request, result);
      return;
    }
    const afterMs = Number(result.facts["retryAfterMs"] ?? RETRY_MS);
    // If the retry time is after the deadline, the caller learns it now, and repeats the request with the same origin.
    if (this.#clock.nowMs() + afterMs >= request.deadlineAtMs) this.#finish(request, this.#timeUp(request, afterMs));
    else
      this.#clock.setTimer(afterMs, () => {
        if (request.resolve !== null) this.#route(request);
      });
  }

  #expire(): void {
    this.#sweep = null;
    const nowMs = this.#clock.nowMs();
    for (const [sweep, requests] of [...this.#pending]) {
      if (sweep * SWEEP_MS > nowMs) continue;
      for (const request of [...requests]) this.#finish(request, this.#timeUp(request));
    }
    if (this.#pending.size > 0) this.#sweep = this.#clock.setTimer(SWEEP_MS, () => this.#expire());
  }

  #finish(request: PendingRequest, result: CommandResult): void {
    const { resolve } = request;
    request.resolve = null;
    deleteMember(this.#pending, sweepOf(request), request);
    this.#waiting.delete(request);
    resolve?.(result);
  }

  /** Result at the deadline (I2). */
  #timeUp({ isAtLeader, isUncertain }: PendingRequest, retryAfterMs?: number): CommandResult {
    if (isAtLeader || isUncertain)
      return refusal(
        new AnantaError(
          "DEADLINE_EXCEEDED",
          "no answer from the leader in time; the outcome is unknown: retry with the same origin",
          retryAfterMs === undefined ? {} : { retryAfterMs },
        ),
      );
    if (this.#leader !== null)
      return refusal(
        new AnantaError("DEADLINE_EXCEEDED", "nothing was done: the request did not reach the leader in time", {
          nothingDone: true,
        }),
      );
    return refusal(
      new AnantaError(
        "UNAVAILABLE",
        "no leader in time: a majority of the Manager replicas is not reachable; nothing was done",
      ),
    );
  }
}

/** Number of the first sweep that is not before the deadline. */
const sweepOf = ({ deadlineAtMs }: PendingRequest): number => Math.ceil(deadlineAtMs / SWEEP_MS);

const full = (why: string): CommandResult =>
  refusal(
    new AnantaError("STAGE_OVERLOADED", `${why}; retry after ${FULL_RETRY_MS} ms`, { retryAfterMs: FULL_RETRY_MS }),
  );
