/** The situations of `bench -- backends`. Each takes its ways in turn, prints a table, and returns its figures. */
import { until } from "../../kit/until.js";
import { countOf, type Call } from "../../lab/checks/calls.js";
import { returnedSyns, type ReturnedSyn } from "../../lab/checks/returned-syns.js";
import { ananta, startManager } from "../../lab/site/ananta.js";
import { sleep } from "../../lab/site/commands.js";
import { stopProcess } from "../../lab/site/processes.js";
import { sumOf } from "../measure/statistics.js";
import { latencyMs, printCalls, wasPassedOn } from "./figures.js";
import { runTrial, type Restart, type Trial } from "./trial.js";
import { HAPROXY, HASH, ONE_MUX, TWO_MUXES } from "./balancers.js";

export type Options = Readonly<Record<"kills" | "seconds" | "seed", number>>;

/** Load while services restart: connections/s, and the mean time in ms of a request. */
const LIGHT = { perSecond: 500, meanMs: 1 };
const RESTARTING_MEMBERS = 3;
const KILL_EVERY_MS = 1_000;
const AWAY_MS = 500;
const ONLY_MEMBER_AWAY_MS = 2_000;

/** Kills the members in turn. The Manager is dead from the middle of the kills until the last request has ended. */
async function killInTurn(kills: number, restart: Restart, ended: Promise<unknown>): Promise<void> {
  const startMs = performance.now();
  for (let kill = 0; kill < kills; kill++) {
    if (kill === Math.floor(kills / 2)) await stopProcess("manager1", "SIGKILL");
    await sleep(Math.max(0, startMs + (kill + 1) * KILL_EVERY_MS - performance.now()));
    await restart(kill % RESTARTING_MEMBERS, AWAY_MS);
  }
  await ended;
  startManager(1);
  await until("a healthy site", () => ananta("status"));
}

/** Divides the calls that no kill has broken. */
function byDispatch(calls: readonly Call[], returned: readonly ReturnedSyn[]) {
  const whole = calls.filter(({ outcome }) => outcome !== "broken");
  const passed = new Set(whole.filter((call) => wasPassedOn(call, returned)));
  return { passed: [...passed], others: whole.filter((call) => !passed.has(call)) };
}

const failuresOf = (ours: readonly Call[], hash: readonly Call[], haproxy: readonly Call[]) => ({
  connections: ours.length,
  refused: countOf(ours, "refused"),
  broken: countOf(ours, "broken"),
  timeouts: countOf(ours, "timeout"),
  hashRefused: countOf(hash, "refused"),
  hashBroken: countOf(hash, "broken"),
  hashTimeouts: countOf(hash, "timeout"),
  haproxyRefused: countOf(haproxy, "refused"),
  haproxyBroken: countOf(haproxy, "broken"),
  haproxyTimeouts: countOf(haproxy, "timeout"),
});

export async function measureRestarts({ kills, seed }: Options) {
  const trial: Trial = {
    title: `three members, ${kills} kills and restarts`,
    meansMs: Array<number>(RESTARTING_MEMBERS).fill(LIGHT.meanMs),
    perSecond: LIGHT.perSecond,
    seconds: ((kills + 1) * KILL_EVERY_MS) / 1_000,
    seed,
    disturb: (restart, ended) => killInTurn(kills, restart, ended),
  };
  const fromMs = Date.now();
  const ours = await runTrial(trial, TWO_MUXES);
  const members = TWO_MUXES.backends.slice(0, RESTARTING_MEMBERS);
  const returned = await Promise.all(members.map(({ ipv4 }) => returnedSyns(fromMs, `--dip ${ipv4}`)));
  const { passed, others } = byDispatch(ours, returned.flat());
  // V8 compiles this path when a process first takes it.
  const warmFromMs = (ours[0]?.atMs ?? 0) + RESTARTING_MEMBERS * KILL_EVERY_MS + AWAY_MS;
  const warm = (calls: readonly Call[]) => calls.filter(({ atMs }) => atMs >= warmFromMs);
  const [hash, haproxy] = [await runTrial(trial, HASH), await runTrial(trial, HAPROXY)];
  printCalls(`${trial.title}, half of them without Managers`, {
    [TWO_MUXES.title]: ours,
    "  passed on": passed,
    "  the others": others,
    "  passed on, after each host's first kill": warm(passed),
    "  the others of that time": warm(others),
    [HASH.title]: hash,
    [HAPROXY.title]: haproxy,
  });
  return {
    ...failuresOf(ours, hash, haproxy),
    passedOn: passed.length,
    passedOnP50Ms: latencyMs(passed, 0.5),
    othersP50Ms: latencyMs(others, 0.5),
    passedOnExtraP99Ms: latencyMs(passed, 0.99) - latencyMs(others, 0.99),
    warmExtraP99Ms: latencyMs(warm(passed), 0.99) - latencyMs(warm(others), 0.99),
  };
}

export async function measureOnlyMember({ seed }: Options) {
  const trial: Trial = {
    title: `the only member restarts for ${ONLY_MEMBER_AWAY_MS / 1_000} s`,
    meansMs: [LIGHT.meanMs],
    perSecond: LIGHT.perSecond,
    seconds: 5, // until its health checks have succeeded again
    seed,
    disturb: (restart) => sleep(500).then(() => restart(0, ONLY_MEMBER_AWAY_MS)),
  };
  const ours = await runTrial(trial, TWO_MUXES);
  const [hash, haproxy] = [await runTrial(trial, HASH), await runTrial(trial, HAPROXY)];
  printCalls(trial.title, { [TWO_MUXES.title]: ours, [HASH.title]: hash, [HAPROXY.title]: haproxy });
  return failuresOf(ours, hash, haproxy);
}

interface LoadedPool extends Pick<Trial, "title" | "meansMs"> {
  /** Rate of requests, as a share of the capacity of all members. */
  readonly load: number;
}

export const SLOW_MEMBER: LoadedPool = {
  title: "one of four members three times as slow",
  meansMs: [20, 20, 20, 60],
  load: 0.7,
};
export const BUSY_POOL: LoadedPool = { title: "eight equal members", meansMs: Array<number>(8).fill(10), load: 0.9 };

/** `p99Ms` and the ratios are those of the worse of one and two MUXes. */
export async function measureQueues({ title, meansMs, load }: LoadedPool, { seconds, seed }: Options) {
  const perSecond = load * sumOf(meansMs.map((meanMs) => 1_000 / meanMs));
  const trial: Trial = { title: `${title}, ${Math.round(100 * load)} % load`, meansMs, perSecond, seconds, seed };
  const [one, two] = [await runTrial(trial, ONE_MUX), await runTrial(trial, TWO_MUXES)];
  const [hash, haproxy] = [await runTrial(trial, HASH), await runTrial(trial, HAPROXY)];
  printCalls(trial.title, {
    [ONE_MUX.title]: one,
    [TWO_MUXES.title]: two,
    [HASH.title]: hash,
    [HAPROXY.title]: haproxy,
  });
  const [oneMuxP99Ms, twoMuxesP99Ms] = [latencyMs(one, 0.99), latencyMs(two, 0.99)];
  const [hashP99Ms, haproxyP99Ms] = [latencyMs(hash, 0.99), latencyMs(haproxy, 0.99)];
  const p99Ms = Math.max(oneMuxP99Ms, twoMuxesP99Ms);
  const ratios = { p99Ratio: p99Ms / haproxyP99Ms, hashP99Ratio: p99Ms / hashP99Ms };
  return { p99Ms, oneMuxP99Ms, twoMuxesP99Ms, hashP99Ms, haproxyP99Ms, ...ratios };
}
