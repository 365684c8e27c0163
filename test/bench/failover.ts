/**
 * Time that a client is without a SNAT grant when the leading Manager dies, freezes, or transfers its leadership; and
 * the number of elections in a healthy cluster. test/bench/README.md describes the method.
 */
import { basename, join } from "node:path";
import { assert } from "../../lib/core/assert.js";
import { ETCD_MISSING, startEtcd } from "./etcd/etcd-cluster.js";
import { LeanEtcdClient } from "./etcd/lean-client.js";
import { AnantaSite, type Load, OWN_BUILD } from "./failover/ananta-site.js";
import { busyElections } from "./failover/busy-elections.js";
import { EtcdLoad } from "./failover/etcd-load.js";
import { HostBlows } from "./failover/host-blows.js";
import { gapAfter, gapsOf, pause, printGaps, WATCH_MS } from "./failover/gaps.js";
import type { Phases } from "./failover/phases.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { percentile, resultNumber } from "./measure/statistics.js";

/**
 * One client process: 16 requesters that each request 6 times a second at their own times, and release as much. With a
 * grant every 10 ms, gaps are measured to 10 ms, and a machine of two cores is idle for a third of its time. A higher
 * load would measure its queue.
 */
const CLIENT: Load = { pools: 16, dipsPerPool: 1, periodMs: 160 };
/** Load without pauses: as much as the machine can do. */
const FULL: Load = { pools: 128, dipsPerPool: 2, periodMs: 0 };
/** Maximum random delay in ms, so that faults occur at any time within a heartbeat interval. */
const PHASE_MS_MAX = 200;
/** Time in ms after all replicas have caught up, for MUXes and hosts to open a stream to their second replica. */
const SETTLE_MS = 500;
/**
 * Duration of the load in seconds before the first measurement. In young processes V8 compiles for half of the
 * processor time, and all gaps are twice as long; a real Manager runs for weeks.
 */
const WARM_SECONDS = 60;
/** Number of measurements without a fault, before the first one. */
const QUIET_WATCHES = 10;

interface Blow {
  readonly gapMs: number;
  readonly phases: Phases;
  /** True when the stopped replica was the active one of a MUX. */
  readonly servedMux: boolean;
}

async function killOnce(site: AnantaSite): Promise<Blow> {
  const victim = await site.leader();
  const before = await site.muxSwitches();
  await pause(Math.random() * PHASE_MS_MAX);
  site.phases.mark();
  const [atMs, atWallMs] = [performance.now(), Date.now()];
  site.kill(victim);
  const gapMs = await gapAfter(site.answeredMs, atMs, "a SIGKILL");
  const phases = site.phases.read(atWallMs);
  const servedMux = (await site.muxSwitches()) > before;
  await site.restart(victim);
  await pause(SETTLE_MS);
  return { gapMs, phases, servedMux };
}

async function stopOnce(site: AnantaSite): Promise<Blow> {
  const victim = await site.leader();
  const before = await site.muxSwitches();
  await pause(Math.random() * PHASE_MS_MAX);
  site.phases.mark();
  const [atMs, atWallMs] = [performance.now(), Date.now()];
  site.pause(victim);
  let gapMs: number;
  try {
    gapMs = await gapAfter(site.answeredMs, atMs, "a SIGSTOP");
  } finally {
    await site.resume(victim);
  }
  const phases = site.phases.read(atWallMs);
  const servedMux = (await site.muxSwitches()) > before;
  await pause(SETTLE_MS);
  return { gapMs, phases, servedMux };
}

async function transferOnce(site: AnantaSite): Promise<Blow> {
  const leader = await site.leader();
  const before = await site.muxSwitches();
  await pause(Math.random() * PHASE_MS_MAX);
  site.phases.mark();
  const [atMs, atWallMs] = [performance.now(), Date.now()];
  await site.transfer(leader);
  const gapMs = await gapAfter(site.answeredMs, atMs, "a transfer");
  const phases = site.phases.read(atWallMs);
  return { gapMs, phases, servedMux: (await site.muxSwitches()) > before };
}

