/** Checks grants and releases of a real run against the rules of the model, so that code and model cannot part. */
import { spawnSync } from "node:child_process";
import type { History } from "../linearizability/history.js";
import { hasSpin, inCopy } from "./spin.js";

export interface LedgerEvent {
  readonly range: string;
  readonly dip: string | number;
  readonly atMs: number;
  /** Present for a release. */
  readonly quarantineMs?: number;
}

/** A byte holds a time. This is more than the longest quarantine. */
const SECONDS_MAX = 125;
const DIPS_MAX = 100;
/** Is added to each number. Spin quits when it reads certain control characters. */
const ZERO = 32;

/** Returns the four bytes of each event, and what it is about. The events of a range must be in order. */
function* encode(events: readonly LedgerEvent[]): Generator<{ bytes: readonly number[]; event: LedgerEvent }> {
  const byRange = new Map<string, LedgerEvent[]>();
  for (const event of events) byRange.set(event.range, [...(byRange.get(event.range) ?? []), event]);
  for (const ofRange of byRange.values()) {
    const dips = [...new Set(ofRange.map(({ dip }) => dip))];
    for (const [at, event] of ofRange.entries()) {
      if (at === 0) yield { bytes: ["n".charCodeAt(0), ZERO, ZERO, ZERO], event };
      const seconds = Math.min(SECONDS_MAX, Math.ceil((event.atMs - (ofRange[at - 1] ?? event).atMs) / 1_000));
      const kind = (event.quarantineMs === undefined ? "g" : "r").charCodeAt(0);
      const quarantine = Math.floor((event.quarantineMs ?? 1_000) / 1_000);
      const numbers = [1 + (dips.indexOf(event.dip) % DIPS_MAX), seconds, quarantine];
      yield { bytes: [kind, ...numbers.map((number) => ZERO + number)], event };
    }
  }
}

/** Resolves with the first event that the rules forbid. Null: there is none, or Spin is not installed. */
export async function replayLedger(events: readonly LedgerEvent[]): Promise<string | null> {
  if (events.length === 0 || !hasSpin()) return null;
  const encoded = [...encode(events)];
  const input = Buffer.from([...encoded.flatMap(({ bytes }) => bytes), ".".charCodeAt(0)]);
  const { stdout } = await inCopy((cwd) =>
    Promise.resolve(spawnSync("spin", ["ledger-trace.pml"], { cwd, input, encoding: "utf8" })),
  );
  if (stdout.includes(`replayed ${encoded.length} events`)) return null;
  const event = encoded[Number(/events = (\d+)/.exec(stdout)?.[1]) - 1]?.event;
  if (event === undefined) throw new Error(`Spin has not replayed the trace:\n${stdout}`);
  const what = event.quarantineMs === undefined ? "grant to" : "release by";
  return `the model forbids the ${what} ${event.dip} of ${event.range} at ${Math.round(event.atMs)} ms`;
}

/** A grant counts from its answer and a release from its call. Ranges of unknown outcomes are left out. */
export function ledgerEventsOf({
  operations,
  quarantineMs,
}: Pick<History, "operations" | "quarantineMs">): readonly LedgerEvent[] {
  const unknown = new Set<string>();
  const events = operations.flatMap(({ action, outcome, callMs, returnMs }): readonly LedgerEvent[] => {
    if (action.kind !== "snat-allocate" && action.kind !== "snat-release") return [];
    const ranges = ("ranges" in action ? action.ranges : "ranges" in outcome ? outcome.ranges : []) ?? [];
    if (outcome.kind === "unknown") for (const range of ranges) unknown.add(range);
    if (outcome.kind === "granted") return ranges.map((range) => ({ range, dip: action.dip, atMs: returnMs! }));
    return outcome.kind === "released"
      ? ranges.map((range) => ({ range, dip: action.dip, atMs: callMs, quarantineMs }))
      : [];
  });
  return events.filter(({ range }) => !unknown.has(range)).sort((a, b) => a.atMs - b.atMs);
}
