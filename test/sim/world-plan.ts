/**
 * Everything that one seed determines: the size of the site, its timeouts, disks, links and clocks, the workload, and
 * the script of faults. A plan is plain data. The same plan gives the same world, event for event. The shrinker tries
 * the same plan with a shorter script.
 */
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { createRandom, type Random } from "../../lib/core/random.js";
import type { RaftTimings } from "../../manager/config.js";
import type { DiskOptions } from "../kit/fake-disk.js";
import type { LinkOptions } from "../kit/links.js";
import {
  drawBackendScript,
  drawOperationScript,
  drawPoolScript,
  drawScript,
  drawSlowScript,
  type Fault,
  needsSnapshots,
  OPERATION_KINDS,
  type OperationKind,
  ROUND_MS,
} from "./fault-script.js";

export interface BackendsPlan {
  /** Number of members on hosts. */
  readonly members: number;
  readonly hasHealthChecks: boolean;
  readonly agentless?: AgentlessPlan;
}

export interface AgentlessPlan {
  /** Addresses of further members, which have no agent. */
  readonly addresses: readonly string[];
  /** The first so many hosts carry them. */
  readonly carriers: number;
  /** True if these members, the VIP and the clients have IPv6 addresses. */
  readonly isIpv6: boolean;
}

export interface WorldPlan {
  readonly seed: number;
  /**
   * "within": at most a minority of voters loses durable state, so all guarantees hold. "beyond": a majority may. Then
   * the Managers may refuse forever, but a range must still never have two owners.
   */
  readonly budget: "within" | "beyond";
  readonly managers: number;
  readonly muxes: number;
  readonly hosts: number;
  /** Level at which the site is founded. Default: the first, as in the oldest stored plans. */
  readonly featureLevel?: number;
  readonly raft: Partial<RaftTimings>;
  readonly disk: Partial<DiskOptions>;
  readonly link: Partial<LinkOptions>;
  /** Speed of clocks by machine, in virtual ms per ms of the world. Machines without an entry have exact clocks. */
  readonly clockRates: ReadonlyMap<string, number>;
  readonly clients: {
    /** Number of DIPs of the third-party client, each with one open request. */
    readonly requesters: number;
    readonly pauseMs: number;
    readonly portsMax: number;
    readonly objects: number;
    readonly operatorPauseMs: number;
    /** Number of flows that backends keep open to the internet. */
    readonly flows: number;
  };
  /** True adds the workload of `bursts.ts`, which needs the feature level of standing reserves. */
  readonly hasBursts?: boolean;
  /** True adds the clients of `watchers.ts`. */
  readonly hasWatchers?: boolean;
  /** True gives all backends of a host one locator, which needs the feature level for that. */
  readonly sharesLocators?: boolean;
  /** Present: the workload is that of `pools.ts`. */
  readonly pools?: {
    /** Pools that lead only to the member with the primary's role. The others are checked by TCP, and fail open. */
    readonly byRole: readonly string[];
  };
  /** Present: the workload is that of `backends.ts`. */
  readonly backends?: BackendsPlan;
  /** Time in ms during which faults occur. */
  readonly faultMs: number;
  readonly faults: readonly Fault[];
  /** Further time in ms for the first leader after the faults, because time limits have grown. Default 0. */
  readonly recoveryMs?: number;
}

/** One world in this number exceeds the fault budget. */
const BEYOND_ONE_IN = 20;
/** One world in this number runs at the first feature level, and the others at the highest. */
const OLDEST_ONE_IN = 4;
/** One of those others in this number has shared locators. */
const SHARING_ONE_IN = 3;
/** Real crystals are wrong by a hundredth of this. */
const DRIFT = 0.01;

