/**
 * Schema of operators' documents, derived from the definitions in lib/objects. The CLI uses it for YAML, the Manager
 * for requests.
 *
 *   apiVersion: ananta/v1
 *   kind: Vip                # or another of `KINDS`
 *   metadata: {name, tenant, labels, generation}
 *   spec: ...
 *
 * (S1) Unknown fields are errors, so that a misspelt field is not silently ignored.
 * (S2) All problems of a document are reported together.
 * (S3) Rules that depend on other objects (does the pool exist?) are checked by manager/state.
 */
import { z } from "zod";
import { nearest } from "../core/nearest.js";
import {
  API_VERSION,
  type ApplyObject,
  DEFAULT_TENANT,
  definitionOf,
  isKind,
  KIND_WORDS,
  KINDS,
  type ObjectKind,
  type ObjectSpec,
} from "../objects/kinds.js";
import { type Problem, show } from "../objects/problems.js";
import { isMapping } from "../objects/unchecked.js";
import { schemaOf, storedValue } from "./field-schemas.js";
import { problemsOf, withoutNulls } from "./schema-problems.js";
import { error, integer, labels, mapping, name } from "./schema-values.js";

const metadata = z.strictObject(
  {
    name: name("name the object").describe("Name of the object, unique per kind and tenant: an RFC 1123 label."),
    tenant: name("name the tenant").default(DEFAULT_TENANT).describe("Tenant that owns the object."),
    labels: labels.default({}).describe("At most 64 labels, as in Kubernetes."),
    generation: integer("a generation", "use the one that get shows, or leave it out", 1, Number.MAX_SAFE_INTEGER)
      .optional()
      .describe("Number of changes of the object. On input: apply is refused when it differs from the stored one."),
  },
  mapping("a mapping with name"),
);

function document(kind: ObjectKind) {
  const { spec, description } = definitionOf(kind);
  return z
    .strictObject(
      {
        apiVersion: z
          .literal(
            API_VERSION,
            error((input) => `${show(input)} is not known; use ${API_VERSION}`, `use ${API_VERSION}`),
          )
          .describe(`Version of the document format: ${API_VERSION}.`),
        kind: z.literal(kind).describe("Kind of the object."),
        metadata: metadata.describe("Name, tenant and labels of the object."),
        spec: schemaOf(spec).describe("Configuration of the object."),
        status: z.unknown().optional().describe("Status of the object. Output only: ignored on input."),
      },
      mapping("a mapping"),
    )
    .describe(description);
}

type DocumentSchema = ReturnType<typeof document>;

const built: Partial<Record<ObjectKind, DocumentSchema>> = {};
const onDemand = (kind: ObjectKind): PropertyDescriptor => ({
  enumerable: true,
  get: () => (built[kind] ??= document(kind)),
});

/** Schema of each kind, built on first access. Building all takes 25 ms, and most commands need none. */
export const SCHEMAS = Object.defineProperties(
  {},
  Object.fromEntries(KINDS.map((kind) => [kind, onDemand(kind)])),
) as Readonly<Record<ObjectKind, DocumentSchema>>;

export type Validated = { readonly ok: ApplyObject } | { readonly problems: readonly Problem[] };

/** Validates a parsed document: plain objects, arrays and scalars. Returns all problems in document order (S2). */
export function validateDocument(value: unknown): Validated {
  if (!isMapping(value)) {
    return {
      problems: [
        {
          path: "",
          message:
            value === null || value === undefined
              ? "empty; write an object with apiVersion, kind, metadata and spec"
              : `${show(value)} is not an object; write apiVersion, kind, metadata and spec`,
        },
      ],
    };
  }
  const kind = value["kind"];
  if (!isKind(kind))
    return { problems: [...versionProblem(value["apiVersion"]), { path: "kind", message: wrongKind(kind) }] };
  const cleaned = withoutNulls(value);
  const schema = SCHEMAS[kind];
  const parsed = schema.safeParse(kind === "Tenant" ? ofItself(cleaned) : cleaned);
  if (parsed.success) return { ok: applyObject(parsed.data) };
  return { problems: problemsOf(parsed.error.issues, schema, value) };
}

/** Sets a Tenant's own name as its tenant if the metadata have none. `apply` reports any other tenant there. */
function ofItself(value: unknown): unknown {
  if (!isMapping(value) || !isMapping(value["metadata"])) return value;
  const metadata = value["metadata"];
  return metadata["tenant"] === undefined ? { ...value, metadata: { ...metadata, tenant: metadata["name"] } } : value;
}

function versionProblem(version: unknown): readonly Problem[] {
  if (version === API_VERSION) return [];
  const message =
    version === undefined || version === null
      ? `missing; use ${API_VERSION}`
      : `${show(version)} is not known; use ${API_VERSION}`;
  return [{ path: "apiVersion", message }];
}

function wrongKind(kind: unknown): string {
  if (kind === undefined || kind === null) return `missing; use ${KIND_WORDS}`;
  const meant = typeof kind === "string" ? nearest(kind, KINDS) : null;
  return `${show(kind)} is not a kind; ${meant === null ? `use ${KIND_WORDS}` : `did you mean ${meant}?`}`;
}

function applyObject({ kind, metadata, spec }: z.output<DocumentSchema>): ApplyObject {
  return {
    ref: { kind, tenant: metadata.tenant, name: metadata.name },
    labels: metadata.labels,
    object: { kind, spec: storedValue(definitionOf(kind).spec, spec) } as ObjectSpec, // the schema has checked it
    expectedGeneration: metadata.generation ?? null,
  };
}
