/**
 * Changes of the site's Vips by operators, in the order of the log, including those that a restore has undone. Reads
 * and watches are judged by it. No generation is used twice, or goes back.
 */
import { firstNumberOf } from "../../lib/core/cluster-epoch.js";
import type { AppliedBatch } from "../../manager/state/commands/results.js";
import type { StateMachine } from "../../manager/state/state-machine.js";
import { mustHold } from "./violation.js";

/** Generation of each Vip by name. */
export type Generations = ReadonlyMap<string, number>;

export interface Step {
  readonly index: number;
  /** "rollback": a backup has replaced the state. "epoch": the entry that begins the new epoch. */
  readonly type: "added" | "modified" | "deleted" | "rollback" | "epoch";
  /** Empty for "rollback" and "epoch". */
  readonly name: string;
  /** All Vips after the entry, and their labels `write`. */
  readonly generations: Generations;
  readonly writes: ReadonlyMap<string, number>;
}

const EMPTY: Step = { index: 0, type: "rollback", name: "", generations: new Map(), writes: new Map() };
const TYPES = { created: "added", configured: "modified", deleted: "deleted" } as const;

export class VipHistory {
  readonly steps: Step[] = [EMPTY];
  /** Highest generation that each name has had. */
  readonly #highest = new Map<string, number>();

  get newest(): Step {
    return this.steps.at(-1)!; // it begins with one
  }

  /** Returns the position of the last step up to this log index. */
  positionAt(index: number): number {
    return this.steps.findLastIndex((step) => step.index <= index);
  }

  /** Records the newest entry, which `state` has just applied. */
  applied({ index, results }: AppliedBatch, state: StateMachine): void {
    // Copies of a request in one entry share their result.
    const changes = [...new Set(results)].flatMap((result): readonly Pick<Step, "type" | "name">[] => {
      if (!result.ok || result.index !== index) return [];
      const { value } = result;
      if (value.kind === "epoch-begun") return [{ type: "epoch", name: "" }];
      if (value.kind !== "objects-applied" && value.kind !== "objects-deleted") return [];
      return value.objects.flatMap(({ ref, change }) =>
        ref.kind === "Vip" && change !== "unchanged" ? { type: TYPES[change], name: ref.name } : [],
      );
    });
    if (changes.length === 0) return;
    const vips = state.objects("Vip", null).filter(({ deleting }) => !deleting);
    const generations = new Map(vips.map(({ ref, generation }) => [ref.name, generation]));
    const writes = new Map(vips.map(({ ref, labels }) => [ref.name, Number(labels["write"] ?? 0)]));
    for (const change of changes) this.steps.push({ index, ...change, generations, writes });
    if (!state.has("risingNumbers")) return;
    for (const [name, generation] of generations)
      if (changes.some((change) => change.name === name || change.type === "epoch")) this.rose(name, generation);
  }

  rose(name: string, generation: number): void {
    const highest = this.#highest.get(name) ?? 0;
    mustHold(generation > highest, "a generation never goes back", () => `${name}: ${highest} -> ${generation}`);
    this.#highest.set(name, generation);
  }

  rolledBack(backupIndex: number, clusterEpoch: number): void {
    const kept = this.steps[this.positionAt(backupIndex)]!; // the first step has index 0
    this.steps.push({ ...kept, index: firstNumberOf(clusterEpoch), type: "rollback", name: "" });
  }
}