async function repeat(
  site: AnantaSite,
  count: number,
  blow: (site: AnantaSite) => Promise<Blow>,
  name: string,
): Promise<Blow[]> {
  const blows: Blow[] = [];
  for (let at = 1; at <= count; at++) {
    const last = await blow(site);
    blows.push(last);
    const { noticed, candidate, elected, leading, candidacies } = last.phases;
    progress(
      `${name} ${at} of ${count}: ${last.gapMs.toFixed(0)} ms without a grant (noticed ${noticed}, candidate ${candidate}, elected ${elected}, leading ${leading}, candidacies ${candidacies}${last.servedMux ? ", served a MUX" : ""})`,
    );
  }
  return blows;
}

/** Measures the gaps between grants without any fault, for comparison. */
async function quietGaps(site: AnantaSite): Promise<number[]> {
  const gaps: number[] = [];
  for (let watch = 1; watch <= QUIET_WATCHES; watch++) {
    await pause(WATCH_MS);
    gaps.push(await gapAfter(site.answeredMs, performance.now() - WATCH_MS, "nothing"));
  }
  return gaps;
}

async function etcdKills(count: number, portsFrom: number): Promise<number[] | null> {
  const etcd = await startEtcd({ portsFrom });
  if (etcd === null) {
    progress(ETCD_MISSING);
    return null;
  }
  const client = new LeanEtcdClient(etcd.addresses);
  const gaps: number[] = [];
  try {
    const requesters = CLIENT.pools * CLIENT.dipsPerPool;
    const load = new EtcdLoad(client, { members: etcd.addresses.length, requesters, periodMs: CLIENT.periodMs });
    for (let at = 1; at <= count; at++) {
      await pause(SETTLE_MS + Math.random() * PHASE_MS_MAX);
      const leader = await etcd.leader();
      const atMs = performance.now();
      await etcd.kill(leader);
      const gapMs = await gapAfter(load.answeredMs, atMs, "a SIGKILL of etcd's leader");
      gaps.push(gapMs);
      progress(`etcd, kill ${at} of ${count}: ${gapMs.toFixed(0)} ms without an answer`);
      etcd.restart(leader);
      await etcd.ready();
    }
    await load.stop();
  } finally {
    client.close();
    await etcd.stop();
  }
  return gaps;
}

/** Number of elections in a healthy cluster: the term at the end minus that at the start. */
async function electionsDuring(minutes: number, load: Load | null, portsFrom: number): Promise<number | null> {
  if (minutes === 0) return null;
  const site = await AnantaSite.start(load ?? { pools: 1, dipsPerPool: 1, periodMs: 1_000 }, portsFrom);
  try {
    if (load !== null) await site.startGrants();
    const first = await site.leader();
    const name = load === null ? "idle" : "full load";
    for (let minute = 1; minute <= minutes; minute++) {
      const before = site.answeredMs.length;
      await pause(60_000);
      const rate = (site.answeredMs.length - before) / 60;
      const { term } = await site.leader();
      progress(`${name}, minute ${minute}: ${term - first.term} elections so far, ${rate.toFixed(0)} grants/s`);
    }
    const last = await site.leader();
    if (load !== null) await site.verify();
    return last.term - first.term;
  } finally {
    await site.stop();
  }
}

type Counts = Readonly<Record<"kills" | "stops" | "transfers" | "host-blows" | "warm" | "ports-from", number>>;

/** Results of one build. Each round adds to them. */
class Measured {
  readonly quiet: number[] = [];
  readonly kills: Blow[] = [];
  readonly stops: Blow[] = [];
  readonly transfers: Blow[] = [];
  readonly hostBlows: number[] = [];
  hostsWronglyRemoved: number | null = null;
}

