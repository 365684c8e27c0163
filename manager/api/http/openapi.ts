/** [pure] OpenAPI 3.1 document of the routes. schema/openapi.json is a copy. */
import { assert } from "../../../lib/core/assert.js";
import { jsonSchemaOf } from "../../../lib/documents/json-schema.js";
import { API_VERSION, isKind, KINDS, type ObjectKind } from "../../../lib/objects/kinds.js";
import type { FieldShape } from "../../../proto/gen/shapes.js";
import { type Json, type JsonSchema, OBJECT, SCALARS, shapeOf } from "./json-messages.js";
import { WAIT_SECONDS_MAX } from "./requests.js";
import { ANSWER_HEADERS, type Content, JSON_TYPE, type Route } from "./route.js";

const SCHEMAS = "#/components/schemas/";
const TEXT = { type: "string" };
const OWN_ORIGIN = { description: "Makes it safe to repeat the request. Left out: the Manager adds one." };
const PREFER = {
  name: "Prefer",
  in: "header",
  description: `wait=SECONDS sets the deadline, at most ${WAIT_SECONDS_MAX}. Default 10. Streams have none.`,
  schema: TEXT,
};
const CONDITIONS = {
  "If-Match": 'Writes only if the object has this ETag, such as "3", or with * if it exists. Otherwise 412.',
  "If-None-Match": "With *, writes only if the object does not exist. Otherwise 412.",
};

export function openApi(routes: readonly Route[]): Json {
  const paths: Record<string, Json> = {};
  for (const route of routes) (paths[route.path] ??= {})[route.verb.toLowerCase()] = operationOf(route);
  const headers = Object.entries(ANSWER_HEADERS).map(([name, description]) => [name, { description, schema: TEXT }]);
  const failure = { description: "The request has failed.", content: contentOf({ [JSON_TYPE]: "Error" }) };
  return {
    openapi: "3.1.0",
    info: {
      title: "Ananta",
      version: "v1",
      description:
        "HTTP API of the Managers, on their API port. Any of them answers. docs/reference/api.md is its manual.",
      license: { name: "Apache-2.0", identifier: "Apache-2.0" },
    },
    security: [{ certificate: [] }, {}],
    paths,
    components: {
      securitySchemes: {
        certificate: { type: "mutualTLS", description: "A certificate of the site, unless it allows plain text." },
      },
      parameters: { Prefer: PREFER },
      headers: Object.fromEntries(headers) as Json,
      responses: { Error: failure },
      schemas: schemasNamedIn([paths, failure]),
    },
  };
}

function operationOf(route: Route): Json {
  const { id, tag, description, path, query, body, answers, headers = [] } = route;
  const variables = [...path.matchAll(/\{(\w+)\}/g)].map(([, name]) => ({ name, in: "path", required: true }));
  const conditions = Object.entries(route.takesConditions ? CONDITIONS : {});
  const parameters = [
    ...variables.map((variable) => ({ ...variable, schema: TEXT })),
    ...query.map((field) => ({ name: field.name, in: "query", ...described(field), schema: schemaOfField(field) })),
    ...conditions.map(([name, description]) => ({ name, in: "header", description, schema: TEXT })),
    { $ref: "#/components/parameters/Prefer" },
  ];
  const answerHeaders = Object.fromEntries(headers.map((name) => [name, { $ref: `#/components/headers/${name}` }]));
  const responses = Object.entries(answers).map(([status, content]): [string, Json] => [
    status,
    {
      description: status === "201" ? "Created." : "Done.",
      ...(headers.length > 0 ? { headers: answerHeaders } : {}),
      content: contentOf(content),
    },
  ]);
  return {
    operationId: id,
    tags: [tag],
    description,
    parameters,
    ...(body === undefined ? {} : { requestBody: { required: true, content: contentOf(body) } }),
    responses: { ...Object.fromEntries(responses), default: { $ref: "#/components/responses/Error" } },
  };
}

const ref = (name: string): JsonSchema => ({ $ref: `${SCHEMAS}${name}` });
const described = ({ description }: { readonly description: string }): Json => (description ? { description } : {});
const contentOf = (content: Content): Json =>
  Object.fromEntries(Object.entries(content).map(([mediaType, name]) => [mediaType, { schema: ref(name) }]));