export function drawPlan(seed: number): WorldPlan {
  const random = createRandom(seed);
  // callers pass at least one choice
  const one = <T>(...choices: readonly T[]): T => choices[random.below(choices.length)]!;
  const scale = one(1, 2, 2, 3, 4);
  const managers = one(5, 5, 3);
  const muxes = one(2, 2, 3);
  const hosts = one(2, 3);
  const budget = random.below(BEYOND_ONE_IN) === 0 ? "beyond" : "within";
  const faultMs = 2_500 + random.below(1_200) * scale;
  const compacts = random.below(2) === 0;
  return {
    seed,
    budget,
    managers,
    muxes,
    hosts,
    raft: {
      tickMs: 10 * scale,
      heartbeatMs: 30 * scale,
      electionTimeoutMinMs: 150 * scale,
      electionTimeoutMaxMs: 250 * scale,
      storageStallMs: one(300, 1_000),
      uncommittedBytesMax: one(16 * 1024 * 1024, 16 * 1024 * 1024, 4 * 1024),
      leaseReads: false,
      ...(compacts ? { snapshotEveryEntries: 20 + random.below(60), trailingEntries: 1 + random.below(20) } : {}),
    },
    disk: {
      unsyncedWrites: one("lost" as const, "by-chance" as const),
      syncMs: one([0.2, 0.6] as const, [0.5, 4] as const, [2, 15] as const),
    },
    link: { delayMs: one([0.1, 0.4] as const, [0.1, 2] as const, [1, 8] as const) },
    clockRates: drawClockRates(random, { managers, muxes, hosts }, DRIFT),
    clients: {
      requesters: 2 + random.below(3),
      pauseMs: one(60, 150, 400),
      portsMax: one(8, 64, 400),
      objects: 1 + random.below(3),
      operatorPauseMs: one(100, 300, 900),
      flows: one(0, 2, 4),
    },
    faultMs,
    faults: drawScript(random.fork(), { faultMs, budget }),
    ...(random.below(OLDEST_ONE_IN) === 0
      ? { featureLevel: FEATURE_LEVEL_FIRST }
      : { featureLevel: FEATURE_LEVEL_MAX, hasBursts: true, sharesLocators: seed % SHARING_ONE_IN === 0 }),
  };
}

const SLOW_FAULT_MS = 15_000;

/** The world of this seed with slow faults in addition to its own, which are spread over the longer time. */
export function drawSlowPlan(seed: number): WorldPlan {
  const plan = drawPlan(seed);
  const own = plan.faults.map((fault) => ({ ...fault, atMs: Math.floor((fault.atMs * SLOW_FAULT_MS) / plan.faultMs) }));
  const faults = [...own, ...drawSlowScript(createRandom(seed).fork(), SLOW_FAULT_MS)].sort((a, b) => a.atMs - b.atMs);
  return { ...plan, faultMs: SLOW_FAULT_MS, faults, recoveryMs: SLOW_FAULT_MS };
}

const NO_CLIENTS = { requesters: 0, pauseMs: 0, portsMax: 0, objects: 0, operatorPauseMs: 0, flows: 0 };
const POOL_ROUNDS = 2;
/** A lease allows for clocks whose rates differ by a tenth. */
const POOL_DRIFT = 0.04;
/** One world in this number of the default mix has pools. They are among those with odd seeds. */
const POOLS_ONE_IN = 8;

/** The world of this seed with pools instead of its own workload and faults. */
export function drawPoolsPlan(seed: number): WorldPlan {
  const { raft, disk, link, muxes } = drawPlan(seed);
  const random = createRandom(seed).fork();
  const [managers, hosts] = [3, 3];
  return {
    seed,
    budget: "within",
    managers,
    muxes,
    hosts,
    featureLevel: FEATURE_LEVEL_MAX,
    raft,
    disk,
    link,
    clockRates: drawClockRates(random, { managers, muxes, hosts }, POOL_DRIFT),
    clients: NO_CLIENTS,
    pools: { byRole: (["fenced", "available"] as const).filter(() => random.below(3) === 0) },
    faultMs: POOL_ROUNDS * ROUND_MS,
    faults: drawPoolScript(random.fork(), POOL_ROUNDS),
  };
}

const BACKENDS_FAULT_MS = 6_000;

