/**
 * Throughput of SNAT grants that are durable and in force on all MUXes. Five Managers and two MUXes run as processes,
 * compared with five members of etcd that store one key per grant. test/bench/README.md describes the method.
 */
import { assert } from "../../lib/core/assert.js";
import { ETCD_MISSING, findEtcd, startEtcd } from "./etcd/etcd-cluster.js";
import type { EtcdClient } from "./etcd/etcd-client.js";
import { GrpcEtcdClient } from "./etcd/grpc-client.js";
import { LeanEtcdClient } from "./etcd/lean-client.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { closedLoop } from "./measure/closed-loop.js";
import { cpuMicros } from "./measure/cpu.js";
import { numberText, resultNumber, spreadOf, spreadText } from "./measure/statistics.js";
import { keyOf, valueOf } from "./replica/payload.js";
import { AGENTS, Agents, snatObjects, STOCK, type GrantResult } from "./snat/grants.js";
import { ManagerSite, pause } from "./measure/manager-site.js";
import { UnaryClients } from "./snat/unary.js";

const REQUESTERS: readonly number[] = [1, 64, 256, 1_000];
/** The point that shows the cost of TLS. */
const TLS_REQUESTERS = 256;
/** One row with unary calls is enough to show the cost of a call per request. */
const UNARY_REQUESTERS = 256;
const WARM_UP_MS = 1_000;
/**
 * Duration in ms of the warm-up. V8 first interprets code and then compiles what runs often, while a real Manager runs
 * for weeks. After about 100,000 grants the state machine's code is fully optimised.
 */
const WARM_SECONDS = 20;
const WARM_REQUESTERS = 256;
/** Rate of requests at random times: each process is idle most of the time. */
const RANDOM_PER_SECOND = 100;
const IDLE_MS = 5_000;
/** Maximum number of repetitions of a point during which another leader was elected. They are reported and counted. */
const ELECTIONS_MAX = 3;
const MUX_CAPACITY = { rules: 1_024, snatRanges: 2 ** 21 };

const SUBJECTS = {
  stream: "Ananta, 16 agent streams",
  random: `Ananta, ${RANDOM_PER_SECOND}/s at random times`,
  tls: "Ananta, the same over TLS",
  unary: "Ananta, unary calls",
  etcd: "etcd, grpc-js client, unary",
  lean: "etcd, lean client, unary",
} as const;
type Subject = keyof typeof SUBJECTS;

interface Sample {
  readonly subject: Subject;
  readonly requesters: number;
  readonly result: GrantResult;
}

function tell(sample: Sample): Sample {
  const { subject, requesters, result } = sample;
  const { p50Ms, p99Ms, cpuMicros: cpu } = result;
  progress(
    `${SUBJECTS[subject]}, ${requesters}: ${numberText(result.perSecond)}/s, p50 ${p50Ms.toFixed(2)} ms, p99 ${p99Ms.toFixed(1)} ms, ${cpu.toFixed(1)} us CPU each`,
  );
  return sample;
}

interface Measured {
  readonly samples: readonly Sample[];
  /** Number of elections that made a point invalid, which was then repeated. */
  readonly elections: number;
  /** Processor time of the busiest idle process in percent of a core; null: not measured. */
  readonly idlePercent: number | null;
}

interface Plan {
  readonly portsFrom: number;
  readonly profile: boolean;
  readonly measureMs: number;
  readonly warmMs: number;
  /** Numbers of requesters to measure. */
  readonly points: readonly number[];
}

/** Returns the processor time of the busiest process of an idle site, in percent of a core. */
async function idlePercent(site: ManagerSite): Promise<number> {
  const processes = site.processes();
  const before = processes.map(({ pid }) => cpuMicros(pid));
  await pause(IDLE_MS);
  const used = processes.map(({ name, pid }, at) => ({
    name,
    percent: (cpuMicros(pid) - before[at]!) / (IDLE_MS * 10), // same length
  }));
  progress(`idle, percent of a core: ${used.map(({ name, percent }) => `${name} ${percent.toFixed(1)}`).join(", ")}`);
  return Math.max(...used.map(({ percent }) => percent));
}

