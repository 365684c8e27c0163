/**
 * `npm run chaos`: real processes, real faults, and a check of the recorded history. Exit codes: 0 no violation, 1
 * violations or a run that failed, 2 wrong arguments, 3 this machine cannot run `--kernel`, 130 and others:
 * interrupted (no process is left behind).
 */
import { randomInt } from "node:crypto";
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { mapStacksOnDemand, stackOf } from "../../lib/runtime/stacks.js";
import { temporaryFolder } from "../bench/measure/cleanup.js";
import { keepEvidence, withEvidence } from "../kit/evidence.js";
import { ledgerEventsOf, replayLedger } from "../models/ledger-trace.js";
import { ChaosSite } from "./chaos-site.js";
import { Clients } from "./clients.js";
import { HEAVY_FAULTS, OTHER_FAULTS } from "./faults.js";
import type { Fault } from "./faults/fault.js";
import { MISUSE_FAULTS } from "./faults/misuse.js";
import { SLOW_FAULTS } from "./faults/slow.js";
import { finalViolations } from "./final-checks.js";
import { Nemesis } from "./nemesis.js";
import { isChosen, parseOptions, type Options, seedLine } from "./options.js";
import { RouteWatch } from "./promises/route-watch.js";
import { report, type Result } from "./report.js";
import { soak, SOAK_MANAGERS, SOAK_SETTINGS } from "./soak/soak.js";
import { QUARANTINE_MS } from "./workload.js";

const WARM_UP_MS = 2_000;

/** Events of the run, by this process's clock. */
const events: { readonly atMs: number; readonly text: string }[] = [];
const note = (text: string): void => void events.push({ atMs: performance.now(), text });
const print = (line: string): void => void process.stdout.write(`${line}\n`);

function say(text: string): void {
  note(text);
  process.stderr.write(`[${(performance.now() / 1_000).toFixed(1).padStart(6)}s] ${text}\n`);
}

const hasSlowFaults = ({ mode }: Options): boolean => mode === "slow" || mode === "all";

function faultsOf(options: Options): readonly Fault[] {
  const faults = [
    ...OTHER_FAULTS,
    ...(hasSlowFaults(options) ? [...SLOW_FAULTS, ...MISUSE_FAULTS] : []),
    ...(options.mode === "all" ? HEAVY_FAULTS : []),
  ];
  return faults.filter((fault) => isChosen(fault, options));
}

async function run(options: Options): Promise<boolean> {
  const { seed, portsFrom, mode } = options;
  print(seedLine(options));
  Object.assign(process.env, { ANANTA_CHAOS_MODE: mode }, mode === "soak" ? SOAK_SETTINGS : {}); // for the children
  const kind = { cutsLinks: mode !== "soak", usesHostNames: hasSlowFaults(options), isJoined: mode === "all" };
  const managers = mode === "soak" ? SOAK_MANAGERS : 5;
  const { path } = temporaryFolder("chaos"); // removed when this process ends
  return withEvidence({ name: mode === "soak" ? "soak" : "chaos", folder: path }, async () => {
    const chaos = await ChaosSite.start({ path, seed, portsFrom, ...kind, managers, onEvent: note });
    const result = await (mode === "soak" ? soak(chaos, options, { print, say }) : injectFaults(chaos, options));
    if (result.violations > 0) await keepEvidence(`seed ${seed}: ${result.violations} violations`);
    await chaos.stop();
    print(`RESULT ${JSON.stringify(result)}`);
    return result.violations === 0;
  });
}

async function injectFaults(chaos: ChaosSite, options: Options): Promise<Result> {
  const { minutes, seed, out } = options;
  const { clock, random } = chaos.env;
  const clients = new Clients(chaos, chaos.servers);
  const { workload } = clients;
  chaos.clients = clients;
  await chaos.configure(clients.objects);
  say(`the site serves; the small disk of ${chaos.diskOwner} is a ${chaos.dataDisk.kind}`);
  const nemesis = new Nemesis(chaos, random.fork(), faultsOf(options), say);
  await clients.start();
  chaos.traffic.start();
  await chaos.sleep(WARM_UP_MS);

  const [fromMs, fromPage] = [clock.nowMs(), performance.now()];
  const problems: string[] = [];
  const routes = new RouteWatch(chaos);
  try {
    await nemesis.run(fromMs + minutes * 60_000, {
      hasLongPause: options.only.length === 0,
      triesAll: options.mode === "all",
    });
  } catch (caught) {
    problems.push(`a fault could not be carried out: ${String(caught)}`);
  }
  const toMs = clock.nowMs();
  routes.stop();
  say("healing everything");
  chaos.heal();
  await chaos.repaired();
  await chaos.sleep(WARM_UP_MS);
  await Promise.all([clients.stop(), chaos.traffic.finish()]);
  say("all requests are answered; checking");
  const final = await finalViolations(chaos, workload);
  const seen = await clients.judge();
  const forbidden = await replayLedger(
    ledgerEventsOf({ operations: workload.recorder.operations, quarantineMs: QUARANTINE_MS }),
  );
  if (forbidden !== null) problems.push(forbidden);
  const shift = fromPage - fromMs; // the page uses this process's clock
  return report(
    {
      seed,
      fromMs,
      toMs,
      workload,
      workedMs: chaos.work.between(fromMs, toMs),
      withoutRouteMs: routes.withoutRouteMs,
      leaderKills: nemesis.leaderKills,
      injected: nemesis.injected,
      missed: nemesis.missed,
      planned: faultsOf(options).map(({ name }) => name),
      seen,
      events: events.map(({ atMs, text }) => ({ atMs: atMs - shift, text })),
      traffic: chaos.traffic.judge(chaos.history, chaos.work, workload.answeredMs),
      broken: chaos.promises.broken,
      violations: [...problems, ...final, ...seen.violations],
    },
    out,
    print,
  );
}

mapStacksOnDemand();
const options = parseOptions(process.argv.slice(2), randomInt(2 ** 31));
if (options === "help") {
  process.stdout.write(readFileSync(new URL("usage.txt", import.meta.url), "utf8"));
  process.exit(0);
}
if ("problem" in options) {
  process.stderr.write(`ananta: ${options.problem}\n`);
  process.exit(2);
}
if (options.mode !== "kernel" && faultsOf(options).length === 0) {
  process.stderr.write(`ananta: --only names no fault; some need --all, and test/chaos/faults/ has all\n`);
  process.exit(2);
}
try {
  const resolved = { ...options, out: resolve(options.out) };
  if (options.mode !== "kernel") process.exit((await run(resolved)) ? 0 : 1);
  const { runOnKernel } = await import("./kernel/run.js"); // loading it names the lab's site
  process.exit(await runOnKernel(resolved));
} catch (caught) {
  process.stderr.write(`ananta: ${caught instanceof Error ? (stackOf(caught) ?? caught.message) : String(caught)}\n`);
  process.exit(1);
}
