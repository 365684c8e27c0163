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
export type FaultKind = (typeof FAULT_KINDS)[number] | SlowKind;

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