/** Starts a site of the build, and injects all faults. */
async function measureRound(build: string, counts: Counts, measured: Measured): Promise<void> {
  if (counts.kills + counts.stops + counts.transfers + counts["host-blows"] === 0) return;
  const site = await AnantaSite.start(CLIENT, counts["ports-from"], build);
  try {
    await site.startGrants();
    await pause(counts.warm * 1_000 + SETTLE_MS);
    measured.quiet.push(...(await quietGaps(site)));
    measured.kills.push(...(await repeat(site, counts.kills, killOnce, "kill")));
    measured.stops.push(...(await repeat(site, counts.stops, stopOnce, "stop")));
    measured.transfers.push(...(await repeat(site, counts.transfers, transferOnce, "transfer")));
    if (counts["host-blows"] > 0) {
      const blows = new HostBlows(site.embedded);
      measured.hostBlows.push(...(await blows.run(counts["host-blows"])));
      measured.hostsWronglyRemoved = (measured.hostsWronglyRemoved ?? 0) + (await blows.wronglyRemoved());
    }
    await site.verify();
    assert(site.refusals.size === 0, `every request was granted in the end: ${[...site.refusals].join(", ")}`);
  } finally {
    await site.stop();
  }
}

const gaps = (blows: readonly Blow[]): number[] => blows.map(({ gapMs }) => gapMs);

function printMeasured(build: string, { quiet, kills, stops, transfers, hostBlows }: Measured): void {
  print(`\nLongest time without an answer, in ms: ${build}`);
  printGaps("nothing is wrong", quiet);
  printGaps("leader killed", gaps(kills));
  printGaps("  of these, a MUX was served by the victim", gaps(kills.filter(({ servedMux }) => servedMux)));
  printGaps("leader stopped", gaps(stops));
  printGaps("  of these, a MUX was served by the victim", gaps(stops.filter(({ servedMux }) => servedMux)));
  printGaps("leadership handed over", gaps(transfers));
  printPhases("killed", kills);
  printPhases("stopped", stops);
  print(`\nTime until new connections avoid a host, in ms: ${build}`);
  printGaps("host killed, stopped or cut off", hostBlows);
}

/** Largest increase of a median in percent; negative if this build is faster after every kind of fault. */
function slowerPercentMax(own: Measured, other: Measured): number | null {
  const medians = ({ kills, stops, transfers, hostBlows }: Measured): readonly number[] =>
    [gaps(kills), gaps(stops), gaps(transfers), hostBlows].map((times) => gapsOf(times).p50);
  const before = medians(other);
  const increases = medians(own).map((median, at) => (median / before[at]! - 1) * 100); // the same length
  return resultNumber(Math.max(...increases.filter(Number.isFinite)), 1);
}

function printPhases(name: string, blows: readonly Blow[]): void {
  if (blows.length === 0) return;
  const median = (pick: (phases: Phases) => number): string =>
    percentile(blows.map(({ phases }) => pick(phases)).filter(Number.isFinite), 0.5).toFixed(0);
  const rounds = blows.filter(({ phases }) => phases.candidacies > 1).length;
  print(
    `  ${name}, medians after the blow in ms: noticed ${median((p) => p.noticed)}, candidate ${median((p) => p.candidate)}, elected ${median((p) => p.elected)}, leading ${median((p) => p.leading)}; more than one candidacy in ${rounds} of ${blows.length}`,
  );
}

