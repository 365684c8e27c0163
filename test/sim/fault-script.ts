/**
 * Faults of a world as data: time, kind, duration, and a seed for the details. The target is chosen when the fault
 * occurs, among the possible ones. Leaving out one fault does not change the others.
 */
import type { Random } from "../../lib/core/random.js";

export const FAULT_KINDS = [
  // the wires
  "loss",
  "duplication",
  "reordering",
  "delay",
  "clogged link",
  "partition, symmetric",
  "partition, one-way",
  "partition, bridge",
  "partition, grey",
  // processes
  "crash",
  "silent crash",
  "power loss of all",
  "crash before a write",
  "crash inside a write",
  "crash after a write",
  "leader kills in a burst",
  "restart of all, one by one",
  "pause",
  "clock jump",
  "clock drift",
  "MUX crash",
  "MUX pause",
  "agent crash",
  "agent crash inside a write",
  // disks
  "unsynced writes lost",
  "torn batch",
  "bit flip in the log",
  "bit flip in the hard state",
  "bit flip in a snapshot",
  "read error",
  "fsync error",
  "full disk",
  "disk stall",
  // the cluster
  "wipe",
  "re-addition",
  "membership change",
  "transfer storm",
  "overload",
] as const;

/** Further kinds of slow worlds (slow-faults.ts). They take many seconds to matter. */
export const SLOW_KINDS = [
  "2 % of a core",
  "300 ms per fsync",
  "150 ms between replicas",
  "slow name look-ups",
  "all Managers away",
  "replica set back",
  "cloned host",
] as const;
export type SlowKind = (typeof SLOW_KINDS)[number];

/** Further kinds of worlds with pools (pool-faults.ts). */
export const POOL_KINDS = [
  "service stops",
  "role moves",
  "pool switch",
  "all Managers off",
  "active host cut off",
  "host cut from Managers",
  "MUX cut from Managers",
  "MUXes cut from hosts",
  "agent pause",
  "host boot",
] as const;
export type PoolKind = (typeof POOL_KINDS)[number];

/** Further kinds of worlds with backends (backend-faults.ts). */
export const BACKEND_KINDS = [
  "service killed",
  "service closes its port",
  "all services killed",
  "accept queue full",
  "slow backend",
  "host killed",
  "no Manager",
] as const;
export type BackendKind = (typeof BACKEND_KINDS)[number];

/** Further kinds of all worlds but those with backends (operation-faults.ts). */
export const OPERATION_KINDS = [
  "crash in a change of voters",
  "cut in a change of voters",
  "snapshot's sender killed",
  "snapshot's receiver killed",
  "large packets lost",
  "port closed",
  "restore",
  "rotation of keys",
] as const;
export type OperationKind = (typeof OPERATION_KINDS)[number];
export type FaultKind = (typeof FAULT_KINDS)[number] | SlowKind | PoolKind | BackendKind | OperationKind;

export const isOperationKind = (kind: FaultKind): kind is OperationKind => OPERATION_KINDS.some((one) => one === kind);
export const needsSnapshots = (kind: FaultKind): boolean => kind.startsWith("snapshot's");

export const isPoolKind = (kind: FaultKind): kind is PoolKind => POOL_KINDS.some((one) => one === kind);
export const isBackendKind = (kind: FaultKind): kind is BackendKind => BACKEND_KINDS.some((one) => one === kind);

export interface Fault {
  readonly atMs: number;
  readonly kind: FaultKind;
  readonly seed: number;
  /** Duration in ms, for kinds that last. */
  readonly forMs: number;
  /** 0..1: fraction of the maximum effect of the kind. */
  readonly strength: number;
}

/** Kinds that damage durable state. They are rare, because only a minority may be affected. */
const DAMAGE: ReadonlySet<FaultKind> = new Set<FaultKind>([
  "wipe",
  "bit flip in the log",
  "bit flip in the hard state",
  "bit flip in a snapshot",
]);
/** Reported separately, because the clocks of every world are drawn with its plan. */
const DRAWN_ELSEWHERE: ReadonlySet<FaultKind> = new Set<FaultKind>(["clock drift"]);

/**
 * Swarm testing (Groce et al., ISSTA 2012): each world leaves out about half of the kinds and gives the others its own
 * weights, so that worlds differ more than with equal weights.
 */
export function drawScript(
  random: Random,
  { faultMs, budget }: { readonly faultMs: number; readonly budget: "within" | "beyond" },
): readonly Fault[] {
  const weights = FAULT_KINDS.filter((kind) => !DRAWN_ELSEWHERE.has(kind)).map((kind) => {
    const weight = random.below(2) === 0 ? 0 : 0.2 + random.nextFloat();
    const rare = DAMAGE.has(kind) && budget === "within" ? 0.4 : 1;
    return { kind, weight: weight * rare };
  });
  const total = weights.reduce((sum, { weight }) => sum + weight, 0);
  const meanMs = 150 + 550 * random.nextFloat();
  const faults: Fault[] = [];
  for (let atMs = meanMs * random.nextFloat(); atMs < faultMs; atMs += meanMs * (0.2 + 1.6 * random.nextFloat())) {
    let left = random.nextFloat() * total;
    const drawn = weights.find(({ weight }) => weight > 0 && (left -= weight) < 0)?.kind;
    const long = random.below(5) === 0;
    const fault = {
      seed: random.nextUint32(),
      forMs: Math.round(random.nextFloat() * (long ? 4_000 : 800)),
      strength: random.nextFloat(),
    };
    if (drawn !== undefined) faults.push({ atMs: Math.round(atMs), kind: drawn, ...fault });
  }
  return faults;
}

