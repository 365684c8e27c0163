/**
 * [pure] Decides whether a broken connection may have ended: because the docs say so, or because this machine did not
 * let the site work. All others are violations.
 *
 * Connections of the chaos run use rules that no edit changes, or are closed before the next fault. Ends that an edit
 * causes are therefore judged by the edit itself (`faults/edit-step.ts`).
 */
import type { BrokenFlow } from "../../../sandbox/flow-generator.js";
import { GIVE_UP_MS } from "../../../sandbox/endpoints/mini-tcp.js";
import { longestGapMs } from "../../../sandbox/ownership.js";
import type { SiteHistory } from "./site-history.js";

export interface EndedConnection extends BrokenFlow {
  readonly direction: "inbound" | "outbound";
  /** Name of the backend's host; null: unknown. */
  readonly host: string | null;
  /** True if one of its ends gave it up, after 30 s without progress. */
  readonly isGivenUp: boolean;
  /** Number of hosts that got its packets, from MUXes or from each other. */
  readonly hosts: number;
  /** Number of hosts that got its SYN. */
  readonly synHosts: number;
  /** Working time in ms (`work-clock.ts`) during its last 30 s, and during its last 3 s. */
  readonly workedMs: { readonly giveUp: number; readonly queue: number };
}

/** Time in ms that a first packet waits for a port: `outbound.queueSeconds`. */
export const QUEUE_MS = 3_000;
/** Working time in ms in which the Managers grant ports, or confirm those of a restarted agent. */
const GRANTED_MS = 1_000;
/** Time in ms within which an agent copies its flows to disk: a second, and some for a busy machine. */
const COPIED_MS = 3_000;
/** Maximum difference in ms between the time at which this program notices a change of members, and MUXes use it. */
const NOTICED_MS = 2_000;
/** Maximum time in ms that a segment is on its way between hosts of a busy machine. */
const PASSED_ON_MS = 3_000;
/**
 * Time in ms that a client needs at least to notice that its backend is back: it repeats a segment after 5 s at most,
 * and its answer may be lost once.
 */
const RETRY_MS = 12_000;

/** Returns the reason; null: the end breaks a promise. `grantsMs`: times of all grants of SNAT ports, ascending. */
export function allowedEnd(
  { direction, because, host, saw, openedMs, atMs, isGivenUp, hosts, synHosts, workedMs }: EndedConnection,
  { absences, memberChanges }: SiteHistory,
  grantsMs: readonly number[],
): string | null {
  if (isGivenUp) {
    const awayMs = absences
      .filter((absence) => host === null || absence.host === host)
      .reduce((sum, { fromMs, toMs }) => sum + overlapMs(fromMs, toMs, atMs - GIVE_UP_MS, atMs), 0);
    return workedMs.giveUp - awayMs < RETRY_MS ? "the machine did not let its host and the MUXes work" : null;
  }
  if (because !== "reset") return null;
  if (direction === "inbound") {
    const changesSince = (sinceMs: number) =>
      memberChanges.filter((change) => change.atMs > sinceMs - NOTICED_MS && change.atMs < atMs + NOTICED_MS);
    // docs/internals/data-path.md, "Choosing the DIP"
    if (synHosts > 1 && changesSince(openedMs).length > 0) return "its pool changed between two copies of its SYN";
    // Its slot has three owners only if hosts were taken out in turn. They pass a segment on by the members that they
    // know: if these change while it is on its way, which takes 1 ms on an idle machine, it may miss its owner.
    const isStalled = changesSince(openedMs).some(({ isStall }) => isStall);
    const isPassedOn = hosts > 2 && isStalled && changesSince(atMs - PASSED_ON_MS).length > 0;
    return isPassedOn ? "busy hosts were taken out in turn, and its pool changed while they passed it on" : null;
  }
  // docs/reference/operations.md, "When a Host Agent restarts"
  const isUnknown = absences
    .filter((absence) => absence.host === host && absence.because === "killed")
    .some(({ fromMs }) => fromMs > openedMs && fromMs < Math.min(atMs, openedMs + COPIED_MS));
  if (isUnknown) return "it leaves by SNAT, and began just before its Host Agent was killed";
  if (saw !== null) return null;
  // docs/reference/objects.md, `outbound.onExhaustion`
  if (longestGapMs(grantsMs, openedMs - QUEUE_MS, atMs) >= QUEUE_MS) return "no port was granted for 3 s";
  return workedMs.queue < GRANTED_MS ? "the machine did not let the Managers work for 3 s" : null;
}

const overlapMs = (fromMs: number, toMs: number, sinceMs: number, untilMs: number): number =>
  Math.max(0, Math.min(toMs, untilMs) - Math.max(fromMs, sinceMs));
