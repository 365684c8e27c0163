/**
 * Schema of operators' documents: their fields, meaning, bounds and defaults, defined only here. The CLI uses it for
 * YAML, the Manager for requests.
 *
 *   apiVersion: ananta/v1
 *   kind: Vip                # or BackendPool, Tenant, SecurityGroup, GlobalEndpoint, MirrorSession
 *   metadata: {name, tenant, labels, generation}
 *   spec: ...
 *
 * (S1) Unknown fields are errors, so that a misspelt field is not silently ignored.
 * (S2) All problems of a document are reported together.
 * (S3) Rules that depend on other objects (does the pool exist?) are checked by `state/apply`.
 */
import { nearest } from "../../../lib/core/nearest.js";
import { z } from "zod";
import type { ApplyObject } from "../../state/commands/commands.js";
import type { ObjectKind, ObjectSpec } from "../../state/objects.js";
import { globalEndpointSpec, globalEndpointSpecOf } from "./schema-global.js";
import { mirrorSessionSpec, mirrorSessionSpecOf } from "./schema-mirror.js";
import { show, type Problem } from "./schema-messages.js";
import { poolSpec, poolSpecOf } from "./schema-pool.js";
import { problemsOf, withoutNulls } from "./schema-problems.js";
import { groupSpec, tenantSpec, tenantSpecOf } from "./schema-tenant.js";
import { error, integer, isMapping, labels, mapping, name } from "./schema-values.js";
import { vipSpec, vipSpecOf } from "./schema-vip.js";

export const API_VERSION = "ananta/v1";
export const DEFAULT_TENANT = "default";

// ---- the document ----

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

function document<Kind extends ObjectKind, Spec extends z.ZodType>(kind: Kind, spec: Spec) {
  return z.strictObject(
    {
      apiVersion: z
        .literal(
          API_VERSION,
          error((input) => `${show(input)} is not known; use ${API_VERSION}`, `use ${API_VERSION}`),
        )
        .describe(`Version of the document format: ${API_VERSION}.`),
      kind: z.literal(kind).describe("Kind of the object."),
      metadata: metadata.describe("Name, tenant and labels of the object."),
      spec: spec.describe("Configuration of the object."),
      status: z.unknown().optional().describe("Status of the object. Output only: ignored on input."),
    },
    mapping("a mapping"),
  );
}

export const VIP_SCHEMA = document("Vip", vipSpec).describe(
  "A virtual address: its services, and the pools that use it for outbound flows.",
);
export const BACKEND_POOL_SCHEMA = document("BackendPool", poolSpec).describe(
  "The machines (DIPs) that share the load of a rule.",
);
export const TENANT_SCHEMA = document("Tenant", tenantSpec).describe(
  "Owner of objects, with its share of the site, address spaces and limits. A tenant without an object has the defaults.",
);
export const SECURITY_GROUP_SCHEMA = document("SecurityGroup", groupSpec).describe(
  "A stateful firewall on the hosts, for the flows through VIPs and for the DIPs of pools that name it.",
);
export const GLOBAL_ENDPOINT_SCHEMA = document("GlobalEndpoint", globalEndpointSpec).describe(
  "One DNS name for a service in several regions, answered with the best endpoint that is up. Needs feature level 4 of the cluster.",
);

export const MIRROR_SESSION_SCHEMA = document("MirrorSession", mirrorSessionSpec).describe(
  "Copies of all packets of a machine, sent to another machine of its tenant. Needs feature level 5 of the cluster.",
);

export const SCHEMAS = {
  Vip: VIP_SCHEMA,
  BackendPool: BACKEND_POOL_SCHEMA,
  Tenant: TENANT_SCHEMA,
  SecurityGroup: SECURITY_GROUP_SCHEMA,
  GlobalEndpoint: GLOBAL_ENDPOINT_SCHEMA,
  MirrorSession: MIRROR_SESSION_SCHEMA,
} as const satisfies Readonly<Record<ObjectKind, z.ZodType>>;

/** Document with all defaults filled in. */
export type ObjectDocument = z.output<(typeof SCHEMAS)[ObjectKind]>;

export const KINDS: readonly ObjectKind[] = [
  "Vip",
  "BackendPool",
  "Tenant",
  "SecurityGroup",
  "GlobalEndpoint",
  "MirrorSession",
];

export const isKind = (word: unknown): word is ObjectKind => KINDS.some((kind) => kind === word);
/** Text for messages. */
export const KIND_WORDS = "Vip, BackendPool, Tenant, SecurityGroup, GlobalEndpoint or MirrorSession";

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

// ---- conversion between documents and the state machine's objects ----

function applyObject(parsed: ObjectDocument): ApplyObject {
  const { name: objectName, tenant, labels: labelled, generation } = parsed.metadata;
  return {
    ref: { kind: parsed.kind, tenant, name: objectName },
    labels: labelled,
    object: specOf(parsed),
    expectedGeneration: generation ?? null,
  };
}

function specOf(parsed: ObjectDocument): ObjectSpec {
  switch (parsed.kind) {
    case "Vip":
      return { kind: parsed.kind, spec: vipSpecOf(parsed.spec) };
    case "BackendPool":
      return { kind: parsed.kind, spec: poolSpecOf(parsed.spec) };
    case "Tenant":
      return { kind: parsed.kind, spec: tenantSpecOf(parsed.spec) };
    case "SecurityGroup":
      return { kind: parsed.kind, spec: parsed.spec };
    case "GlobalEndpoint":
      return { kind: parsed.kind, spec: globalEndpointSpecOf(parsed.spec) };
    case "MirrorSession":
      return { kind: parsed.kind, spec: mirrorSessionSpecOf(parsed.spec) };
  }
}
