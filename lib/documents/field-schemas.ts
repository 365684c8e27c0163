/** Derives from the definition of a field its schema in documents, and its stored value. */
import { z } from "zod";
import { parseIpAddress, unusableAddress } from "../core/address.js";
import { isEqual } from "../core/equal.js";
import type { Field, IntegerForm, ListForm, TextForm } from "../objects/fields.js";
import { alternatives, show } from "../objects/problems.js";
import { isMapping } from "../objects/unchecked.js";
import { canonicalName } from "./dns-name.js";
import {
  always,
  atMost,
  choice,
  error,
  flag,
  integer,
  ipAddress,
  list,
  mapping,
  name,
  ports,
  prefix,
} from "./schema-values.js";

export function schemaOf(field: Field): z.ZodType {
  const { check, description } = field;
  let schema = formSchema(field);
  if (check !== undefined) {
    schema = schema.superRefine((value, context) => {
      check(value, (path, message) => context.addIssue({ code: "custom", path: [...path], message }));
    }, always());
  }
  if (field.default !== undefined)
    schema = field.type === "record" ? schema.prefault(field.default) : schema.default(field.default);
  else if ("absent" in field || "sameAs" in field || "level" in field) schema = schema.optional();
  return description === undefined ? schema : schema.describe(description);
}

/** Converts a value that the schema has returned to the one in the log. */
export function storedValue(field: Field, value: unknown): unknown {
  if (field.type === "list" && Array.isArray(value)) return value.map((item) => storedValue(field.item, item));
  if (field.type !== "record" || !isMapping(value)) return value;
  const stored = { ...value }; // defaults are appended, in the order that `ananta plan` shows
  for (const [key, inner] of Object.entries(field.fields)) {
    const given = value[key] ?? (inner.sameAs === undefined ? inner.absent : stored[inner.sameAs]);
    const isUnused = inner.level !== undefined && isEqual(given, inner.default ?? "");
    if (given === undefined || isUnused) Reflect.deleteProperty(stored, key);
    else stored[key] = storedValue(inner, given);
  }
  return stored;
}

function formSchema(field: Field): z.ZodType {
  switch (field.type) {
    case "integer":
    case "port":
      return integerSchema(field);
    case "numberChoice": {
      const literals = field.values.map((value) => z.literal(value));
      return z.union(literals, isNot(field.noun, `use ${alternatives(field.values)}`));
    }
    case "choice":
      if (field.message === undefined) return choice(field.words, field.noun);
      return z.enum(field.words, error(field.message, `use ${alternatives(field.words)}`));
    case "flag":
      return flag(field.advice);
    case "text":
      return textSchema(field);
    case "name":
      return name(field.advice);
    case "address":
      return ipAddress(field.example);
    case "prefix":
      return prefix(field.example);
    case "ports":
      return ports();
    case "dnsName":
      return canonicalText(fullName, isNot("a DNS name", "write it in full, as in shop.example.com"));
    case "host":
      return hostSchema(field.mayBeLocal);
    case "list":
      return listSchema(field.item, field);
    case "record": {
      const fields = Object.entries(field.fields).map(([key, inner]) => [key, schemaOf(inner)] as const);
      return z.strictObject(Object.fromEntries(fields), mapping(field.noun));
    }
  }
}

const isNot = (noun: string, advice: string) => error((input) => `${show(input)} is not ${noun}; ${advice}`, advice);

function integerSchema({ noun, advice, min, max, multipleOf }: IntegerForm): z.ZodType {
  if (multipleOf === undefined) return integer(noun, advice, min, max);
  const option = isNot(noun, advice);
  return z.int(option).min(min, option).max(max, option).multipleOf(multipleOf, option);
}

function textSchema({ noun, advice, lengthMax, pattern, accepts, takesNumbers }: TextForm): z.ZodType {
  const fitsInLowerCase = (input: unknown): boolean =>
    typeof input === "string" && pattern?.test(input) === false && pattern.test(input.toLowerCase());
  const option = error(
    (input) => `${show(input)} is not ${noun}; ${fitsInLowerCase(input) ? "write it in lower case" : advice}`,
    advice,
  );
  let schema = z.string(option);
  if (lengthMax !== undefined) schema = schema.max(lengthMax, option);
  if (pattern !== undefined) schema = schema.regex(pattern, option);
  if (accepts !== undefined) schema = schema.refine(accepts, option);
  return takesNumbers ? z.union([z.string(), z.number()]).transform(String).pipe(schema) : schema;
}

function listSchema(item: Field, { noun, shortNoun, max, ifTooMany, ifEmpty }: ListForm): z.ZodType {
  let schema = z.array(schemaOf(item), list(noun));
  if (ifEmpty !== undefined) schema = schema.min(1, ifEmpty);
  return max === undefined ? schema : schema.max(max, ifTooMany ?? atMost(max, shortNoun ?? noun));
}

/** Text that is replaced by its canonical form. `canonical` returns null for invalid text. */
function canonicalText(canonical: (text: string) => string | null, option: ReturnType<typeof error>): z.ZodType {
  return z
    .string(option)
    .refine((text) => canonical(text) !== null, option)
    .transform((text) => canonical(text) ?? text);
}

function fullName(text: string): string | null {
  const canonical = canonicalName(text);
  return canonical?.includes(".") === true ? canonical : null;
}

function hostSchema(mayBeLocal: boolean): z.ZodType {
  const advice = "use an IP address or a full host name";
  const say = (input: unknown): string => {
    const why = typeof input === "string" ? unusableAddress(input) : null;
    return why === null
      ? `${show(input)} is not an address or host name; ${advice}`
      : `${show(input)} is ${why}; ${advice}`;
  };
  const canonical = (text: string): string | null =>
    mayBeLocal || unusableAddress(text) === null ? (parseIpAddress(text) ?? fullName(text)) : null;
  return canonicalText(canonical, error(say, advice));
}
