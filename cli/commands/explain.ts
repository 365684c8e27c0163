/** `ananta explain TYPE[.FIELD]`: shows the fields of a manifest, from its schema. */
import { nearest } from "../../lib/core/nearest.js";
import { Command } from "commander";
import { describeField, type Field } from "../../lib/documents/schema-fields.js";
import { jsonSchema, jsonSchemaOf } from "../../lib/documents/json-schema.js";
import { API_VERSION, KINDS } from "../../lib/objects/kinds.js";
import { SCHEMAS } from "../../lib/documents/schema.js";
import type { Context } from "../context.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { objectType, resourceType } from "../objects/resource-types.js";
import { indent } from "../terminal/table.js";

export function explainCommand(context: Context): Command {
  return new Command("explain")
    .description("fields of a manifest and their meaning")
    .argument("[field]", "TYPE or TYPE.FIELD, for example vip.rules; left out: all types")
    .option("--json-schema", "print the JSON Schema of the type, or of all, for editors")
    .action(context.runsWithOptions(explain));
}

// Asynchronous because all actions are.
// oxlint-disable-next-line typescript/require-await
async function explain(context: Context, path: string | undefined, options: { readonly jsonSchema?: boolean }) {
  const [word = "", ...keys] = (path ?? "").split(".");
  const kind = path === undefined ? null : objectType(resourceType(word), "written").kind;
  if (options.jsonSchema === true) {
    if (keys.length > 0)
      throw new UsageError(`a JSON Schema is that of a whole type: ananta explain ${word} --json-schema`);
    context.print(`${JSON.stringify(kind === null ? jsonSchema() : jsonSchemaOf(kind), null, 2)}\n`);
    return EXIT.ok;
  }
  if (kind === null) {
    const rows = KINDS.map((one) => [one, SCHEMAS[one].description ?? ""]);
    context.printTable(["KIND", "MEANING"], rows);
    return EXIT.ok;
  }
  const schema = SCHEMAS[kind];
  // "vip.rules" is short for "vip.spec.rules".
  const [first = ""] = keys;
  if (first !== "" && describeField(schema, first) === null && describeField(schema, `spec.${first}`) !== null)
    keys.unshift("spec");
  const field = describeField(schema, keys.join("."));
  if (field === null) throw new UsageError(unknownPath(schema, word, keys));
  context.print(fieldText(context, `${kind}${keys.map((key) => `.${key}`).join("")}`, field));
  return EXIT.ok;
}

function fieldText(context: Context, title: string, field: Field): string {
  const head = context.fields([
    [title.includes(".") ? "Field" : "Kind", title],
    ...(title.includes(".") ? [] : [["Version", API_VERSION] as const]),
    ["Type", field.type],
    ...(title.includes(".") ? [["Default", defaultText(field)] as const] : []),
    ["Meaning", field.description],
  ]);
  if (field.fields.length === 0) return head;
  const rows = field.fields.map((below) => [below.name, below.type, defaultText(below), below.description]);
  return `${head}Fields:\n${indent(context.table(["NAME", "TYPE", "DEFAULT", "MEANING"], rows))}`;
}

const defaultText = ({ isRequired, defaultValue }: Field): string =>
  isRequired ? "required" : (defaultValue ?? "none");

const fieldNames = (schema: (typeof SCHEMAS)[keyof typeof SCHEMAS], path: string): readonly string[] =>
  describeField(schema, path)?.fields.map(({ name }) => name) ?? [];

function unknownPath(schema: (typeof SCHEMAS)[keyof typeof SCHEMAS], word: string, keys: readonly string[]): string {
  for (let depth = 1; depth <= keys.length; depth++) {
    if (describeField(schema, keys.slice(0, depth).join(".")) !== null) continue;
    const parent = [word, ...keys.slice(0, depth - 1)].join(".");
    const known = [
      ...fieldNames(schema, keys.slice(0, depth - 1).join(".")),
      ...(depth === 1 ? fieldNames(schema, "spec") : []),
    ];
    const key = keys[depth - 1] ?? "";
    const meant = nearest(key, known);
    const hint =
      known.length === 0
        ? "it has no fields"
        : meant === null
          ? `its fields are ${known.join(", ")}`
          : `did you mean "${meant}"?`;
    return `${parent} has no field "${key}"; ${hint}`;
  }
  return `${word} has no such field`;
}