async function measureGrants(plan: Plan, tls: boolean): Promise<Measured> {
  const { measureMs, warmMs, points } = plan;
  const site = await ManagerSite.start({
    portsFrom: plan.portsFrom,
    muxCapacity: MUX_CAPACITY,
    profile: plan.profile,
    ...(tls ? { tlsAgents: AGENTS } : {}),
  });
  const samples: Sample[] = [];
  let elections = 0;
  let idle: number | null = null;
  try {
    await site.apply(snatObjects());
    const agents = await Agents.start(site);
    /**
     * Repeats a point until one leader lasts throughout, because a follower would only forward the requests of its
     * streams.
     */
    const underOneLeader = async (point: () => Promise<GrantResult>): Promise<GrantResult> => {
      for (;;) {
        const { term } = await site.leadership();
        const result = await point();
        if ((await site.leadership()).term === term) return result;
        elections++;
        assert(elections <= ELECTIONS_MAX, `at most ${ELECTIONS_MAX} elections while nothing failed`);
        progress(`another leader was elected meanwhile; measured anew`);
        await agents.connect();
      }
    };
    progress(`warming up: ${WARM_REQUESTERS} requesters for ${warmMs / 1_000} s, not counted`);
    await agents.run({ requesters: WARM_REQUESTERS, warmUpMs: 0, measureMs: warmMs });
    await agents.connect(); // to the current leader
    for (const requesters of tls ? [TLS_REQUESTERS] : points) {
      const result = await underOneLeader(() => agents.run({ requesters, warmUpMs: WARM_UP_MS, measureMs }));
      samples.push(tell({ subject: tls ? "tls" : "stream", requesters, result }));
    }
    assert(agents.granted < STOCK, "there were ports enough");
    if (!tls && points.includes(1)) {
      const result = await underOneLeader(() => agents.runAtRandom({ perSecond: RANDOM_PER_SECOND, measureMs }));
      samples.push(tell({ subject: "random", requesters: 1, result }));
      idle = await idlePercent(site);
    }
    if (!tls && points.includes(UNARY_REQUESTERS)) {
      const unary = await UnaryClients.start(site, agents);
      // The streams have warmed up the grants, but not the code of unary calls.
      const loop = { requesters: UNARY_REQUESTERS, warmUpMs: Math.max(WARM_UP_MS, warmMs / 2), measureMs };
      const result = await underOneLeader(() => unary.run(loop));
      samples.push(tell({ subject: "unary", requesters: UNARY_REQUESTERS, result }));
      unary.stop();
    }
    await agents.verify();
    agents.stop();
  } finally {
    await site.stop();
  }
  return { samples, elections, idlePercent: idle };
}

async function measureEtcd({ measureMs, portsFrom, points }: Plan): Promise<Sample[]> {
  const etcd = await startEtcd({ portsFrom });
  if (etcd === null) return [];
  const samples: Sample[] = [];
  try {
    const leader = await etcd.leader();
    for (const requesters of points) {
      for (const subject of ["etcd", "lean"] as const) {
        const client: EtcdClient =
          subject === "etcd" ? new GrpcEtcdClient(etcd.addresses) : new LeanEtcdClient(etcd.addresses);
        const first = await client.put(leader, keyOf(0, 0), valueOf());
        const memberOf = (id: number): number => (leader + id) % etcd.addresses.length;
        const before = cpuMicros(process.pid);
        const result = await closedLoop({
          requesters,
          warmUpMs: WARM_UP_MS,
          measureMs,
          request: async (id, round) => {
            await client.put(memberOf(id), keyOf(id, round), valueOf());
          },
        });
        const cpu = (cpuMicros(process.pid) - before) / result.total;
        const last = await client.put(leader, keyOf(0, 0), valueOf());
        assert(last - first - 1 === result.total, "what was answered was written by etcd, once");
        client.close();
        samples.push(tell({ subject, requesters, result: { ...result, cpuMicros: cpu } }));
      }
    }
  } finally {
    await etcd.stop();
  }
  return samples;
}

function printTable(samples: readonly Sample[]): void {
  print(`\nGrants or puts per second, p50 and p99 in ms, CPU microseconds each: median [smallest..largest]`);
  print(`CPU: all processes for Ananta (five Managers, two MUXes, client); the client alone for etcd`);
  for (const requesters of REQUESTERS) {
    print(`\n${requesters} concurrent`);
    for (const [subject, name] of Object.entries(SUBJECTS) as [Subject, string][]) {
      const rows = samples.filter((sample) => sample.subject === subject && sample.requesters === requesters);
      if (rows.length === 0) continue;
      const spread = (pick: (result: GrantResult) => number, digits: number): string =>
        spreadText(spreadOf(rows.map(({ result }) => pick(result))), digits);
      print(
        `  ${name.padEnd(28)} ${spread((row) => row.perSecond, 0).padEnd(28)} p50 ${spread((row) => row.p50Ms, 2).padEnd(22)} p99 ${spread((row) => row.p99Ms, 1).padEnd(22)} CPU ${spread((row) => row.cpuMicros, 1)}`,
      );
    }
  }
}