await runBenchmark({
  name: "failover",
  question: "Time without a released SNAT grant, as one client sees it, when the leading Manager is killed or frozen.",
  options: {
    kills: { meaning: "SIGKILLs of the leader", default: 100, min: 0, max: 100_000 },
    stops: { meaning: "SIGSTOPs of the leader", default: 30, min: 0, max: 100_000 },
    transfers: { meaning: "planned transfers of leadership", default: 30, min: 0, max: 100_000 },
    "host-blows": { meaning: "hosts killed, stopped or cut off, in turns", default: 30, min: 0, max: 100_000 },
    "etcd-kills": { meaning: "SIGKILLs of etcd's leader", default: 12, min: 0, max: 1_000 },
    warm: { meaning: "seconds of load before the first fault", default: WARM_SECONDS, min: 0, max: 600 },
    rounds: { meaning: "sites of each build, each of which gets all these faults", default: 1, min: 1, max: 100 },
    "idle-minutes": {
      meaning: "minutes without load in which elections are counted",
      default: 0,
      min: 0,
      max: 100_000,
    },
    "load-minutes": {
      meaning: "minutes at full load in which elections are counted",
      default: 0,
      min: 0,
      max: 100_000,
    },
    "busy-minutes": {
      meaning: "minutes beside busy processes in which elections are counted, also those of etcd",
      default: 0,
      min: 0,
      max: 100_000,
    },
    "busy-processes": { meaning: "number of these processes", default: 40, min: 1, max: 1_000 },
    "ports-from": { meaning: "where the search for free ports starts", default: 21_000, min: 1_024, max: 32_000 },
  },
  comparesBuilds: true,
  async run(options, against) {
    const portsFrom = options["ports-from"];
    const [own, other] = [new Measured(), new Measured()];
    const builds = [{ name: "this build", folder: OWN_BUILD, measured: own }];
    if (against !== null) builds.push({ name: basename(against), folder: join(against, "dist"), measured: other });
    for (let round = 1; round <= options.rounds; round++) {
      for (const { name, folder, measured } of round % 2 === 1 ? builds : builds.toReversed()) {
        progress(`round ${round} of ${options.rounds}: ${name}`);
        await measureRound(folder, options, measured);
      }
    }
    const etcd = options["etcd-kills"] === 0 ? null : await etcdKills(options["etcd-kills"], portsFrom);
    const idleElections = await electionsDuring(options["idle-minutes"], null, portsFrom);
    const loadElections = await electionsDuring(options["load-minutes"], FULL, portsFrom);
    const [minutes, processes] = [options["busy-minutes"], options["busy-processes"]];
    const busy =
      minutes === 0
        ? null
        : await busyElections({ warmSeconds: options.warm, minutes, processes, load: CLIENT, portsFrom });

    for (const { name, measured } of builds) printMeasured(name, measured);
    if (etcd !== null) print("\nLongest time without an answer, in ms: etcd");
    printGaps("leader killed", etcd ?? []);
    const { quiet, kills, stops, transfers, hostBlows, hostsWronglyRemoved } = own;
    const killed = gapsOf(gaps(kills));
    return {
      quietP50Ms: resultNumber(gapsOf(quiet).p50),
      quietMaxMs: resultNumber(gapsOf(quiet).max),
      killP50Ms: resultNumber(killed.p50),
      killP99Ms: resultNumber(killed.p99),
      killMaxMs: resultNumber(killed.max),
      stopP50Ms: resultNumber(gapsOf(gaps(stops)).p50),
      stopMaxMs: resultNumber(gapsOf(gaps(stops)).max),
      etcdKillP50Ms: etcd === null ? null : resultNumber(gapsOf(etcd).p50),
      etcdKillMaxMs: etcd === null ? null : resultNumber(gapsOf(etcd).max),
      transferP50Ms: resultNumber(gapsOf(gaps(transfers)).p50),
      transferMaxMs: resultNumber(gapsOf(gaps(transfers)).max),
      transferP99Ms: resultNumber(gapsOf(gaps(transfers)).p99),
      hostKillP50Ms: resultNumber(gapsOf(hostBlows).p50),
      hostKillMaxMs: resultNumber(gapsOf(hostBlows).max),
      hostsWronglyRemoved,
      idleElections,
      loadElections,
      busyElections: busy?.own ?? null,
      etcdBusyElections: busy?.etcd ?? null,
      busyMinutes: minutes,
      busyGrantsPerSecond: resultNumber(busy?.ownPerSecond ?? null, 1),
      etcdBusyWritesPerSecond: resultNumber(busy?.etcdPerSecond ?? null, 1),
      ...(against === null ? {} : { slowerPercentMax: slowerPercentMax(own, other) }),
    };
  },
});
