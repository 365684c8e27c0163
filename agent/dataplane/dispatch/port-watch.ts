/**
 * State of the port of a service, and the time for which MUXes are to avoid it.
 *
 *     a client fails -> avoided at once, and the host checks the port itself --open--> not avoided any more
 *                                                                            --else--> avoided, and checked again
 *
 * (W1) A client may fail for its own reasons, such as a ban or a wrong checksum. Unless a check confirms the
 *      failure, clients cause at most one avoidance in ten seconds.
 */
import type { PortState } from "../../../lib/dataplane/member-reports.js";
import { TokenBucket } from "../../../lib/dataplane/token-bucket.js";
import type { UnknownFlows } from "../flows/unknown-flows.js";
import type { PortAnswer } from "../health-check-host.js";

/** Time in ms for which a port that has closed counts as restarting. Clients repeat a SYN after 1, 3 and 7 s. */
const RESTART_MS = 5_000;
const AVOID_MS = 1_000;
/** Time in ms for which a full member is avoided. It is short: the next connection that ends makes room. */
const AVOID_FULL_MS = 100;
const DOUBT_MS = 10_000; // minimum time in ms between two avoidances that no check has confirmed (W1)
/** Time in ms after a client's failure in which the port is checked. `CHECK_MS`: least time between two checks. */
const WATCH_MS = 3_000;
const CHECK_MS = 250;
/** Bounds in ms of the SYN timeout, which is four times the backend's slowest recent answer. */
const PATIENCE_MIN_MS = 15;
const PATIENCE_MAX_MS = 500;
const SLOWEST_DECAY = 0.98;
/** Maximum number of SYNs that are returned per second. */
const RETURNS_PER_SECOND = 1_000;

export type Failure = "closed" | "silent" | "full";

export class PortWatch {
  readonly returns = new TokenBucket(RETURNS_PER_SECOND, RETURNS_PER_SECOND);
  /** True once the backend has accepted a client's connection. */
  hasAnswered = false;
  readonly #past: Pick<UnknownFlows, "isAfterRestart">;
  #failure: Failure | null = null;
  /** Time in ms at which the port closed. Infinity: it is open. -Infinity: it never was. Null: unknown. */
  #closedSinceMs: number | null = null;
  #slowestAnswerMs = 0;
  #avoidedUntilMs = -Infinity;
  /** End of the avoidance in ms, as last announced to the MUXes. */
  #announcedUntilMs = -Infinity;
  #doubtedUntilMs = -Infinity;
  #watchedUntilMs = -Infinity;
  #checkedAtMs = -Infinity;
  #isChecking = false;

  constructor(past: Pick<UnknownFlows, "isAfterRestart">) {
    this.#past = past;
  }

  get patienceMs(): number {
    return Math.min(PATIENCE_MAX_MS, Math.max(PATIENCE_MIN_MS, 4 * this.#slowestAnswerMs));
  }

  state(nowMs: number): PortState {
    if (this.#failure !== "closed") return this.#failure ?? "open";
    return nowMs - (this.#closedSinceMs ?? nowMs) < RESTART_MS ? "restarting" : "closed";
  }

  avoidMs(nowMs: number): number {
    return Math.max(0, Math.ceil(this.#avoidedUntilMs - nowMs));
  }

  /** True if there is nothing to check or to announce. */
  isSettled(nowMs: number): boolean {
    return !this.#isChecking && nowMs >= Math.max(this.#watchedUntilMs, this.#avoidedUntilMs, this.#announcedUntilMs);
  }

  /** Records that the backend has accepted a client's SYN after `delayMs`. */
  answered(delayMs: number): void {
    this.hasAnswered = true;
    this.#slowestAnswerMs = Math.max(Math.min(delayMs, PATIENCE_MAX_MS), this.#slowestAnswerMs * SLOWEST_DECAY);
    this.#open();
  }

  /** Records that a client's SYN was refused, timed out, or found the member full. */
  failed(failure: Failure, nowMs: number): void {
    this.#track(failure, nowMs);
    if (failure === "full") {
      this.#avoidedUntilMs = nowMs + AVOID_FULL_MS;
      return;
    }
    this.#watchedUntilMs = nowMs + WATCH_MS;
    if (nowMs < this.#doubtedUntilMs) return; // (W1)
    this.#doubtedUntilMs = nowMs + DOUBT_MS;
    this.#avoidedUntilMs = nowMs + AVOID_MS;
  }

  /** Notes what a health check has found. */
  healthChecked(isOpen: boolean, nowMs: number): void {
    if (isOpen) this.#open();
    else this.#track("closed", nowMs);
  }

  /** Returns true if a check is to start now. It ends with `checked`. Call it with every tick. */
  startsCheck(nowMs: number): boolean {
    const ageMs = nowMs - this.#checkedAtMs;
    if (this.#isChecking && this.#failure === "silent" && ageMs > this.patienceMs) this.#confirm(nowMs);
    if (this.#isChecking || ageMs < CHECK_MS || nowMs >= this.#watchedUntilMs) return false;
    this.#checkedAtMs = nowMs;
    return (this.#isChecking = true);
  }

  checked(answer: PortAnswer, nowMs: number): void {
    this.#isChecking = false;
    if (answer === "open") this.#open();
    if (this.#failure === null || answer === "blocked") return;
    if (answer === "refused") this.#track("closed", nowMs);
    this.#confirm(nowMs);
  }

  /** Returns true if a report to the MUXes is due, because an avoidance begins, is extended, or ends early. */
  announces(nowMs: number): boolean {
    const leftMs = this.#announcedUntilMs - nowMs;
    const isRenewed = leftMs <= 0 || this.#avoidedUntilMs - this.#announcedUntilMs >= AVOID_MS / 3;
    if (this.avoidMs(nowMs) > 0 ? !isRenewed : leftMs <= 0) return false;
    this.#announcedUntilMs = this.#avoidedUntilMs;
    return true;
  }

  #track(failure: Failure, nowMs: number): void {
    this.#failure = failure;
    if (failure !== "closed") return;
    // After a restart the port counts as just closed, because the former agent may have seen it open.
    this.#closedSinceMs ??= this.#past.isAfterRestart(nowMs) ? nowMs : -Infinity;
    this.#closedSinceMs = Math.min(this.#closedSinceMs, nowMs);
  }

  #confirm(nowMs: number): void {
    this.#avoidedUntilMs = nowMs + AVOID_MS;
    this.#doubtedUntilMs = -Infinity;
  }

  #open(): void {
    this.#failure = null;
    this.#closedSinceMs = Infinity;
    this.#avoidedUntilMs = this.#watchedUntilMs = -Infinity;
  }
}