/** Schemas to which `value` refers, directly or through others, in order of their names. */
function schemasNamedIn(value: unknown): Json {
  const found = new Map<string, JsonSchema>();
  const visit = (part: unknown): void => {
    for (const [, name = ""] of JSON.stringify(part).matchAll(new RegExp(`"${SCHEMAS}([\\w.]+)"`, "g")))
      if (!found.has(name)) visit(found.set(name, schemaNamed(name)).get(name));
  };
  visit(value);
  return Object.fromEntries([...found].sort(([a], [b]) => (a < b ? -1 : 1)));
}

function schemaNamed(name: string): JsonSchema {
  if (isKind(name)) return documentSchema(name);
  const listed = KINDS.find((kind) => name === `${kind}List`);
  if (listed !== undefined || name === "List") return listSchema(listed ?? OBJECT);
  const own = OWN_SCHEMAS[name];
  if (own !== undefined) return own;
  const shape = shapeOf(name);
  const properties = shape.fields.map((field) => [
    field.name,
    { ...described(field.type === "Origin" ? OWN_ORIGIN : field), ...schemaOfField(field) },
  ]);
  return { type: "object", ...described(shape), properties: Object.fromEntries(properties) as Json };
}

function schemaOfField({ type, label }: FieldShape): JsonSchema {
  assert(type === OBJECT || !(isKind(type) || type in OWN_SCHEMAS), `the name ${type} means one schema`);
  const schema = SCALARS.get(type)?.schema ?? ref(type);
  if (label === "list") return { type: "array", items: schema };
  return label === "map" ? { type: "object", additionalProperties: schema } : schema;
}

function documentSchema(kind: ObjectKind): JsonSchema {
  const { $schema: _dialect, ...schema } = jsonSchemaOf(kind);
  return {
    ...schema,
    properties: { ...(schema["properties"] as Json), status: { ...ref("ObjectStatus"), readOnly: true } },
  };
}

const listSchema = (item: string): JsonSchema => ({
  type: "object",
  properties: {
    apiVersion: { ...TEXT, const: API_VERSION },
    kind: { ...TEXT, const: "List" },
    metadata: {
      type: "object",
      readOnly: true,
      properties: {
        index: { type: "integer", format: "int64", description: "Log index of this page, for `fromIndex`." },
        nextPage: { ...TEXT, description: "Value of `page` for the next request. Absent on the last page." },
        stale: { type: "boolean" },
        ageMs: { type: "integer", description: "Time in ms since a stale replica last was up to date." },
      },
    },
    items: { type: "array", items: ref(item) },
  },
  required: ["kind", "items"],
});

/** Hand-written schemas, which are derived neither from a message nor from a kind. */
const OWN_SCHEMAS: Readonly<Record<string, JsonSchema>> = {
  [OBJECT]: {
    description: "An object of any kind. In a `deleted` event its spec may be empty.",
    oneOf: KINDS.map(ref),
    discriminator: { propertyName: "kind" },
  },
  MergePatch: { type: "object", description: "The fields to change, as JSON Merge Patch (RFC 7386)." },
  OpenApi: { type: "object", description: "This document." },
  Error: {
    type: "object",
    properties: {
      code: { ...TEXT, description: "Stable code, such as NOT_FOUND. gRPC has the same codes." },
      message: { ...TEXT, description: "Text for people." },
      outcomeUnknown: { type: "boolean", description: "True if the change may have been made nevertheless." },
      problems: {
        type: "array",
        description: "The first mistakes in the objects of the request.",
        items: {
          type: "object",
          properties: {
            object: { type: "integer", description: "Position of the object in the request, from 0." },
            path: { ...TEXT, description: "Such as spec.rules[0].port." },
            code: TEXT,
            message: TEXT,
          },
        },
      },
      facts: { type: "object", description: "Details for programs, such as retryAfterMs." },
    },
    required: ["code", "message", "outcomeUnknown", "problems", "facts"],
  },
};