/** A world in which services, MUXes and hosts are killed under the clients of pools with redispatch. */
export function drawBackendsPlan(seed: number): WorldPlan {
  const { raft, disk, muxes } = drawPlan(seed);
  const random = createRandom(seed).fork();
  const hosts = 2 + random.below(4);
  return {
    seed,
    budget: "within",
    managers: 1,
    muxes,
    hosts,
    featureLevel: FEATURE_LEVEL_MAX,
    raft,
    disk,
    link: { delayMs: [0.1, random.below(2) === 0 ? 0.4 : 2] },
    clockRates: new Map(),
    clients: NO_CLIENTS,
    sharesLocators: random.below(2) === 0,
    backends: { members: hosts + random.below(hosts + 1), hasHealthChecks: random.below(2) === 0 },
    faultMs: BACKENDS_FAULT_MS,
    faults: drawBackendScript(random.fork(), BACKENDS_FAULT_MS),
  };
}

/** The world with backends of this seed, in which the pools also, or only, have members without an agent. */
function drawAgentlessPlan(seed: number): WorldPlan {
  const plan = drawBackendsPlan(seed);
  const random = createRandom(seed);
  const isIpv6 = random.below(4) === 0; // the backends of hosts have only IPv4
  const prefix = isIpv6 ? "2001:db8:9::" : "10.9.0.";
  const addresses = Array.from({ length: 2 + random.below(2) }, (_, at) => `${prefix}${at + 1}`);
  return {
    ...plan,
    backends: {
      members: isIpv6 ? 0 : random.below(plan.hosts + 1),
      hasHealthChecks: random.below(2) === 0,
      agentless: { addresses, carriers: Math.min(plan.hosts, 2 + random.below(3)), isIpv6 },
    },
  };
}

/** A follower that is away for a second needs a snapshot. */
export const SHORT_LOG = { snapshotEveryEntries: 12, trailingEntries: 1 };
/** Is added to the seed, so that the draws for operations differ from those for other faults. */
const OPERATIONS_SALT = 0x9e37_79b9;

/** Adds watchers and the faults of `operation-faults.ts`. The other faults stay as they are. */
function withOperations(plan: WorldPlan): WorldPlan {
  // Numbers rise with a restore only at the highest level. Pools write too little to leave a follower behind.
  const isPossible = (kind: OperationKind): boolean =>
    kind === "restore" || kind === "rotation of keys"
      ? plan.featureLevel === FEATURE_LEVEL_MAX
      : plan.pools === undefined || !needsSnapshots(kind);
  const random = createRandom((plan.seed + OPERATIONS_SALT) >>> 0);
  const added = drawOperationScript(random, plan.faultMs, OPERATION_KINDS.filter(isPossible));
  return {
    ...plan,
    ...(added.some(({ kind }) => needsSnapshots(kind)) && { raft: { ...plan.raft, ...SHORT_LOG } }),
    hasWatchers: true,
    faults: [...plan.faults, ...added].sort((a, b) => a.atMs - b.atMs),
  };
}

/** Plans by the name of their mix. */
export const MIXES: Readonly<Record<string, (seed: number) => WorldPlan>> = {
  both: (seed) =>
    withOperations((seed % POOLS_ONE_IN === 5 ? drawPoolsPlan : seed % 2 === 0 ? drawSlowPlan : drawPlan)(seed)),
  short: (seed) => withOperations(drawPlan(seed)),
  slow: (seed) => withOperations(drawSlowPlan(seed)),
  pools: (seed) => withOperations(drawPoolsPlan(seed)),
  backends: drawBackendsPlan,
  agentless: drawAgentlessPlan,
};

/** In every other world the speed of each clock is wrong by up to the share `most`. */
function drawClockRates(
  random: Random,
  { managers, muxes, hosts }: Pick<WorldPlan, "managers" | "muxes" | "hosts">,
  most: number,
): ReadonlyMap<string, number> {
  const rates = new Map<string, number>();
  if (random.below(2) === 0) return rates;
  const drift = (name: string): Map<string, number> => rates.set(name, 1 - most + 2 * most * random.nextFloat());
  for (let n = 1; n <= managers; n++) drift(`manager-${n}`);
  for (let n = 1; n <= muxes; n++) drift(`mux-${n}`);
  for (let n = 1; n <= hosts; n++) drift(`host-${n}`);
  return rates;
}
