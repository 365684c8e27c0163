/**
 * [pure] Keeps the fields that a client does not know. Objects are written whole, and a client of an older build drops
 * such a field when it reads an object. To apply that object again must not remove the field: it may be a restriction.
 *
 * A client knows the fields up to the feature level that it names in its request, and those of the level of any field
 * that it sends.
 */
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import type { ApplyObject, ObjectSpec } from "../../../lib/objects/kinds.js";
import { readSpec } from "../../state/spec-readers.js";
import type { StateMachine } from "../../state/state-machine.js";
import { displayName } from "../../state/apply/object-request.js";
import { levelProblems } from "../../../lib/documents/request-problems.js";
import { documentFromWire, type WireObject } from "../../../lib/documents/wire.js";

/** Maximum number of warnings about kept fields. */
const WARNINGS_MAX = 5;

/** Feature level whose fields the client knows. `named` is the one in its request; 0: none. */
export function levelOfClient(named: number, objects: readonly ApplyObject[]): number {
  let level = Math.max(FEATURE_LEVEL_FIRST, named);
  while (level < FEATURE_LEVEL_MAX && levelProblems(objects, level).length > 0) level++;
  return level;
}

/** Adds the stored fields above `level` that the messages leave out. `objects` were made from `messages`. */
export function withLaterFields(
  objects: readonly ApplyObject[],
  messages: readonly WireObject[],
  level: number,
  state: Pick<StateMachine, "object">,
): { readonly objects: readonly ApplyObject[]; readonly warnings: readonly string[] } {
  const warnings: string[] = [];
  const completed = objects.map((wanted, at): ApplyObject => {
    const { ref, object } = wanted;
    const stored = state.object(ref);
    if (stored === null) return wanted;
    const given = documentFromWire(messages[at] ?? {})["spec"] as object; // it was validated
    const withFields = (fields: object): ObjectSpec =>
      readSpec(ref.kind, { ...object.spec, ...fields }, FEATURE_LEVEL_MAX);
    const later = Object.entries(stored.spec).filter(
      ([name, value]: [string, unknown]) =>
        !(name in given || name in object.spec) &&
        levelProblems([{ ...wanted, object: withFields({ [name]: value }) }], level).length > 0,
    );
    if (later.length === 0) return wanted;
    const names = later.map(([name]) => name).join(" and ");
    warnings.push(
      `${displayName(ref)} keeps its ${names}, which this client may not know; a newer ananta, or feature_level in the request, removes what is left out`,
    );
    return { ...wanted, object: withFields(Object.fromEntries(later)) };
  });
  return { objects: completed, warnings: warnings.slice(0, WARNINGS_MAX) };
}
