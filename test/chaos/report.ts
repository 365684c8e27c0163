/** Summary, files and result line of a chaos run. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { longestGapMs } from "../../sandbox/ownership.js";
import { drawJudgement } from "../linearizability/drawing.js";
import type { History } from "../linearizability/history.js";
import { encodeHistory } from "../linearizability/history-lines.js";
import { judge } from "../linearizability/judge.js";
import type { ClientJudgement } from "./clients.js";
import type { Injected } from "./nemesis.js";
import type { BrokenPromise } from "./promises/promises.js";
import type { TrafficJudgement } from "./promises/traffic.js";
import { drawTimeline, type Run } from "./timeline.js";
import { QUARANTINE_MS, type Workload } from "./workload.js";

export interface Findings {
  readonly seed: number;
  readonly fromMs: number;
  readonly toMs: number;
  /** Working time in ms between them (`work-clock.ts`). */
  readonly workedMs: number;
  /** Time in ms in which the VIP had no route although a MUX ran. */
  readonly withoutRouteMs: number;
  readonly leaderKills: number;
  readonly injected: readonly Injected[];
  /** Name of the fault, for each time that it had no effect. */
  readonly missed: readonly string[];
  /** Names of all faults that the run may inject. */
  readonly planned: readonly string[];
  readonly seen: ClientJudgement;
  readonly events: Run["events"];
  readonly workload: Workload;
  readonly traffic: TrafficJudgement;
  /** Broken promises, except those about single connections. */
  readonly broken: readonly BrokenPromise[];
  /** Violations found in the final state. */
  readonly violations: readonly string[];
}

const SHOWN_MAX = 30;

/** Values of the line RESULT. */
export interface Result {
  readonly violations: number;
  readonly [measure: string]: number | boolean;
}

/** Judges the history, prints the summary, and writes the files into `out`. */
export function report(findings: Findings, out: string, print: (line: string) => void): Result {
  const { seed, fromMs, toMs, injected, workload, traffic } = findings;
  const history: History = {
    source: "chaos",
    seed: String(seed),
    quarantineMs: QUARANTINE_MS,
    operations: workload.recorder.operations,
  };
  const judgement = judge(history);
  const broken = [...findings.broken, ...traffic.broken].sort((a, b) => a.atMs - b.atMs);
  const violations = [
    ...broken.map((promise) => brokenText(promise, fromMs)),
    ...findings.violations,
    ...judgement.failures.map(
      ({ partition, kind }) => `${partition}: ${kind === "violation" ? "not linearizable" : "not decided"}`,
    ),
  ];
  const gapMs = longestGapMs(workload.answeredMs, fromMs, toMs);
  const { missed, planned, seen } = findings;
  const unapplied = planned.filter((name) => injected.every((fault) => fault.name !== name));
  const summary = [
    ...faultTable(injected, workload.answeredMs),
    ...[...new Set(missed)].map((name) => `no effect, ${missed.filter((one) => one === name).length} times: ${name}`),
    `${planned.length - unapplied.length} of ${planned.length} kinds of faults were applied, besides kills and the long pause of the leader`,
    "",
    `${judgement.operations} operations, ${judgement.unknown} of unknown outcome, ${workload.ledger.grants} grants, ${workload.ledger.releases} releases`,
    `seconds with a grant: ${percent(availability(workload.answeredMs, fromMs, toMs))}; longest time without one ${gapMs.toFixed(0)} ms`,
    `${judgement.partitions} ranges and objects: ${judgement.linearizable ? "linearizable" : "not linearizable"}`,
    ...seen.summary,
    `no process waited for a CPU in ${percent(findings.workedMs / (toMs - fromMs))} of the time`,
    `${traffic.connections} connections, ${traffic.broken.length} broken against the docs`,
    ...[...traffic.allowed].map(([reason, count]) => `    ${count} ended as documented: ${reason}`),
  ];
  mkdirSync(out, { recursive: true });
  const file = (name: string): string => join(out, `seed-${seed}-${name}`);
  const written = [file("history.jsonl"), file("timeline.html")];
  writeFileSync(file("history.jsonl"), encodeHistory(history));
  writeFileSync(
    file("timeline.html"),
    drawTimeline({ ...findings, answeredMs: workload.answeredMs, violations, summary }),
  );
  if (traffic.broken.length > 0) {
    written.push(file("packets.txt"));
    writeFileSync(file("packets.txt"), `${traffic.packets.join("\n")}\n`);
  }
  if (!judgement.linearizable) {
    written.push(file("failures.html"));
    writeFileSync(file("failures.html"), drawJudgement(history, judgement));
  }
  print("");
  for (const line of summary) print(line);
  printViolations(violations, print);
  print(`written: ${written.join(", ")}`);
  return {
    leaderKills: findings.leaderKills,
    operations: judgement.operations,
    checkedOperations: judgement.failures.some(({ kind }) => kind !== "violation") ? 0 : judgement.operations,
    ...seen.measures,
    faultsNotApplied: unapplied.length,
    violations: violations.length,
    longestGapMs: Math.round(gapMs),
    linearizable: judgement.linearizable,
    connections: traffic.connections,
    brokenConnections: traffic.broken.length,
    brokenPromises: broken.length,
    secondsWithoutRoute: Math.round(findings.withoutRouteMs / 100) / 10,
  };
}

export function printViolations(violations: readonly string[], print: (line: string) => void): void {
  for (const violation of violations.slice(0, SHOWN_MAX))
    print(`VIOLATION ${violation.replaceAll("\n", "\n        ")}`);
  if (violations.length > SHOWN_MAX) print(`and ${violations.length - SHOWN_MAX} more`);
}

const percent = (share: number): string => `${(share * 100).toFixed(1)} %`;

export function brokenText({ promise, detail, fault, atMs }: BrokenPromise, fromMs: number): string {
  const when = `at ${((atMs - fromMs) / 1_000).toFixed(1)} s, ${fault === "" ? "between faults" : `during "${fault}"`}`;
  const [first, ...further] = detail.split("\n");
  return [`${promise}: ${first}, ${when}`, ...further].join("\n");
}

/** For each kind of fault: its number, and the longest time without a grant or answer that began during it. */
export function faultTable(injected: readonly Injected[], answeredMs: readonly number[]): readonly string[] {
  const names = [...new Set(injected.map(({ name }) => name))].sort();
  const width = Math.max(50, ...names.map(({ length }) => length));
  const rows = names.map((name) => {
    const times = injected.filter((fault) => fault.name === name);
    const gap = Math.max(...times.map(({ fromMs, toMs }) => longestGapMs(answeredMs, fromMs, toMs)));
    return `${name.padEnd(width)}${String(times.length).padStart(6)}${gap.toFixed(0).padStart(16)}`;
  });
  return [`${"fault".padEnd(width)}${"times".padStart(6)}${"longest gap, ms".padStart(16)}`, ...rows];
}

function availability(answeredMs: readonly number[], fromMs: number, toMs: number): number {
  const seconds = Math.max(1, Math.floor((toMs - fromMs) / 1_000));
  const served = new Set(
    answeredMs.filter((atMs) => atMs >= fromMs && atMs < toMs).map((atMs) => Math.floor((atMs - fromMs) / 1_000)),
  );
  return Math.min(1, served.size / seconds);
}
