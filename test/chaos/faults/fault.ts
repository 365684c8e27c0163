/** One kind of fault, and what several kinds have in common. */
import type { Random } from "../../../lib/core/random.js";
import type { ChaosSite } from "../chaos-site.js";

export interface Fault {
  readonly name: string;
  /** True for a fault that needs two Managers, or each in turn. It never runs during the long pause. */
  readonly wide?: true;
  /** True for a fault outside the Managers. The leader may be killed during it. */
  readonly sparesManagers?: true;
  /**
   * Injects and repairs the fault. The caller then waits until everything serves. Returns the name of the target; null:
   * there was none (no leader at that time), or the fault had no effect.
   */
  run(chaos: ChaosSite, random: Random): Promise<string | null>;
}

/** Minimum duration in ms: long enough for elections and for clients' reactions. */
const HOLD_MIN_MS = 1_500;
const HOLD_SPREAD_MS = 4_000;

export const hold = (random: Random): number => HOLD_MIN_MS + random.below(HOLD_SPREAD_MS);
export const pick = <T>(random: Random, from: readonly T[]): T => from[random.below(from.length)]!; // below its length
export const without = (names: readonly string[], name: string | undefined): readonly string[] =>
  names.filter((other) => other !== name);

export function shuffled<T>(random: Random, items: readonly T[]): readonly T[] {
  const deck = [...items];
  for (let at = deck.length - 1; at > 0; at--) {
    const other = random.below(at + 1);
    [deck[at], deck[other]] = [deck[other]!, deck[at]!];
  }
  return deck;
}

export async function killed(chaos: ChaosSite, random: Random, names: readonly string[]): Promise<string | null> {
  const met = names.filter((name) => chaos.processes.kill(name));
  await chaos.sleep(hold(random));
  for (const name of names) chaos.processes.start(name);
  return met.length === 0 ? null : met.join(", ");
}

export async function paused(chaos: ChaosSite, random: Random, name: string): Promise<string> {
  chaos.processes.pause(name);
  await chaos.sleep(hold(random));
  chaos.processes.resume(name);
  return name;
}

/** Kills the leader, and starts it again. Returns its name; null: there was none. */
export async function leaderKilled(chaos: ChaosSite): Promise<string | null> {
  const leader = await chaos.leader();
  if (leader === null || !chaos.processes.kill(leader.name)) return null;
  await chaos.sleep(1_200);
  chaos.processes.start(leader.name);
  return leader.name;
}

/** Ends a process in order, and starts it again. */
export async function restarted(chaos: ChaosSite, name: string): Promise<void> {
  await chaos.processes.end(name);
  chaos.processes.start(name);
}
