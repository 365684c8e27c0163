/** The faults of `--kernel`: each sends one signal to some processes, and lasts until the site has coped with it. */
import type { Random } from "../../../lib/core/random.js";
import { pick, shuffled } from "../faults/fault.js";
import { AGENTS, leader, MANAGERS, MUXES, type Process } from "./site.js";

const TARGETS = {
  "a MUX": (random: Random) => [pick(random, MUXES)],
  "an agent": (random: Random) => [pick(random, AGENTS)],
  "the leader": async () => [await leader()],
  "all Managers": () => MANAGERS,
  "all MUXes": () => MUXES,
  "all agents": () => AGENTS,
  "all processes": () => [...MANAGERS, ...MUXES, ...AGENTS],
} satisfies Record<string, (random: Random) => readonly Process[] | Promise<readonly Process[]>>;

export type Target = keyof typeof TARGETS;

export interface KernelFault {
  readonly name: string;
  readonly signal: "SIGSTOP" | "SIGKILL" | "SIGTERM";
  readonly target: Target;
  readonly choose: (random: Random) => readonly Process[] | Promise<readonly Process[]>;
}

const faults = (signal: KernelFault["signal"], targets: readonly Target[]): readonly KernelFault[] =>
  targets.map((target) => ({ name: `${signal} of ${target}`, signal, target, choose: TARGETS[target] }));

/** Even the shortest run has these. */
const MAIN_FAULTS = [
  ...faults("SIGSTOP", ["a MUX", "an agent", "all Managers"]),
  ...faults("SIGKILL", ["a MUX", "an agent", "the leader"]),
];

export const KERNEL_FAULTS: readonly KernelFault[] = [
  ...MAIN_FAULTS,
  ...faults("SIGSTOP", ["the leader", "all MUXes", "all agents", "all processes"]),
  ...faults("SIGKILL", ["all Managers", "all MUXes", "all agents", "all processes"]),
  ...faults("SIGTERM", ["a MUX", "an agent"]),
];

/** Deals each main fault among `chosen` once, and then the others and all again, for as long as `hasTime` says. */
export function* dealt(random: Random, chosen: readonly KernelFault[], hasTime: () => boolean): Generator<KernelFault> {
  const main = chosen.filter((fault) => MAIN_FAULTS.includes(fault));
  const others = chosen.filter((fault) => !main.includes(fault));
  yield* shuffled(random, main);
  for (let deck = others; hasTime(); deck = [...chosen])
    for (const fault of shuffled(random, deck)) if (hasTime()) yield fault;
}
