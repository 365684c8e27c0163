/**
 * Measures for how long the event loop of this process was blocked, and why. A timer of 5 ms fires late when other code
 * ran instead. The kernel reports the processor time of the main thread during that delay (`schedstat`, proc(5)), which
 * is the program's own work. For the rest it waited for a processor, or for threads that did. This happens on a machine
 * with fewer processors than processes.
 */
import { appendFileSync, readFileSync } from "node:fs";
import { constants, type PerformanceEntry, PerformanceObserver } from "node:perf_hooks";

export const INTERVAL_MS = 5;
/** Minimum duration in ms of a recorded block. */
const NOTED_MS = 10;
const PAUSE_NOTED_MS = 3;

export interface Stall {
  /** End of the block, wall clock in ms. */
  readonly atMs: number;
  /** End of the block in ms since the machine's start. */
  readonly sinceBootMs: number;
  /** Delay of the timer in ms. */
  readonly lateMs: number;
  /** Processor time in ms of the main thread; equal to `lateMs` where the kernel does not report it. */
  readonly ownMs: number;
  /** Pauses in ms of the garbage collector, including the time that its threads waited for processors. */
  readonly gcMs: number;
  /** Kind of the collector's longest pause: of the young generation, or of the whole heap; "": none. */
  readonly gcKind: GcKind | "";
}

type GcKind = "young" | "whole" | "step";

/** Pause of the garbage collector; wall clock in ms. */
interface Pause {
  readonly pausedAtMs: number;
  readonly pauseMs: number;
  readonly gcKind: GcKind;
}

/** Part of a block that the program itself measured. */
type Seen = Omit<Stall, "gcMs" | "gcKind">;

export function watchStalls(file: string): void {
  const note = (what: Seen | Pause): void => appendFileSync(file, `${JSON.stringify(what)}\n`);
  let dueMs = performance.now() + INTERVAL_MS;
  let computed = computedMs();
  const look = (): void => {
    const lateMs = performance.now() - dueMs;
    const computedNow = computedMs();
    if (lateMs >= NOTED_MS)
      note({
        atMs: Date.now(),
        sinceBootMs: Number(process.hrtime.bigint()) / 1e6,
        lateMs,
        ownMs: Math.min(lateMs, computedNow - computed),
      });
    computed = computedNow;
    dueMs = performance.now() + INTERVAL_MS;
    setTimeout(look, INTERVAL_MS).unref();
  };
  setTimeout(look, INTERVAL_MS).unref();
  // Node reports a pause after it has ended, and after the timer that it delayed.
  new PerformanceObserver((list) => {
    for (const entry of list.getEntries())
      if (entry.duration >= PAUSE_NOTED_MS)
        note({
          pausedAtMs: performance.timeOrigin + entry.startTime,
          pauseMs: entry.duration,
          gcKind: gcKind(entry as GcEntry),
        });
  }).observe({ entryTypes: ["gc"] });
}

/** Node's entry about the garbage collector; its types lack `detail`. */
type GcEntry = PerformanceEntry & { readonly detail: { readonly kind: number } };

function gcKind({ detail: { kind } }: GcEntry): GcKind {
  if (kind === constants.NODE_PERFORMANCE_GC_MINOR) return "young";
  return kind === constants.NODE_PERFORMANCE_GC_MAJOR ? "whole" : "step";
}

/** Processor time in ms of the main thread; the clock where the kernel does not report it. */
function computedMs(): number {
  try {
    return Number(readFileSync("/proc/self/schedstat", "utf8").split(" ")[0]) / 1e6;
  } catch {
    return performance.now();
  }
}

/** Blocks recorded by a process, the oldest first; empty without any. */
export function readStalls(file: string): readonly Stall[] {
  let text: string;
  try {
    text = readFileSync(file, "utf8");
  } catch {
    return [];
  }
  // A killed process may have left an incomplete line.
  const lines = text.split("\n").flatMap((line) => (line.endsWith("}") ? [JSON.parse(line) as Seen | Pause] : []));
  const pauses = lines.flatMap((line) => ("pauseMs" in line ? [line] : []));
  return lines.flatMap((line) => {
    if ("pauseMs" in line) return [];
    const fromMs = line.atMs - line.lateMs - INTERVAL_MS;
    const during = pauses.filter(({ pausedAtMs }) => pausedAtMs >= fromMs && pausedAtMs <= line.atMs);
    const longest = during.reduce<Pause | null>(
      (most, one) => (most !== null && most.pauseMs >= one.pauseMs ? most : one),
      null,
    );
    return [
      {
        ...line,
        gcKind: longest?.gcKind ?? "",
        gcMs: Math.min(
          line.ownMs,
          during.reduce((sum, { pauseMs }) => sum + pauseMs, 0),
        ),
      },
    ];
  });
}
