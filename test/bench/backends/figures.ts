/** Figures and tables of the calls of a trial. */
import { CALL_DEADLINE_MS, countOf, type Call } from "../../lab/checks/calls.js";
import type { ReturnedSyn } from "../../lab/checks/returned-syns.js";
import { print } from "../measure/benchmark.js";
import { numberText, percentile } from "../measure/statistics.js";
import { printTable } from "../real/tables.js";

/** Time in ms by which a host's record may lie outside its call. */
const RECORD_TOLERANCE_MS = 100;

/** A call without an answer counts with the client's deadline, so that failures improve no percentile. */
export const latencyMs = (calls: readonly Call[], share: number): number =>
  percentile(
    calls.map(({ outcome, totalMs }) => (outcome === "answered" ? totalMs : CALL_DEADLINE_MS)),
    share,
  );

/** The client uses a port many times, so the time must match too. */
export const wasPassedOn = ({ localPort, atMs, totalMs }: Call, returned: readonly ReturnedSyn[]): boolean =>
  returned.some(
    (syn) =>
      syn.clientPort === localPort &&
      syn.atMs >= atMs - RECORD_TOLERANCE_MS &&
      syn.atMs <= atMs + totalMs + RECORD_TOLERANCE_MS,
  );

function cellsOf(calls: readonly Call[]): readonly string[] {
  const failures = (["refused", "broken", "timeout"] as const).map((outcome) => countOf(calls, outcome));
  const handshakes = calls.flatMap(({ handshakeMs }) => handshakeMs ?? []);
  const times = [latencyMs(calls, 0.5), latencyMs(calls, 0.99), percentile(handshakes, 0.99)];
  return [...[calls.length, ...failures].map((count) => numberText(count)), ...times.map((ms) => numberText(ms, 1))];
}

export function printCalls(title: string, rows: Readonly<Record<string, readonly Call[]>>): void {
  print(`\n${title}`);
  printTable([
    ["way", "connections", "refused", "broken", "time-outs", "p50 ms", "p99 ms", "handshake p99 ms"],
    ...Object.entries(rows).map(([variant, calls]) => [variant, ...cellsOf(calls)]),
  ]);
}
