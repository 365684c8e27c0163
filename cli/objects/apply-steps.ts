/**
 * Divides a large set of objects into steps, each of which one request can hold. Objects come after those that they
 * name, so that the site is valid after every step.
 */
import { type ApplyObject, OBJECT_KINDS, objectKey } from "../../lib/objects/kinds.js";

/** Maximum number of objects in one Apply request (operator.proto). */
export const OBJECTS_MAX = 1_000;
/** Maximum length of a step as JSON: half of what a request stores. */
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
 * Objects in the order of their kinds. Only security groups name others of their kind, also in circles: a unit has one
 * circle and comes after the groups that it names (Tarjan's strongly connected components).
 */
function unitsOf(objects: readonly ApplyObject[]): readonly (readonly number[])[] {
  const byKey = new Map(objects.map(({ ref }, at) => [objectKey(ref), at]));
  const namedBy = (at: number): number[] => {
    const { ref, object } = objects[at]!; // an index of the list
    const peers = object.kind === "SecurityGroup" ? object.spec.rules.map(({ peer }) => peer) : [];
    return peers.flatMap((peer) =>
      peer.startsWith("sg:") ? (byKey.get(objectKey({ ...ref, name: peer.slice(3) })) ?? []) : [],
    );
  };
  const units: number[][] = [];
  /** Objects that are seen and in no unit yet. */
  const open: number[] = [];
  /** Position in `open`; Infinity: it is in a unit. */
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
