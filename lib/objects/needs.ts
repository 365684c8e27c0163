/** Finds fields that have no effect with the other fields of their object. Each record lists what its fields need. */
import { isEqual } from "../core/equal.js";
import type { Field, Need } from "./fields.js";
import { definitionOf, type ObjectSpec } from "./kinds.js";
import { formatPath, type PathKey } from "./problems.js";
import { isMapping } from "./unchecked.js";

/** A value within a spec. Its path is built only for a warning, because a pool has thousands of values. */
interface Place {
  readonly field: Field;
  readonly value: unknown;
  readonly key: PathKey;
  readonly parent: Place | null;
}

/**
 * Returns sentences such as "spec.probe.path has no effect; it needs protocol http or https". The same field of several
 * items of a list has one sentence. `level` is the feature level of the cluster. O(size of the spec).
 */
export function unmetNeeds({ kind, spec }: ObjectSpec, level: number): readonly string[] {
  const unmet = new Map<string, { readonly first: Place; readonly need: Need; count: number }>();
  const visit = (record: Place): void => {
    if (record.field.type !== "record") return;
    for (const need of record.field.needs ?? [])
      follow(record, need.field.split("."), (place) => {
        if (!isStated(place) || need.isMet(record.value, { value: place.value, level })) return;
        const name = String(pathOf(place).filter((key) => typeof key === "string"));
        const known = unmet.getOrInsert(name, { first: place, need, count: 0 });
        if (known.need === need) known.count++;
      });
    for (const [name, inner] of Object.entries(record.field.fields))
      if (hasNeeds(inner)) follow(record, [name], (place) => eachRecord(place, visit));
  };
  visit({ field: definitionOf(kind).spec, value: spec, key: "spec", parent: null });
  return [...unmet.values()].map(({ first, need, count }) => {
    const more = count > 1 ? ` (and ${count - 1} more)` : "";
    return `${formatPath(pathOf(first))}${more} has no effect; it needs ${need.what}`;
  });
}

const pathOf = ({ key, parent }: Place): readonly PathKey[] => (parent === null ? [key] : [...pathOf(parent), key]);

const isStated = ({ field, value }: Place): boolean =>
  value !== undefined && !isEqual(value, field.default ?? field.absent);

function hasNeeds(field: Field): boolean {
  if (field.type === "list") return hasNeeds(field.item);
  return field.type === "record" && (field.needs !== undefined || Object.values(field.fields).some(hasNeeds));
}

/** Calls `action` for each value at the field path `names`. For a list along the path, it visits every item. */
function follow(start: Place, names: readonly string[], action: (place: Place) => void): void {
  const [key, ...rest] = names;
  if (key === undefined) action(start);
  else
    eachRecord(start, (parent) => {
      const field = parent.field.type === "record" ? parent.field.fields[key] : undefined;
      if (field && isMapping(parent.value)) follow({ field, value: parent.value[key], key, parent }, rest, action);
    });
}

/** Calls `action` for a record unless it is absent, or for each record of a list. */
function eachRecord(place: Place, action: (record: Place) => void): void {
  const { field, value } = place;
  if (field.type === "list" && Array.isArray(value))
    value.forEach((item: unknown, key) => action({ field: field.item, value: item, key, parent: place }));
  else if (isMapping(value)) action(place);
}
