/**
 * JSON form of messages, made from their fields in proto/. It is the JSON mapping of proto3, except:
 *
 *   objects           are documents, as in files and `ananta get -o json`
 *   64-bit integers   are numbers: messages hold none beyond 2^53 - 1 (scripts/gen-proto.mjs)
 *   enums             are words as in documents: "tcp"
 *   default values    are written, so that a reader finds every scalar and list
 */
import { assert } from "../../../lib/core/assert.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { documentFromWire, wireFromDocuments, type WireObject } from "../../../lib/documents/wire.js";
import { alternatives, formatPath, formatProblem, show, unknownField } from "../../../lib/objects/problems.js";
import type { PathKey } from "../../../lib/objects/problems.js";
import { isMapping } from "../../../lib/objects/unchecked.js";
import { ENUMS, type FieldShape, MESSAGES, type MessageShape } from "../../../proto/gen/shapes.js";

export type Json = Record<string, unknown>;
export type JsonSchema = Readonly<Json>;

/** Name of the message whose JSON form is a document. */
export const OBJECT = "Object";

/** JSON form of a scalar type or an enum. */
interface Scalar {
  readonly schema: JsonSchema;
  /** Description of the valid values, for error messages. */
  readonly expected: string;
  /** Returns undefined for a wrong value. */
  read(json: unknown): unknown;
  /** `value` is null or undefined if the message leaves it out. */
  write(value: unknown): unknown;
}

const plain = (type: "string" | "boolean" | "number", expected: string, absent: unknown): Scalar => ({
  schema: { type },
  expected,
  read: (json) => (typeof json === type ? json : undefined),
  write: (value) => value ?? absent,
});

/** JSON form of an integer type. It also accepts digits in a string, as tools for proto3 write them. */
const integer = (minimum: number, maximum: number): Scalar => ({
  schema: { type: "integer", format: maximum < 2 ** 31 ? "int32" : "int64", minimum, maximum },
  expected: `a whole number from ${minimum} to ${maximum}`,
  read: (json) => {
    const value = typeof json === "string" && /^-?\d{1,20}$/.test(json) ? Number(json) : json;
    const fits = typeof value === "number" && Number.isInteger(value) && value >= minimum && value <= maximum;
    return fits ? value : undefined;
  },
  write: (value) => value ?? 0,
});

const BYTES: Scalar = {
  schema: { type: "string", contentEncoding: "base64" },
  expected: "base64",
  read: (json) => (typeof json === "string" && /^[\w+/-]*={0,2}$/.test(json) ? Buffer.from(json, "base64") : undefined),
  write: (value) => Buffer.from((value as Uint8Array | undefined) ?? []).toString("base64"),
};

/** An enum value without a known name, as from a newer MUX, is written as a number. */
const enumeration = (numbers: Readonly<Record<string, number>>): Scalar => ({
  schema: { type: "string", enum: Object.keys(numbers) },
  expected: alternatives(Object.keys(numbers)),
  read: (json) => (typeof json === "string" && Object.hasOwn(numbers, json) ? numbers[json] : undefined),
  write: (value) => Object.keys(numbers).find((word) => numbers[word] === (value ?? 0)) ?? value,
});

const each = (types: string, scalar: Scalar) => types.split(" ").map((type) => [type, scalar] as const);

/** Scalar types and enums by name. Any other type is a message. */
export const SCALARS: ReadonlyMap<string, Scalar> = new Map([
  ...each("string", plain("string", "a text", "")),
  ...each("bool", plain("boolean", "true or false", false)),
  ...each("double float", plain("number", "a number", 0)),
  ...each("uint32 fixed32", integer(0, 2 ** 32 - 1)),
  ...each("int32 sint32 sfixed32", integer(-(2 ** 31), 2 ** 31 - 1)),
  ...each("uint64 fixed64", integer(0, Number.MAX_SAFE_INTEGER)),
  ...each("int64 sint64 sfixed64", integer(Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)),
  ...each("bytes", BYTES),
  ...Object.entries(ENUMS).map(([name, numbers]) => [name, enumeration(numbers)] as const),
]);

export function shapeOf(type: string): MessageShape {
  const shape = MESSAGES[type];
  assert(shape !== undefined, `${type} is a message`);
  return shape;
}

/** Converts a message of this type. Optional fields that it leaves out are absent. */
export function messageToJson(type: string, message: unknown): Json {
  if (type === OBJECT) return documentFromWire(message as WireObject);
  const json: Json = {};
  for (const field of shapeOf(type).fields) {
    const value = (message as Json)[field.name] ?? null;
    const scalar = SCALARS.get(field.type);
    const write = (one: unknown): unknown => (scalar ? scalar.write(one) : messageToJson(field.type, one));
    if (field.label === "list") json[field.name] = ((value ?? []) as unknown[]).map(write);
    else if (field.label === "map") json[field.name] = mapValues((value ?? {}) as Json, write);
    else if (field.label === "single" || value !== null) json[field.name] = write(value);
  }
  return json;
}

/** Converts JSON into a message to send. Null means "left out". Throws INVALID_ARGUMENT for the first mistake. */
export function messageFromJson(type: string, json: unknown, path: readonly PathKey[] = []): Json {
  if (!isMapping(json)) throw mistake(path, `${show(json)} is not a mapping`);
  const { fields } = shapeOf(type);
  const message: Json = {};
  for (const [name, value] of Object.entries(json)) {
    const field = fieldNamed(fields, name, path);
    if (value !== null) message[name] = fieldFromJson(field, value, [...path, name]);
  }
  return message;
}

/** Looks up a field. Throws INVALID_ARGUMENT for an unknown name, so that a misspelt `dryRun` changes nothing. */
export function fieldNamed(fields: readonly FieldShape[], name: string, path: readonly PathKey[]): FieldShape {
  const field = fields.find((one) => one.name === name);
  if (field !== undefined) return field;
  const known = fields.map((one) => one.name);
  throw mistake(path, known.length > 0 ? unknownField(name, known) : `${show(name)} is not a field; there are none`);
}

export function fieldFromJson({ type, label }: FieldShape, json: unknown, path: readonly PathKey[]): unknown {
  if (label === "map") {
    if (!isMapping(json)) throw mistake(path, `${show(json)} is not a mapping`);
    return mapValues(json, (value, key) => valueFromJson(type, value, [...path, key]));
  }
  if (label !== "list") return valueFromJson(type, json, path);
  if (!Array.isArray(json)) throw mistake(path, `${show(json)} is not a list`);
  if (type === OBJECT) return wireFromDocuments(json); // reports the problems of all objects at once
  return json.map((item, at) => valueFromJson(type, item, [...path, at]));
}

function valueFromJson(type: string, json: unknown, path: readonly PathKey[]): unknown {
  if (type === OBJECT) return wireFromDocuments([json])[0];
  const scalar = SCALARS.get(type);
  if (scalar === undefined) return messageFromJson(type, json, path);
  const value = scalar.read(json);
  if (value === undefined) throw mistake(path, `${show(json)} is not ${scalar.expected}`);
  return value;
}

const mapValues = (map: Json, convert: (value: unknown, key: string) => unknown): Json =>
  Object.fromEntries(Object.entries(map).map(([key, value]) => [key, convert(value, key)]));

export const mistake = (path: readonly PathKey[], message: string): AnantaError =>
  new AnantaError("INVALID_ARGUMENT", formatProblem({ path: formatPath(path), message }));
