/**
 * Splits a large set of objects into steps that each fit in one request. Objects come after those that they reference,
 * so that the configuration is valid after every step.
 */
import { type ApplyObject, OBJECT_KINDS, objectKey } from "../../lib/objects/kinds.js";

/** Maximum number of objects in one Apply request (operator.proto). */
export const OBJECTS_MAX = 1_000;
/** Maximum length of a step as JSON: half of the size limit of one request. */
const STEP_CHARACTERS_MAX = 1_000_000;

/** Returns the indexes of the objects of each step. */
export function stepsOf(objects: readonly ApplyObject[]): readonly (readonly number[])[] {
  const steps: number[][] = [];
  let step: number[] = [];
  let characters = 0;
  for (const unit of unitsOf(objects)) {
    const more = JSON.stringify(unit.map((at) => objects[at])).length;
    if (steps.length === 0 || step.length + unit.length > OBJECTS_MAX || characters + more > STEP_CHARACTERS_MAX) {
      steps.push((step = []));
      characters = 0;
    }
    for (const at of unit) step.push(at);
    characters += more;
  }
  return steps;
}

/**
 * Returns indivisible units of object indexes, ordered by kind. Only security groups reference their own kind, possibly
 * in cycles: a unit is one strongly connected component (Tarjan), and follows the groups that it references.
 */
function unitsOf(objects: readonly ApplyObject[]): readonly (readonly number[])[] {
  const byKey = new Map(objects.map(({ ref }, at) => [objectKey(ref), at]));
  const namedBy = (at: number): number[] => {
    const { ref, object } = objects[at]!; // `at` is in range
    const peers = object.kind === "SecurityGroup" ? object.spec.rules.map(({ peer }) => peer) : [];
    return peers.flatMap((peer) =>
      peer.startsWith("sg:") ? (byKey.get(objectKey({ ...ref, name: peer.slice(3) })) ?? []) : [],
    );
  };
  const units: number[][] = [];
  /** Tarjan's stack: objects that are visited but not yet assigned to a unit. */
  const open: number[] = [];
  /** Position in `open` by object index; Infinity: the object is assigned to a unit. */
  const positions = new Map<number, number>();
  const enter = (at: number) => {
    const position = open.push(at) - 1;
    positions.set(at, position);
    return { position, lowest: position, named: namedBy(at) };
  };
  const inOrder = OBJECT_KINDS.flatMap((kind) => objects.flatMap(({ ref }, at) => (ref.kind === kind ? [at] : [])));
  for (const first of inOrder) {
    const path = positions.has(first) ? [] : [enter(first)];
    for (let top = path.at(-1); top !== undefined; top = path.at(-1)) {
      const next = top.named.pop();
      if (next !== undefined) {
        const known = positions.get(next);
        if (known === undefined) path.push(enter(next));
        else top.lowest = Math.min(top.lowest, known);
        continue;
      }
      path.pop();
      const parent = path.at(-1);
      if (parent !== undefined) parent.lowest = Math.min(parent.lowest, top.lowest);
      if (top.lowest < top.position) continue;
      const unit = open.splice(top.position);
      for (const at of unit) positions.set(at, Infinity);
      units.push(unit);
    }
  }
  return units;
}
