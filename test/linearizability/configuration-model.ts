/**
 * [pure] Model of configuration objects: each (kind, tenant, name) is a register with a generation that counts its
 * changes from 1. Writing an equal value changes nothing. A write with another expected generation than the current one
 * is refused. Histories with deletions must be of feature level 8 or below, where the count then begins again.
 *
 * A restore brings back the value of the last backup, under a generation that no client can have seen. Requests from
 * before it have no effect afterwards.
 */
import { NUMBERS_PER_LATE_EPOCH } from "../../lib/core/cluster-epoch.js";
import type { Interval, Model } from "./checker.js";
import type { History, ObjectName, Operation } from "./history.js";

/** Generation 0: the object does not exist. */
interface Version {
  readonly value: string;
  readonly generation: number;
}

export interface ObjectState extends Version {
  /** The object as the last backup has it. */
  readonly saved: Version;
  /** Time in ms at which the last restore began. */
  readonly restoredMs: number;
}

const ABSENT: Version = { value: "", generation: 0 };

export const objectModel: Model<ObjectState, Operation> = {
  initial: { ...ABSENT, saved: ABSENT, restoredMs: 0 },
  keyOf: ({ value, generation, saved }) => `${generation} ${saved.generation} ${JSON.stringify([value, saved.value])}`,
  apply(state, { action, outcome, callMs }, pending) {
    const { value, generation, saved } = state;
    if (callMs < state.restoredMs) return null;
    switch (action.kind) {
      case "backup":
        return { ...state, saved: { value, generation } };
      case "restore": {
        const raised = action.firstGeneration + (saved.generation % NUMBERS_PER_LATE_EPOCH);
        if (saved.generation > 0 && raised <= generation) return null;
        return { ...saved, generation: saved.generation === 0 ? 0 : raised, saved, restoredMs: callMs };
      }
      case "object-apply": {
        const agrees = action.generation === 0 || action.generation === generation;
        if (outcome.kind === "refused") return agrees ? null : state;
        if (!agrees) return null;
        const unchanged = generation > 0 && value === action.value;
        const after = unchanged ? state : { ...state, value: action.value, generation: generation + 1 };
        if (pending) return after;
        const change = unchanged ? "unchanged" : generation === 0 ? "created" : "configured";
        const told = outcome.kind === "changed" && outcome.change === change && outcome.generation === after.generation;
        return told ? after : null;
      }
      case "object-delete": {
        const agrees = generation > 0 && (action.generation === 0 || action.generation === generation);
        if (outcome.kind === "refused") {
          if (outcome.code === "NOT_FOUND") return generation === 0 ? state : null;
          return generation > 0 && !agrees ? state : null;
        }
        if (!agrees) return null;
        return pending || (outcome.kind === "changed" && outcome.change === "deleted") ? { ...state, ...ABSENT } : null;
      }
      case "object-get": {
        if (outcome.kind !== "read") return null;
        const found = outcome.found ?? ABSENT;
        return found.value === value && found.generation === generation ? state : null;
      }
      case "snat-allocate":
      case "snat-release":
      case "snat-list":
        return null;
    }
  },
};

/** Refusals that depend on the state of the object. All others only mean that the request had no effect. */
const TELLING: ReadonlySet<string> = new Set(["GENERATION_CONFLICT", "NOT_FOUND"]);

export function objectPartitions({ operations }: History): ReadonlyMap<ObjectName, readonly Interval<Operation>[]> {
  const partitions = new Map<ObjectName, Interval<Operation>[]>();
  for (const operation of operations) {
    const { action, outcome, callMs, returnMs } = operation;
    if (!("object" in action)) continue;
    if (outcome.kind === "refused" && !TELLING.has(outcome.code)) continue;
    if (action.kind === "object-get" && outcome.kind === "unknown") continue; // a read without an answer
    const steps = partitions.get(action.object) ?? [];
    if (steps.length === 0) partitions.set(action.object, steps);
    steps.push({ callMs, returnMs: outcome.kind === "unknown" ? null : returnMs, step: operation });
  }
  const ofAll = operations.filter(({ action }) => action.kind === "backup" || action.kind === "restore");
  for (const steps of partitions.values()) {
    for (const step of ofAll) steps.push({ callMs: step.callMs, returnMs: step.returnMs, step });
    steps.sort((a, b) => a.callMs - b.callMs); // the checker's keys are short only in order of time
  }
  return partitions;
}