const SLOW_MIN_MS = 1_000;

/** Slow faults, one about every three seconds, each for up to ten. All are over within `faultMs`. */
export function drawSlowScript(random: Random, faultMs: number): readonly Fault[] {
  const faults: Fault[] = [];
  for (let atMs = random.below(1_000); atMs < faultMs - SLOW_MIN_MS; atMs += 500 + random.below(5_000)) {
    const kind = SLOW_KINDS[random.below(SLOW_KINDS.length)]!; // below its length
    const forMs = Math.min(SLOW_MIN_MS + random.below(9_000), faultMs - atMs - 1);
    faults.push({ atMs, kind, seed: random.nextUint32(), forMs, strength: 1 });
  }
  return faults;
}

/** Faults of a site in operation, about one in two seconds, of half of these kinds. */
export function drawOperationScript(
  random: Random,
  faultMs: number,
  possible: readonly OperationKind[],
): readonly Fault[] {
  const kinds = possible.filter(() => random.below(2) === 0);
  const faults: Fault[] = [];
  if (kinds.length === 0) return faults;
  for (let atMs = random.below(1_000); atMs < faultMs - SLOW_MIN_MS; atMs += 300 + random.below(3_400)) {
    const kind = kinds[random.below(kinds.length)]!; // below its length
    // A leader that cannot serve is replaced only after seconds.
    const mostMs = kind === "large packets lost" || kind === "port closed" ? 10_000 : 2_500;
    const forMs = random.below(Math.min(mostMs, faultMs - atMs - SLOW_MIN_MS / 2));
    faults.push({ atMs, kind, seed: random.nextUint32(), forMs, strength: 1 });
  }
  return faults;
}

/** Faults of a round happen in its first second. The rest is longer than MUXes may take to follow them. */
export const ROUND_MS = 4_400;
const ROUND_START_MS = 1_000;
const OF_DATA_PLANE: readonly FaultKind[] = [
  "service stops",
  "service stops",
  "role moves",
  "role moves",
  "MUXes cut from hosts",
  "agent pause",
  "host boot",
  "agent crash",
  "MUX pause",
  "MUX crash",
  "partition, symmetric",
  "partition, one-way",
  "loss",
  "clogged link",
  "clock jump",
];
const OF_CONTROL_PLANE: readonly FaultKind[] = [
  "pool switch",
  "pool switch",
  "active host cut off",
  "active host cut off",
  "host cut from Managers",
  "MUX cut from Managers",
  "pause",
  "pause",
  "silent crash",
  "leader kills in a burst",
  "partition, bridge",
];

/** Faults of a world with pools, in rounds. In a third of the rounds no Manager runs. */
export function drawPoolScript(random: Random, rounds: number): readonly Fault[] {
  const faults: Fault[] = [];
  for (let fromMs = 0; fromMs < rounds * ROUND_MS; fromMs += ROUND_MS) {
    const hasManagers = random.below(3) > 0;
    const add = (kind: FaultKind, isLong: boolean): void => {
      const atMs = fromMs + random.below(ROUND_START_MS);
      // A long fault ends at the start of the next round. Without Managers, a short one leaves the rest calm.
      const longMs = Math.min(fromMs + ROUND_MS + random.below(ROUND_START_MS), rounds * ROUND_MS) - atMs;
      const forMs = isLong ? longMs : Math.ceil((hasManagers ? longMs : ROUND_START_MS) * random.nextFloat() ** 2);
      faults.push({ atMs, kind, seed: random.nextUint32(), forMs, strength: random.nextFloat() });
    };
    if (!hasManagers) add("all Managers off", true);
    for (let left = 2 + random.below(3); left > 0; left--) {
      const kinds = hasManagers && random.below(2) === 0 ? OF_CONTROL_PLANE : OF_DATA_PLANE;
      add(kinds[random.below(kinds.length)]!, random.below(3) > 0); // below its length
    }
  }
  return faults.sort((a, b) => a.atMs - b.atMs);
}

const OF_BACKENDS: readonly FaultKind[] = [
  ...BACKEND_KINDS.filter((kind) => kind !== "no Manager"),
  "service killed",
  "MUX crash",
  "MUX crash",
  "agent crash",
  "loss",
  "duplication",
];
const BACKEND_FAULT_MAX_MS = 3_000;

/**
 * Faults of a world with backends, about two in a second, of half of the kinds. In half of the worlds no Manager runs.
 */
export function drawBackendScript(random: Random, faultMs: number): readonly Fault[] {
  const kinds = OF_BACKENDS.filter((kind) => kind === "service killed" || random.below(2) === 0);
  const faults: Fault[] = [];
  const add = (atMs: number, kind: FaultKind, forMs: number): number =>
    faults.push({ atMs, kind, seed: random.nextUint32(), forMs, strength: random.nextFloat() });
  if (random.below(2) === 0) add(0, "no Manager", faultMs);
  for (let atMs = random.below(500); atMs < faultMs; atMs += random.below(1_000))
    add(atMs, kinds[random.below(kinds.length)]!, random.below(BACKEND_FAULT_MAX_MS)); // below its length
  return faults;
}
