// Describes the messages, enums and methods of package ananta.v1 as plain data, with their comments. The HTTP API
// converts JSON by it, and makes its OpenAPI document from it. scripts/gen-proto.mjs writes it to proto/gen/shapes.js.
import { createRequire } from "node:module";
import { join } from "node:path";

const require = createRequire(import.meta.url);
const PACKAGE = "ananta.v1";

export const shapeTypes = `
export interface FieldShape {
  /** Name in lower camel case. */
  readonly name: string;
  /** A scalar type of protobuf, or the name of a message or enum. For a map, the type of its values. */
  readonly type: string;
  /** "optional": a message, a member of a oneof, or an optional scalar. Other fields have a default value. */
  readonly label: "single" | "optional" | "list" | "map";
  readonly description: string;
}
export interface MessageShape {
  readonly description: string;
  readonly fields: readonly FieldShape[];
}
export interface MethodShape {
  readonly request: string;
  readonly response: string;
  readonly description: string;
}
export declare const MESSAGES: Readonly<Record<string, MessageShape>>;
/** Numbers by word. A word is in lower camel case, without the enum's name: "tcp" for PROTOCOL_TCP. */
export declare const ENUMS: Readonly<Record<string, Readonly<Record<string, number>>>>;
/** Methods by path, "/package.Service/Method". */
export declare const METHODS: Readonly<Record<string, MethodShape>>;
`;

/** `files` are paths within `folder`. */
export function shapeCode(folder, files) {
  const { Enum, Root, Service, Type } = require("protobufjs");
  const root = new Root();
  root.resolvePath = (_importer, file) => join(folder, file);
  root.loadSync(files, { alternateCommentMode: true }).resolveAll();
  const within = (namespace) => (namespace.nestedArray ?? []).flatMap((inner) => [inner, ...within(inner)]);
  const declared = within(root.lookup(PACKAGE));
  const all = (kind) => declared.filter((one) => one instanceof kind);

  const fieldShape = (field) => ({
    name: field.name,
    type: field.resolvedType ? nameOf(field.resolvedType) : field.type,
    label: labelOf(field, field.resolvedType instanceof Type),
    description: textOf(field),
  });
  const messageShape = (type) => ({ description: textOf(type), fields: type.fieldsArray.map(fieldShape) });
  const tables = {
    MESSAGES: all(Type).map((type) => [nameOf(type), messageShape(type)]),
    ENUMS: all(Enum).map((type) => [nameOf(type), wordsOf(type)]),
    METHODS: all(Service).flatMap((service) =>
      service.methodsArray.map((method) => [`/${PACKAGE}.${service.name}/${method.name}`, methodShape(method)]),
    ),
  };
  return Object.entries(tables)
    .map(([name, entries]) => `export const ${name} = ${JSON.stringify(Object.fromEntries(entries))};\n`)
    .join("");
}

const nameOf = ({ fullName }) => fullName.replace(`.${PACKAGE}.`, "");
const camelCase = (word) => word.replaceAll(/_(.)/g, (_, letter) => letter.toUpperCase());

/** A comment on one line, with fields named as in JSON. Names of metrics stay. */
const textOf = ({ comment }) =>
  (comment ?? "")
    .replaceAll(/\s+/g, " ")
    .replaceAll(/\b(?!ananta_)[a-z]+(?:_[a-z]+)+\b/g, camelCase)
    .trim();

function labelOf(field, isMessage) {
  if (field.map) return "map";
  if (field.repeated) return "list";
  return isMessage || field.partOf ? "optional" : "single";
}

const methodShape = (method) => ({
  request: nameOf(method.resolvedRequestType),
  response: nameOf(method.resolvedResponseType),
  description: textOf(method),
});

function wordsOf({ name, values }) {
  const prefix = new RegExp(`^${name.replaceAll(/(?<=[a-z0-9])(?=[A-Z])/g, "_")}_`, "i");
  const wordOf = (constant) => camelCase(constant.replace(prefix, "").toLowerCase());
  return Object.fromEntries(Object.entries(values).map(([constant, number]) => [wordOf(constant), number]));
}
