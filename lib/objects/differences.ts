/**
 * Compares and merges versions of an object, field by field.
 *
 * List items are matched by their identity (a member by its name, a rule by its name, a plain value by itself).
 * Removing one from the middle is therefore one change and does not shift the items behind it.
 */
import { isEqual } from "../core/equal.js";
import { namerOf } from "./member-names.js";
import { isMapping } from "./unchecked.js";

/** The part of an object that is constant within one generation. */
export interface Version {
  readonly labels: Readonly<Record<string, string>>;
  readonly spec: object;
}

export interface FieldChange {
  /** Path such as "spec.members[10.1.0.4].weight". */
  readonly path: string;
  /** Undefined: the field is absent before or after the change. */
  readonly before: unknown;
  readonly after: unknown;
}

/** Fields of a record, or items of a list, by name. A Map, because a label such as "constructor" breaks an object. */
type Parts = ReadonlyMap<string, unknown>;

export const fieldChanges = (before: Version, after: Version): readonly FieldChange[] => [
  ...differences("metadata.labels", before.labels, after.labels),
  ...differences("spec", before.spec, after.spec),
];

function differences(path: string, before: unknown, after: unknown): readonly FieldChange[] {
  if (isEqual(before, after)) return [];
  if (isMapping(before) && isMapping(after)) {
    const [old, now] = [fieldsOf(before), fieldsOf(after)];
    return namesIn(old, now).flatMap((name) => differences(below(path, name), old.get(name), now.get(name)));
  }
  if (!Array.isArray(before) || !Array.isArray(after))
    return [{ path, before: before ?? undefined, after: after ?? undefined }];
  const [old, now] = [before, after].map(itemsAmong(before, after)) as [Parts, Parts];
  const found = namesIn(old, now).flatMap((name) => differences(`${path}[${name}]`, old.get(name), now.get(name)));
  if (found.length > 0) return found;
  return [{ path, before: [...old.keys()], after: [...now.keys()] }]; // the same items in another order
}

export interface Merged {
  /** Version with the changes of both sides. In a conflict, `mine` wins. */
  readonly version: Version;
  /** Changes of `theirs` to fields that `mine` has changed differently. */
  readonly clashes: readonly FieldChange[];
}

/** Three-way merge of two versions that were both made from `base`. */
export function mergeVersions(base: Version, mine: Version, theirs: Version): Merged {
  const clashes: FieldChange[] = [];
  const merge = (path: string, ...sides: readonly [unknown, unknown, unknown]): unknown => {
    const [old, own, other] = sides;
    if (isEqual(old, own)) return other;
    if (isEqual(old, other) || isEqual(own, other)) return own;
    if (isMapping(old) && isMapping(own) && isMapping(other))
      return Object.fromEntries(mergeParts((name) => below(path, name), fieldsOf(old), fieldsOf(own), fieldsOf(other)));
    if (isNamedList(old) && isNamedList(own) && isNamedList(other)) {
      const itemsOf = itemsAmong(old, own, other);
      return mergeParts((name) => `${path}[${name}]`, itemsOf(old), itemsOf(own), itemsOf(other)).map(([, it]) => it);
    }
    for (const change of differences(path, old, other)) clashes.push(change);
    return own;
  };
  const mergeParts = (pathOf: (name: string) => string, old: Parts, own: Parts, other: Parts) =>
    namesIn(own, other)
      .map((name) => [name, merge(pathOf(name), old.get(name), own.get(name), other.get(name))] as const)
      .filter(([, value]) => value !== undefined);
  const labels = merge("metadata.labels", base.labels, mine.labels, theirs.labels) as Version["labels"];
  return { version: { labels, spec: merge("spec", base.spec, mine.spec, theirs.spec) as object }, clashes };
}

/** Identity of a list item; null: it has only its position. */
export function itemName(item: unknown): string | null {
  if (typeof item === "string") return item;
  if (!isMapping(item)) return null;
  const { dip, name, direction, priority } = item;
  if (typeof dip === "string") return dip;
  if (typeof name === "string") return name;
  return typeof direction === "string" && typeof priority === "number" ? `${direction} ${priority}` : null;
}

const isNamedList = (value: unknown): value is readonly unknown[] =>
  Array.isArray(value) && value.every((item) => itemName(item) !== null);

const fieldsOf = (record: object): Parts => new Map(Object.entries(record));
const isMember = (item: unknown): item is { readonly dip: string } =>
  isMapping(item) && typeof item["dip"] === "string";

/** Returns a function that maps a list's items by name. Names are consistent across all `versions` of the list. */
function itemsAmong(...versions: readonly (readonly unknown[])[]): (list: readonly unknown[]) => Parts {
  const nameOf = namerOf(...versions.map((list) => list.filter(isMember)));
  return (list) => new Map(list.map((item, at) => [isMember(item) ? nameOf(item) : (itemName(item) ?? `${at}`), item]));
}

const namesIn = (one: Parts, other: Parts): readonly string[] => [...new Set([...one.keys(), ...other.keys()])];

/** Label names may contain dots, so they are written in brackets. */
const below = (path: string, name: string): string =>
  /^[A-Za-z][A-Za-z0-9]*$/.test(name) ? `${path}.${name}` : `${path}[${JSON.stringify(name)}]`;
