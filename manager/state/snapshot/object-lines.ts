/** Lines of objects in a snapshot: the tag of the kind, then `ObjectFields`, which a kind may rearrange and extend. */
import { isEqual } from "../../../lib/core/equal.js";
import { OBJECT_KINDS, type ObjectKind } from "../../../lib/objects/kinds.js";
import { behaviourOf, inCanonicalOrder } from "../kinds/index.js";
import type { AnyStoredObject } from "../objects.js";
import { byText } from "../order.js";
import { readSpec } from "../spec-readers.js";
import type { ObjectFields } from "./snapshot-lines.js";

export type ObjectLine = readonly [tag: string, ...unknown[]];

const KIND_OF_TAG = new Map(OBJECT_KINDS.map((kind) => [behaviourOf(kind).snapshotTag, kind]));

export function* objectLines(
  kind: ObjectKind,
  objects: readonly AnyStoredObject[],
  level: number,
): Iterable<ObjectLine> {
  const { snapshotTag, line } = behaviourOf(kind);
  // The reader puts the fields into their fixed order.
  const canonical = (spec: object): object => readSpec(kind, spec, level).spec;
  for (const object of inCanonicalOrder(kind, objects)) {
    const { ref, labels, spec, active, generation, createdIndex, updatedIndex, activeIndex, deleting } = object;
    const fields: ObjectFields = [
      ref.tenant,
      ref.name,
      Object.entries(labels).sort(([a], [b]) => byText(a, b)),
      [canonical(spec), active === null ? 0 : isEqual(spec, active) ? 1 : canonical(active)],
      [generation, createdIndex, updatedIndex, activeIndex, deleting ? 1 : 0],
    ];
    yield [snapshotTag, ...(line?.write(fields, object) ?? fields)];
  }
}

/** Returns null if the line is not that of an object. */
export function readObject(line: ObjectLine): AnyStoredObject | null {
  const kind = KIND_OF_TAG.get(line[0]);
  if (kind === undefined) return null;
  const rest: readonly unknown[] = line.slice(1);
  const [fields, own] = behaviourOf(kind).line?.read(rest) ?? [rest as ObjectFields, {}];
  const [tenant, name, labels, [spec, active], [generation, createdIndex, updatedIndex, activeIndex, deleting]] =
    fields;
  return {
    ref: { kind, tenant, name },
    labels: Object.fromEntries(labels),
    spec,
    active: active === 0 ? null : active === 1 ? spec : active, // equal versions share one object
    generation,
    createdIndex,
    updatedIndex,
    activeIndex,
    deleting: deleting === 1,
    ...own,
  } as AnyStoredObject;
}
