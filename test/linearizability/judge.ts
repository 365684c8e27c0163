/** [pure] Checks a whole history: every range and every object separately. */
import { checkLinearizable, type Interval, type Model, type CheckResult } from "./checker.js";
import { objectModel, objectPartitions, type ObjectState } from "./configuration-model.js";
import type { History, Operation } from "./history.js";
import { rangeModel, rangePartitions, type RangeState, type RangeStep } from "./snat-model.js";

export interface Judgement {
  /** False also when a part could not be decided. */
  readonly linearizable: boolean;
  readonly operations: number;
  /** Number of operations with an unknown outcome. */
  readonly unknown: number;
  /** Number of ranges and objects. */
  readonly partitions: number;
  readonly steps: number;
  /** Parts that are not linearizable or not decided. */
  readonly failures: readonly Failure[];
}

export interface Failure {
  /** Name of the range or object. */
  readonly partition: string;
  readonly kind: "violation" | "undecided";
  readonly operations: readonly Operation[];
  /** Longest order that explains the answers, as indexes of `operations`, with the state after each. */
  readonly longest: readonly { readonly index: number; readonly state: string }[];
}

export function judge(history: History): Judgement {
  const tally: Tally = { partitions: 0, steps: 0, failures: [] };
  const ofRange = rangeModel(history.quarantineMs);
  for (const [name, steps] of rangePartitions(history))
    judgePart(tally, {
      name,
      model: ofRange,
      steps,
      operationOf: (step: RangeStep) => step.operation,
      textOf: rangeText,
    });
  for (const [name, steps] of objectPartitions(history))
    judgePart(tally, { name, model: objectModel, steps, operationOf: (step: Operation) => step, textOf: objectText });
  return {
    linearizable: tally.failures.length === 0,
    operations: history.operations.length,
    unknown: history.operations.filter(({ outcome }) => outcome.kind === "unknown").length,
    partitions: tally.partitions,
    steps: tally.steps,
    failures: tally.failures,
  };
}

interface Part<State, Step> {
  readonly name: string;
  readonly model: Model<State, Step>;
  readonly steps: readonly Interval<Step>[];
  readonly operationOf: (step: Step) => Operation;
  readonly textOf: (state: State) => string;
}

interface Tally {
  partitions: number;
  steps: number;
  readonly failures: Failure[];
}

function judgePart<State, Step>(tally: Tally, part: Part<State, Step>): void {
  const { model, steps, operationOf, textOf } = part;
  const result = checkLinearizable(model, steps);
  tally.partitions++;
  tally.steps += result.steps;
  if (result.kind === "linearizable") return;
  tally.failures.push({
    partition: part.name,
    kind: result.kind,
    operations: steps.map(({ step }) => operationOf(step)),
    longest: longestOf(result).map(statesAlong(model, steps, textOf)),
  });
}

const longestOf = (result: CheckResult): readonly number[] => (result.kind === "violation" ? result.longest : []);

/** Follows an order that the model allows, and returns the state after each step. */
function statesAlong<State, Step>(
  model: Model<State, Step>,
  steps: readonly Interval<Step>[],
  textOf: (state: State) => string,
): (index: number) => { readonly index: number; readonly state: string } {
  let state = model.initial;
  return (index) => {
    const { step, returnMs } = steps[index]!; // the index comes from the checker
    state = model.apply(state, step, returnMs === null) ?? state;
    return { index, state: textOf(state) };
  };
}

const rangeText = ({ owner, last }: RangeState): string =>
  owner !== null ? `owned by ${owner}` : last === null ? "free" : `resting, last ${last}`;

const objectText = ({ value, generation }: ObjectState): string =>
  generation === 0 ? "absent" : `generation ${generation}: ${value}`;
