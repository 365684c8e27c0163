/**
 * Reads specs from JSON in the log and in snapshots, with fields by name. The result has exactly the fields of the
 * definition (lib/objects) in a fixed order, so that equal specs have equal bytes.
 *
 * Every reader gets the feature level of its input, and refuses fields of a higher level with FAILED_PRECONDITION.
 */
import { needsLevel } from "../../lib/core/feature-level.js";
import type { ChoiceForm, Field, Fields } from "../../lib/objects/fields.js";
import { definitionOf, OBJECT_KINDS, type ObjectKind, type ObjectSpec } from "../../lib/objects/kinds.js";
import { levelOf } from "../../lib/objects/levels.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import { address, count, integer, malformed, readArray, text } from "./commands/command-fields.js";

type Reader = (value: unknown, name: string, level: number) => unknown;

function readerOf(field: Field): Reader {
  const read = formReader(field);
  return (value, name, level) => {
    if (value === null && field.absent === null) return null;
    // An unused field of a later level is left out, and needs no level.
    if (field.level !== undefined && (value === undefined || (value === "" && field.type === "text"))) return undefined;
    const needed = levelOf(field, value);
    if (level < needed) needsLevel(name, needed, level);
    return field.absentSince !== undefined && value === field.absent ? value : read(value, name, level);
  };
}

function formReader(field: Field): Reader {
  switch (field.type) {
    case "integer":
    case "numberChoice":
      return count.read; // only checks that the number can be stored: `apply` reports invalid values
    case "port":
      return integer(0, 65_535).read;
    case "choice": {
      const words = storedWords(field);
      return (value, name) => oneOf(words, value, name);
    }
    case "flag":
      return (value, name) => (typeof value === "boolean" ? value : malformed(`${name} is not a flag`));
    case "address":
      return address.read;
    case "text":
    case "name":
    case "prefix":
    case "ports":
    case "dnsName":
    case "host":
      return text.read;
    case "list": {
      const read = readerOf(field.item);
      return (value, name, level) => readArray(value, name).map((item) => read(item, name, level));
    }
    case "record":
      return recordReader(field.fields, field.storedFirst ?? []);
  }
}

/** Allowed stored values of a choice. A field that a later feature level added is absent instead of its default. */
const storedWords = (field: Field & ChoiceForm): readonly string[] =>
  field.words.filter((word) => field.level === undefined || word !== field.default);

const oneOf = <Word extends string>(words: readonly Word[], value: unknown, name: string): Word =>
  words.find((word) => word === value) ?? malformed(`${name} is not one of ${words.join(", ")}`);

function recordReader(fields: Fields, first: readonly string[]): Reader {
  const keys = [...new Set([...first, ...Object.keys(fields)])];
  const readers = keys.map((key) => [key, readerOf(fields[key]!)] as const); // `first` names fields
  return (value, name, level) => {
    if (!isMapping(value)) malformed(`${name} is not an object`);
    for (const key of Object.keys(value)) if (!Object.hasOwn(fields, key)) malformed(`${name}.${key} is not known`);
    const record: Record<string, unknown> = {};
    for (const [key, read] of readers) {
      const field = read(value[key], `${name}.${key}`, level);
      if (field !== undefined) record[key] = field;
    }
    return record;
  };
}

const READERS = new Map(OBJECT_KINDS.map((kind) => [kind, readerOf(definitionOf(kind).spec)]));

export function readKind(value: unknown, name: string, level: number): ObjectKind {
  const kind = oneOf(OBJECT_KINDS, value, name);
  const needed = definitionOf(kind).level;
  return level < needed ? needsLevel(`kind ${kind}`, needed, level) : kind;
}

export function readSpec(kind: ObjectKind, value: unknown, level: number): ObjectSpec {
  const read = READERS.get(readKind(kind, "kind", level))!; // every kind has a reader
  return { kind, spec: read(value, "spec", level) } as ObjectSpec;
}
