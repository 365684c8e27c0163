/** All mistakes, in groups that `--only` can name. */
import { KERNEL_MUTANTS } from "./kernel-mutants.js";
import type { Mutant } from "./mutant.js";
import { MUX_KERNEL_MUTANTS } from "./mux-kernel-mutants.js";
import { PIPELINE_MUTANTS } from "./pipeline-mutants.js";
import { RAFT_MUTANTS } from "./raft-mutants.js";
import { SYSTEM_MUTANTS } from "./system-mutants.js";

const EBPF_MUTANTS = [...KERNEL_MUTANTS, ...MUX_KERNEL_MUTANTS];

export const MUTANTS: readonly Mutant[] = [...RAFT_MUTANTS, ...SYSTEM_MUTANTS, ...PIPELINE_MUTANTS, ...EBPF_MUTANTS];

export const GROUPS: ReadonlyMap<string, readonly Mutant[]> = new Map([
  ["raft", RAFT_MUTANTS],
  ["system", SYSTEM_MUTANTS],
  ["pipelines", PIPELINE_MUTANTS],
  ["ebpf", EBPF_MUTANTS],
  ["packet-path", [...PIPELINE_MUTANTS, ...EBPF_MUTANTS]],
]);

/** Returns the mistakes of the group with this name, or else those whose name contains it. */
export const selected = (only: string): readonly Mutant[] =>
  GROUPS.get(only) ?? MUTANTS.filter(({ name }) => name.includes(only));
