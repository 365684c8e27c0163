/**
 * [pure] Detects many flows that end after the same idle time. That points to a timeout in a client, a server, a
 * middlebox or Ananta itself.
 */
import type { FlowRecord } from "./record.js";
import { type Cause, secondsText, type Verdict, verdictOn } from "./verdict.js";

/** A pattern needs this many flows, and this fraction of all flows with the same cause and party. */
const FLOWS_MIN = 5;
const SHARE_MIN = 0.5;
/** Tolerance: 2 %, but at least 250 ms, since timers of many programs run in steps of that size. */
const TOLERANCE = 0.02;
const TOLERANCE_MS = 250;
/** Minimum idle time in ms that may indicate a timeout. Shorter pauses are too common to mean anything. */
const AFTER_MIN_MS = 1_000;

/**
 * Only these causes are compared. Flows that fail otherwise have equal ages anyway: a client retransmits its SYN after
 * 1 s and 3 s, and the host expires every unanswered flow after the same time.
 */
const ENDED_BY_TIMER: ReadonlySet<Cause> = new Set<Cause>(["reset", "timer"]);

export interface CommonTimer {
  readonly afterMs: number;
  /** Number of flows that ended after `afterMs`. `of`: number of all flows with the same cause and party. */
  readonly flows: number;
  readonly of: number;
  /** Name of the timer if it is Ananta's; null: it is not. */
  readonly ownTimer: string | null;
  readonly text: string;
}

/** Finds a timeout that the flow shares with `others`, failed flows of its VIP or backend, which may include it. */
export function commonTimer(verdict: Verdict, others: readonly FlowRecord[]): CommonTimer | null {
  const { afterMs, cause, by } = verdict;
  if (afterMs < AFTER_MIN_MS || !ENDED_BY_TIMER.has(cause)) return null;
  const alike = others.map(verdictOn).filter((other) => other.cause === cause && other.by === by);
  const tolerance = Math.max(TOLERANCE_MS, afterMs * TOLERANCE);
  const flows = alike.filter((other) => Math.abs(other.afterMs - afterMs) <= tolerance).length;
  if (flows < FLOWS_MIN || flows < alike.length * SHARE_MIN) return null;
  const ownTimer = by === "host agent" ? "idle timeout (idleSeconds of the Vip's rule, or tcpIdleSeconds)" : null;
  const whose = ownTimer === null ? `a timer of the ${by ?? "client"}, not of Ananta` : `Ananta's ${ownTimer}`;
  const text = `${flows} of ${alike.length} such flows ended after ${secondsText(afterMs)}: this is ${whose}`;
  return { afterMs, flows, of: alike.length, ownTimer, text };
}
