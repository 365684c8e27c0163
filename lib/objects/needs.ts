/** Finds fields that have no effect with the other fields of their object. Each record lists what its fields need. */
import { isEqual } from "../core/equal.js";
import type { Field, Need } from "./fields.js";
import { definitionOf, type ObjectSpec } from "./kinds.js";
import { formatPath, type PathKey } from "./problems.js";
import { isMapping } from "./unchecked.js";

/** A value within a spec. */
interface Place {
  readonly field: Field;
  readonly value: unknown;
  readonly path: readonly PathKey[];
}

/**
 * Returns sentences such as "spec.probe.path has no effect; it needs protocol http or https". The same field of several
 * items of a list has one sentence. `level` is the feature level of the cluster. O(size of the spec).
 */
export function unmetNeeds({ kind, spec }: ObjectSpec, level: number): readonly string[] {
  const unmet = new Map<string, { readonly first: Place; readonly need: Need; count: number }>();
  const visit = (record: Place): void => {
    if (record.field.type !== "record") return;
    for (const need of record.field.needs ?? []) {
      for (const place of placesAt(record, need.field.split("."))) {
        if (!isStated(place) || need.isMet(record.value, { value: place.value, level })) continue;
        const key = place.path.filter((part) => typeof part === "string").join();
        const known = unmet.get(key) ?? { first: place, need, count: 0 };
        if (known.need === need) known.count++;
        unmet.set(key, known);
      }
    }
    for (const [name, { type }] of Object.entries(record.field.fields))
      if (type === "record" || type === "list") for (const inner of inside(record, name).flatMap(items)) visit(inner);
  };
  visit({ field: definitionOf(kind).spec, value: spec, path: ["spec"] });
  return [...unmet.values()].map(({ first, need, count }) => {
    const more = count > 1 ? ` (and ${count - 1} more)` : "";
    return `${formatPath(first.path)}${more} has no effect; it needs ${need.what}`;
  });
}

const isStated = ({ field, value }: Place): boolean =>
  value !== undefined && !isEqual(value, field.default ?? field.absent);

/** Follows the names through records, and through all items of lists. */
const placesAt = (record: Place, names: readonly string[]): readonly Place[] =>
  names.reduce((places, name) => places.flatMap(items).flatMap((place) => inside(place, name)), [record]);

function inside({ field, value, path }: Place, name: string): Place[] {
  const inner = field.type === "record" ? field.fields[name] : undefined;
  return inner !== undefined && isMapping(value) ? [{ field: inner, value: value[name], path: [...path, name] }] : [];
}

function items(place: Place): Place[] {
  const { field, value, path } = place;
  if (field.type !== "list" || !Array.isArray(value)) return [place];
  return value.map((item: unknown, at) => ({ field: field.item, value: item, path: [...path, at] }));
}
