/** `--soak`: steady change without faults. Nothing may grow in the second half. */
import { appendFileSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CLUSTER_TRANSFER_LEADERSHIP } from "../../../manager/api/methods.js";
import type { ChaosSite } from "../chaos-site.js";
import { finalViolations } from "../final-checks.js";
import type { Options } from "../options.js";
import { RouteWatch } from "../promises/route-watch.js";
import { brokenText, printViolations, type Result } from "../report.js";
import { Workload, workloadObjects } from "../workload.js";
import { amountText, MARGINS, type Measure, type Sample, type Trend, trendsOf } from "./growth.js";
import { LeaderTurns } from "./leader-turns.js";
import { sampleProcesses } from "./samples.js";
import { BACKENDS_PER_VISIT, visitObjects, Visits } from "./visits.js";

const REQUESTS_PER_SECOND_MIN = 50;
/**
 * Length in minutes of the shortest run whose first half fills the large logs and caches. The bounded lists of expired
 * sessions and deleted names still grow, by about 0.1 MiB in a quarter of an hour.
 */
const JUDGED_MINUTES_MIN = 60;
const SAMPLE_MS = 20_000;
const PROGRESS_MS = 60_000;
const TRANSFER_LIMITS = { deadlineMs: 5_000, hedgeMs: 5_000 };
/** Time in ms between two grants to one DIP. With the operators and the visits, that gives about 65 requests/s. */
const GRANT_INTERVAL_MS = 600;

/**
 * Lower bounds for the records and log entries that the defaults keep for long under this load, so that the run shows
 * their removal. All other settings are the defaults.
 */
export const SOAK_SETTINGS = {
  ANANTA_HISTORY_RECORDS_MAX: "10000",
  ANANTA_AUDIT_RECORDS_MAX: "5000",
  ANANTA_FLOW_RECORDS: "1024",
  ANANTA_SNAPSHOT_EVERY_ENTRIES: "1000",
  ANANTA_DELTA_ENTRIES: "1000", // the default holds 35 MiB here, which would vary by more than the heap's margin
};

/** Five Managers leave two cores no reserve. The rate then follows the computer's speed, and the heaps the rate. */
export const SOAK_MANAGERS = 3;

interface Output {
  readonly print: (line: string) => void;
  readonly say: (text: string) => void;
}

export async function soak(chaos: ChaosSite, { minutes, seed, out }: Options, { print, say }: Output): Promise<Result> {
  const { env, site, traffic } = chaos;
  const file = join(out, `seed-${seed}-samples.jsonl`);
  mkdirSync(out, { recursive: true });
  writeFileSync(file, "");
  await chaos.configure([...workloadObjects(), ...visitObjects()]);
  const settings = Object.entries(SOAK_SETTINGS).map((setting) => setting.join("="));
  say(`the site serves, with ${settings.join(" ")}; samples go to ${file}`);
  const workload = new Workload(env, site.api, {
    grantIntervalMs: GRANT_INTERVAL_MS,
    keepsHistory: false,
    isInStep: true,
  });
  await workload.start();
  traffic.start();

  const [routes, visits] = [new RouteWatch(chaos), new Visits(site)];
  const turns = new LeaderTurns(
    site.plan.managers.map(({ nodeId }) => nodeId),
    (nodeId) => site.api.any(CLUSTER_TRANSFER_LEADERSHIP, { nodeId }, TRANSFER_LIMITS),
  );
  const isJudged = minutes >= JUDGED_MINUTES_MIN;
  const fromMs = env.clock.nowMs();
  const untilMs = fromMs + minutes * 60_000;
  const visiting = visits.run(untilMs);
  const requests = (): number => workload.recorder.count + visits.requests;
  const perSecond = (): number => Math.floor((1_000 * requests()) / (env.clock.nowMs() - fromMs));
  const samples: Sample[] = [];
  const problems: string[] = [];
  for (let dueMs = SAMPLE_MS; env.clock.nowMs() < untilMs; dueMs += SAMPLE_MS) {
    await chaos.sleep(Math.max(0, Math.min(fromMs + dueMs, untilMs) - env.clock.nowMs()));
    const taken = await sampleProcesses(site, dueMs / 1_000).catch((caught: unknown) => {
      problems.push(`no sample at ${dueMs / 1_000} s: ${String(caught)}`);
      return [];
    });
    samples.push(...taken);
    appendFileSync(file, taken.map((sample) => `${JSON.stringify(sample)}\n`).join(""));
    await turns.handOver(dueMs);
    if (isJudged && dueMs === (JUDGED_MINUTES_MIN / 2) * 60_000) problems.push(...turns.missed());
    if (dueMs % PROGRESS_MS > 0) continue;
    const failures = problems.length + visits.failures.length + chaos.promises.broken.length;
    say(`${perSecond()} requests/s, ${visits.count} visits, ${failures} failures; in all: ${totalsText(taken)}`);
  }
  const requestsPerSecond = perSecond();
  routes.stop();
  await Promise.all([visiting, workload.stop(), traffic.finish()]);

  const trends = trendsOf(samples);
  const grown = trends.filter(({ isFlat }) => isJudged && !isFlat);
  const { connections, broken: brokenConnections } = traffic.judge(chaos.history, chaos.work, workload.answeredMs);
  const broken = [...chaos.promises.broken, ...brokenConnections];
  const violations = [
    ...grown.map((trend) => `${trend.process}: ${trend.measure} grew in the second half: ${trendText(trend)}`),
    ...(requestsPerSecond < REQUESTS_PER_SECOND_MIN ? [`only ${requestsPerSecond} requests/s`] : []),
    ...broken.map((promise) => brokenText(promise, fromMs)),
    ...problems,
    ...visits.failures,
    ...(await finalViolations(chaos, workload)),
  ];
  for (const line of table(trends)) print(line);
  if (!isJudged) print(`growth is not judged: logs and caches fill during a run below ${JUDGED_MINUTES_MIN} minutes`);
  print(`${requestsPerSecond} requests/s, ${workload.ledger.grants} grants, ${connections} connections`);
  print(`came and went: ${visits.count} hosts, VIPs, pools and clients, ${BACKENDS_PER_VISIT * visits.count} backends`);
  printViolations(violations, print);
  return {
    requestsPerSecond,
    visits: visits.count,
    ...(isJudged ? { flat: grown.length === 0 } : {}),
    violations: violations.length,
    connections,
    brokenPromises: broken.length,
    secondsWithoutRoute: Math.round(routes.withoutRouteMs / 100) / 10,
  };
}

const MEASURES = Object.keys(MARGINS) as Measure[];

const trendText = ({ measure, from, to }: Trend): string => `${amountText(measure, from)} > ${amountText(measure, to)}`;

function totalsText(samples: readonly Sample[]): string {
  const total = (measure: Measure): number => samples.reduce((sum, sample) => sum + sample[measure], 0);
  return MEASURES.map((measure) => `${measure} ${amountText(measure, total(measure))}`).join(", ");
}

function table(trends: readonly Trend[]): readonly string[] {
  const row = (name: string, cells: readonly string[]): string =>
    name.padEnd(12) + cells.map((cell) => cell.padStart(24)).join("");
  const rows = [...new Set(trends.map(({ process }) => process))].map((name) =>
    row(name, trends.filter(({ process }) => process === name).map(trendText)),
  );
  return [
    "",
    "third quarter > last quarter: the lowest heap, and the means of the others",
    row("", MEASURES),
    ...rows,
    "",
  ];
}
