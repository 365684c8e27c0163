/**
 * JSON Schema (draft 2020-12) of operators' documents, for editors. It is generated from the schema that validates
 * them, with the same fields, bounds, defaults and descriptions. Rules that JSON Schema cannot express (unique ports,
 * canonical addresses) are checked only by `apply` and `plan`.
 */
import { z } from "zod";
import { API_VERSION, KINDS, type ObjectKind } from "../objects/kinds.js";
import { SCHEMAS } from "./schema.js";

type JsonSchema = Readonly<Record<string, unknown>>;

/** Schema of one kind. */
export function jsonSchemaOf(kind: ObjectKind): JsonSchema {
  return z.toJSONSchema(SCHEMAS[kind], { io: "input" });
}

/**
 * Schema of any document: an object of some kind, or a List of them. It uses `if kind` instead of alternatives, so that
 * an editor reports what is wrong with a Vip and not that it is no Tenant either.
 */
export function jsonSchema(): JsonSchema {
  const kinds = Object.fromEntries(
    KINDS.map((kind) => {
      const { $schema: _dialect, ...rest } = jsonSchemaOf(kind);
      return [kind, rest];
    }),
  );
  const list = {
    type: "object",
    description: "Several objects in one document, as get writes them.",
    properties: {
      apiVersion: { type: "string", const: API_VERSION },
      kind: { type: "string", const: "List" },
      metadata: { type: "object" },
      items: { type: "array", items: { $ref: "#" } },
    },
    required: ["apiVersion", "kind", "items"],
    additionalProperties: false,
  };
  const names = [...KINDS, "List"];
  return {
    $schema: "https://json-schema.org/draft/2020-12/schema",
    title: `Ananta objects (${API_VERSION})`,
    type: "object",
    properties: { kind: { enum: names } },
    required: ["kind"],
    allOf: names.map((kind) => ({
      if: { properties: { kind: { const: kind } }, required: ["kind"] },
      then: { $ref: `#/$defs/${kind}` },
    })),
    $defs: { ...kinds, List: list },
  };
}