await runBenchmark({
  name: "snat",
  question:
    "SNAT grants per second and their latency: durable on five replicas with synced storage, in force on two MUXes; beside etcd.",
  options: {
    runs: { meaning: "alternated runs of each side", default: 3, min: 1, max: 100 },
    seconds: { meaning: "measured time of each point", default: 3, min: 1, max: 10 },
    requesters: {
      meaning: "measure only this number of requesters; 0: 1, 64, 256 and 1,000",
      default: 0,
      min: 0,
      max: 1_000,
    },
    warm: { meaning: "seconds of load before the first point", default: WARM_SECONDS, min: 1, max: 60 },
    tls: { meaning: "1: also with all connections over TLS", default: 1, min: 0, max: 1 },
    etcd: { meaning: "1: also etcd", default: 1, min: 0, max: 1 },
    "ports-from": { meaning: "where the search for free ports starts", default: 26_000, min: 1_024, max: 32_000 },
    profile: {
      meaning: "1: Node writes a CPU profile of every Manager and MUX to the current folder",
      default: 0,
      min: 0,
      max: 1,
    },
  },
  async run(options) {
    if (options.etcd === 1 && findEtcd() === null) progress(ETCD_MISSING);
    const plan: Plan = {
      portsFrom: options["ports-from"],
      profile: options.profile === 1,
      measureMs: options.seconds * 1_000,
      warmMs: options.warm * 1_000,
      points: options.requesters === 0 ? REQUESTERS : [options.requesters],
    };
    const idle: number[] = [];
    const samples: Sample[] = [];
    let elections = 0;
    for (let run = 1; run <= options.runs; run++) {
      progress(`run ${run} of ${options.runs}`);
      for (const tls of options.tls === 1 ? [false, true] : [false]) {
        const measured = await measureGrants(plan, tls);
        samples.push(...measured.samples);
        elections += measured.elections;
        if (measured.idlePercent !== null) idle.push(measured.idlePercent);
      }
      if (options.etcd === 1) samples.push(...(await measureEtcd(plan)));
    }
    printTable(samples);
    if (elections > 0)
      print(`\n${elections} elections while nothing failed; the points they fell into were measured anew`);
    const median = (subject: Subject, requesters: number, pick: (result: GrantResult) => number): number =>
      spreadOf(
        samples
          .filter((sample) => sample.subject === subject && sample.requesters === requesters)
          .map(({ result }) => pick(result)),
      ).median;
    const plain = median("stream", TLS_REQUESTERS, (result) => result.perSecond);
    const overTls = median("tls", TLS_REQUESTERS, (result) => result.perSecond);
    if (Number.isFinite(overTls))
      print(
        `\nTLS, ${TLS_REQUESTERS} concurrent: ${(overTls / plain).toFixed(2)} of the grants per second in plain text`,
      );
    const points = samples.flatMap(({ subject, requesters }) => [
      [
        `${subject}PerSecondAt${requesters}`,
        resultNumber(median(subject, requesters, (result) => result.perSecond)),
      ] as const,
      [
        `${subject}P50MsAt${requesters}`,
        resultNumber(
          median(subject, requesters, (result) => result.p50Ms),
          2,
        ),
      ] as const,
    ]);
    return {
      ...Object.fromEntries(points),
      grantsPerSecond256: resultNumber(plain),
      grantsPerSecond256Tls: resultNumber(overTls),
      unaryGrantsPerSecond256: resultNumber(median("unary", UNARY_REQUESTERS, (result) => result.perSecond)),
      cpuMicrosPerGrant256: resultNumber(
        median("stream", 256, (result) => result.cpuMicros),
        1,
      ),
      grantP50MsAt1: resultNumber(
        median("stream", 1, (result) => result.p50Ms),
        2,
      ),
      grantP99MsAt256: resultNumber(
        median("stream", 256, (result) => result.p99Ms),
        1,
      ),
      etcdPutsPerSecond256: resultNumber(median("etcd", 256, (result) => result.perSecond)),
      etcdLeanPutsPerSecond256: resultNumber(median("lean", 256, (result) => result.perSecond)),
      randomP50Ms: resultNumber(
        median("random", 1, (result) => result.p50Ms),
        2,
      ),
      idlePercent: resultNumber(spreadOf(idle).median, 1),
    };
  },
});
