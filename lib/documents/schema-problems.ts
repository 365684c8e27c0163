/** Converts zod's issues about a parsed document to problems, each with its field path. */
import type { z } from "zod";
import { nearest } from "../core/nearest.js";
import { fieldNames } from "./schema-fields.js";
import { formatPath, type Problem, unknownField } from "../objects/problems.js";
import { isMapping } from "../objects/unchecked.js";

/**
 * Removes null fields: "labels:" without a value is null in YAML and means that the field is left out. List items stay,
 * and so do nulls inside a field with one of the names in `whole`.
 */
export function withoutNulls(value: unknown, whole: readonly string[] = []): unknown {
  if (Array.isArray(value)) return value.map((item) => withoutNulls(item, whole));
  if (!isMapping(value)) return value;
  return Object.fromEntries(
    Object.entries(value)
      .filter(([, item]) => item !== null)
      .map(([key, item]) => [key, whole.includes(key) ? item : withoutNulls(item, whole)]),
  );
}

/** Maximum number of unknown fields that are reported for one document. The suggestion for each takes time. */
const UNKNOWN_FIELDS_MAX = 1_000;

/** Returns at most one problem for each field path, in document order. */
export function problemsOf(
  issues: readonly z.core.$ZodIssue[],
  schema: z.ZodType,
  value: Record<string, unknown>,
): readonly Problem[] {
  const found = new Map<string, { readonly keys: readonly PropertyKey[]; readonly problem: Problem }>();
  const add = (keys: readonly PropertyKey[], message: string, isName = false): void => {
    const path = formatPath(keys);
    if (found.has(path)) return; // one problem per path is enough
    found.set(path, { keys, problem: { path, message, ...(isName ? { isName } : {}) } });
  };
  const misspelt = new Set<string>(); // misspelt fields are not reported as missing too
  let unknownCount = 0;
  for (const issue of issues) {
    if (issue.code !== "unrecognized_keys") {
      add(issue.path, issue.message);
      continue;
    }
    if (unknownCount === UNKNOWN_FIELDS_MAX) continue;
    const known = fieldNames(schema, issue.path);
    for (const key of issue.keys.slice(0, UNKNOWN_FIELDS_MAX - unknownCount)) {
      unknownCount++;
      add([...issue.path, key], unknownField(key, known), true);
      const meant = nearest(key, known);
      if (meant !== null) misspelt.add(formatPath([...issue.path, meant]));
    }
  }
  return [...found]
    .filter(([path, { problem }]) => !(misspelt.has(path) && problem.message.startsWith("missing")))
    .map(([, { keys, problem }]) => ({ problem, place: placeOf(value, keys) }))
    .sort((a, b) => comparePlaces(a.place, b.place))
    .map(({ problem }) => problem);
}

/** Index of each key in its parent. Missing keys come after existing ones. */
function placeOf(value: unknown, keys: readonly PropertyKey[]): readonly number[] {
  let current = value;
  return keys.map((key) => {
    if (typeof key === "number") {
      current = Array.isArray(current) ? current[key] : undefined;
      return key;
    }
    const position = isMapping(current) ? positionsIn(current).get(String(key)) : undefined;
    current = isMapping(current) ? current[String(key)] : undefined;
    return position ?? Number.MAX_SAFE_INTEGER;
  });
}

/** Cache of key positions per mapping. Without it, a mapping with a problem at each key would take quadratic time. */
const knownPositions = new WeakMap<object, ReadonlyMap<string, number>>();

function positionsIn(mapping: object): ReadonlyMap<string, number> {
  return knownPositions.getOrInsertComputed(mapping, () => new Map(Object.keys(mapping).map((key, at) => [key, at])));
}

function comparePlaces(a: readonly number[], b: readonly number[]): number {
  for (let at = 0; at < Math.min(a.length, b.length); at++) {
    if (a[at] !== b[at]) return (a[at] ?? 0) - (b[at] ?? 0);
  }
  return a.length - b.length;
}
