/**
 * Describes the settings of a process for the manual. Names, ranges and defaults come from the schema, and meanings
 * from the comments in its source, so that no process has to load them.
 *
 * A row without a comment has that of the constant that it names. A last sentence "Default: ..." replaces the schema's
 * default, for a value that the process works out.
 */
import ts from "typescript";
import { z } from "zod";
import { derivedDefaultOf } from "../../lib/settings/settings.js";
import { read } from "./repository.js";

export interface Row {
  readonly name: string;
  readonly meaning: string;
  readonly values: string;
  readonly fallback: string;
  /** Rows of the objects in this setting, and the text between its name and theirs. */
  readonly fields: readonly Row[];
  readonly separator: string;
}

const SHARED_SOURCES = ["lib/tls/settings.ts", "lib/settings/setting-parts.ts"];

/** `name` is the constant that holds `schema`. `sources` are the files that define it, besides the shared ones. */
export function rowsOf(schema: z.ZodObject, name: string, sources: readonly string[]): readonly Row[] {
  const constants = new Map([...SHARED_SOURCES, ...sources].flatMap(constantsIn));

  /** Returns the constant that `name` or `module.name` refers to. */
  function constantOf(node: ts.Node): ts.VariableDeclaration | undefined {
    const isOfModule = ts.isPropertyAccessExpression(node) && node.expression.getText() === "shared";
    return constants.get(isOfModule ? node.name.text : node.getText());
  }

  /** Returns the outermost calls of `z.object` and `z.strictObject` in an expression, in their order. */
  function objectCallsIn(node: ts.Node): readonly ts.CallExpression[] {
    const constant = constantOf(node);
    if (constant !== undefined) return objectCallsIn(constant.initializer!);
    if (ts.isPropertyAccessExpression(node)) return objectCallsIn(node.expression);
    if (ts.isArrayLiteralExpression(node)) return node.elements.flatMap(objectCallsIn);
    if (!ts.isCallExpression(node)) return [];
    if (/^z\s*\.(object|strictObject)$/.test(node.expression.getText())) return [node];
    return [node.expression, ...node.arguments].flatMap(objectCallsIn);
  }

  /** Returns the comment and the expression of each field of an object literal. */
  function fieldsIn(node: ts.Node): readonly { name: string; comment: string; value: ts.Node }[] {
    return ((constantOf(node)?.initializer ?? node) as ts.ObjectLiteralExpression).properties.flatMap((property) => {
      if (ts.isSpreadAssignment(property)) return fieldsIn(property.expression);
      const value = ts.isPropertyAssignment(property) ? property.initializer : property.name;
      const comment = commentOf(property) || commentOf(constantOf(value)?.parent.parent);
      return [{ name: property.name.getText(), comment, value }];
    });
  }

  function rowsIn(setting: z.core.$ZodType, source: ts.Node): readonly Row[] {
    const objects = objectsIn(setting);
    return objectCallsIn(source).flatMap((call, at) =>
      (objects[at] === undefined ? [] : fieldsIn(call.arguments[0]!)).map(({ name: key, comment, value }) => {
        const field = objects[at]!.shape[key]!;
        const [meaning = "", stated] = (comment || commentOf(call)).replace(/\.$/, "").split(". Default: ");
        const { def } = unwrapped(field)._zod;
        return {
          name: def.type === "literal" ? `${key}: ${String(def.values[0])}` : key,
          meaning,
          values: valuesOf(field),
          fallback: def.type === "literal" ? "" : (stated ?? defaultOf(field)),
          fields: rowsIn(field, value),
          separator: def.type === "array" ? "[]." : def.type === "record" ? ".NAME." : ".",
        };
      }),
    );
  }

  return rowsIn(schema, constants.get(name)!.initializer!);
}

function constantsIn(file: string): readonly (readonly [string, ts.VariableDeclaration])[] {
  return ts
    .createSourceFile(file, read(file), ts.ScriptTarget.Latest, true)
    .statements.filter(ts.isVariableStatement)
    .flatMap(({ declarationList }) => declarationList.declarations.map((one) => [one.name.getText(), one] as const));
}

/** Returns the doc comment before a node as one line; empty: it has none. */
function commentOf(node: ts.Node | undefined): string {
  const [, text = ""] =
    /\/\*\*([^]*?)\*\//.exec(node?.getFullText().slice(0, node.getLeadingTriviaWidth()) ?? "") ?? [];
  return text.replace(/\s*\n\s*\*?\s*/g, " ").trim();
}

function unwrapped(setting: z.core.$ZodType): z.core.$ZodTypes {
  const { def } = (setting as z.core.$ZodTypes)._zod;
  return "innerType" in def ? unwrapped(def.innerType) : (setting as z.core.$ZodTypes);
}

/** Returns the outermost objects in a schema, in their order. */
function objectsIn(setting: z.core.$ZodType): readonly z.core.$ZodObjectDef[] {
  const { def } = unwrapped(setting)._zod;
  if (def.type === "union") return def.options.flatMap(objectsIn);
  if (def.type === "array") return objectsIn(def.element);
  if (def.type === "record") return objectsIn(def.valueType);
  return def.type === "object" ? [def] : [];
}

const numberText = (value: number): string => value.toLocaleString("en-US");

function valuesOf(setting: z.core.$ZodType): string {
  const json = z.toJSONSchema(unwrapped(setting), { io: "input", unrepresentable: "any" });
  const { minimum, maximum, minItems = 0, maxItems, maxLength } = json;
  if (json.enum !== undefined) return json.enum.map((value) => `\`${String(value)}\``).join(", ");
  if (minimum !== undefined && maximum !== undefined) return `${numberText(minimum)} to ${numberText(maximum)}`;
  if (maxLength !== undefined) return `at most ${maxLength} characters`;
  if (maxItems !== undefined) return `list of ${minItems === 0 ? "at most" : `${minItems} to`} ${numberText(maxItems)}`;
  return json.type === "array" ? "list" : "";
}

function defaultOf(setting: z.core.$ZodType): string {
  const { def } = (setting as z.core.$ZodTypes)._zod;
  if (def.type !== "default") return derivedDefaultOf(setting) ?? (def.type === "optional" ? "none" : "required");
  const value = def.defaultValue;
  if (typeof value === "number") return numberText(value);
  if (typeof value === "string") return `\`${value}\``;
  if (typeof value === "boolean") return String(value);
  return value === null ? "none (null)" : "none"; // the default of a list or mapping is empty
}
