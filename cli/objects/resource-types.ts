/** Types that `get`, `describe` and `delete` accept, with the names and abbreviations that users type. */
import { nearest } from "../../lib/core/nearest.js";
import { definitionOf, KINDS, type ObjectKind } from "../../lib/objects/kinds.js";
import { alternatives } from "../../lib/objects/problems.js";
import { UsageError } from "../terminal/exit-codes.js";

export interface ResourceType {
  /** Name as in `-o name`: "vip/web". */
  readonly name: string;
  readonly kind: ObjectKind | "Mux" | "Host" | "Replica";
  readonly aliases: readonly string[];
  /** True for stored objects, which can be written, deleted and watched. The other types describe processes. */
  readonly isObject: boolean;
}

const pluralOf = (kind: ObjectKind): string => `${kind.toLowerCase()}s`;

export const RESOURCE_TYPES: readonly ResourceType[] = [
  ...KINDS.map((kind) => {
    const aliases = [pluralOf(kind), ...definitionOf(kind).aliases.toSorted()];
    return { name: kind.toLowerCase(), kind, aliases, isObject: true };
  }),
  { name: "mux", kind: "Mux", aliases: ["muxes"], isObject: false },
  { name: "host", kind: "Host", aliases: ["hosts"], isObject: false },
  { name: "replica", kind: "Replica", aliases: ["replicas"], isObject: false },
];

/** Text such as "vips, backendpools (pools), ..., replicas". */
export const TYPE_WORDS = [
  ...KINDS.map((kind) => {
    const [short] = definitionOf(kind).aliases;
    return short === undefined ? pluralOf(kind) : `${pluralOf(kind)} (${short})`;
  }),
  "muxes, hosts, replicas",
].join(", ");

/** Text such as "vips, backendpools, ... and mirrorsessions". */
export const OBJECT_TYPE_WORDS = alternatives(KINDS.map(pluralOf), "and");

export type ObjectType = ResourceType & { readonly kind: ObjectKind };

/** Looks up a type by name or alias. `mayBeName`: the word may be an object's name, so the error adds a hint. */
export function resourceType(word: string, mayBeName = false): ResourceType {
  const lower = word.toLowerCase();
  const found = RESOURCE_TYPES.find(({ name, aliases }) => name === lower || aliases.includes(lower));
  if (found !== undefined) return found;
  const meant = nearest(
    word,
    RESOURCE_TYPES.flatMap(({ name, aliases }) => [name, ...aliases]),
  );
  if (meant === null && mayBeName)
    throw new UsageError(
      `"${word}" is not a type; use one of ${TYPE_WORDS}; for a Vip of this name, write "vip ${word}"`,
    );
  throw new UsageError(
    `"${word}" is not a type; ${meant === null ? `use one of ${TYPE_WORDS}` : `did you mean "${meant}"?`}`,
  );
}

export function objectType(type: ResourceType, verb: string): ObjectType {
  if (type.isObject) return type as ObjectType;
  throw new UsageError(`a ${type.name} cannot be ${verb}; only ${OBJECT_TYPE_WORDS} can`);
}

export interface Target {
  readonly type: ResourceType;
  /** Name of the object; null: all objects of the type. */
  readonly name: string | null;
}

/** Parses "vips", "vips,pools", "vip web api" and "vip/web pool/web". Repeated targets are returned once. */
export function parseTargets(words: readonly string[]): readonly Target[] {
  const targets = new Map(targetsIn(words).map((target) => [`${target.type.name}/${target.name ?? ""}`, target]));
  return [...targets.values()];
}

/** Parses the words of a command that takes one object. `verb` is the participle of `command`. */
export function oneObject(words: readonly string[], command: string, verb: string) {
  const [{ type, name }, ...others] = parseTargets(words) as [Target, ...Target[]];
  const { kind } = objectType(type, verb);
  if (name === null || others.length > 0) throw new UsageError(`name one object: ananta ${command} ${type.name} NAME`);
  return { kind, name };
}

function targetsIn(words: readonly string[]): readonly Target[] {
  const [first, ...rest] = words;
  if (first === undefined) throw new UsageError(`name a type: one of ${TYPE_WORDS}`);
  if (!words.some((word) => word.includes("/"))) {
    const [type, ...types] = first.split(",").map((word) => resourceType(word, word === words.join(" ")));
    if (type === undefined || types.length > 0) {
      if (rest.length > 0) throw new UsageError(`names belong to one type; write for example vip/${rest[0] ?? ""}`);
      return [...(type === undefined ? [] : [type]), ...types].map((each) => ({ type: each, name: null }));
    }
    return rest.length === 0 ? [{ type, name: null }] : rest.map((name) => ({ type, name }));
  }
  return words.map((word) => {
    const [type = "", name = "", ...more] = word.split("/");
    if (type === "" || name === "" || more.length > 0)
      throw new UsageError(`"${word}" is not TYPE/NAME; write for example vip/web`);
    return { type: resourceType(type), name };
  });
}
