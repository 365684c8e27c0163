/** Lists the HTTP API of a build. A test keeps its OpenAPI document equal to the one that the Managers serve. */
import { type Build, labelled } from "./build.js";
import { type JsonSchema, schemaLines } from "./schema-lines.js";

type Named<Value> = Readonly<Record<string, Value>>;

interface Message {
  readonly $ref?: string;
  readonly headers?: Named<unknown>;
  readonly content?: Named<{ readonly schema?: JsonSchema }>;
}

interface Operation {
  readonly operationId: string;
  readonly parameters?: readonly { readonly $ref?: string; readonly name?: string; readonly in?: string }[];
  readonly requestBody?: Message;
  readonly responses: Named<Message>;
}

interface OpenApi {
  readonly paths?: Named<Named<Operation>>;
  readonly components?: { readonly schemas: Named<JsonSchema> };
}

export function httpApi(build: Build): readonly string[] {
  const { paths = {}, components } = JSON.parse(build.text("schema/openapi.json") || "{}") as OpenApi;
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).flatMap(([method, operation]) =>
      labelled(`http ${method.toUpperCase()} ${path}`, operationLines(operation)),
    ),
  );
  // A schema that another one refers to has lines of its own.
  const fields = Object.entries(components?.schemas ?? {}).flatMap(([name, schema]) => schemaLines(schema, {}, name));
  return [...operations, ...labelled("http-body", fields)];
}

function operationLines({ operationId, parameters = [], requestBody = {}, responses }: Operation): readonly string[] {
  return [
    `is ${operationId}`,
    ...parameters.map(({ $ref, name, in: place = "parameter" }) => `${place} ${name ?? nameIn($ref)}`),
    ...labelled("takes", messageLines(requestBody)),
    ...Object.entries(responses).flatMap(([status, answer]) => labelled(`answers ${status}`, messageLines(answer))),
  ];
}

function messageLines({ $ref, headers = {}, content = {} }: Message): readonly string[] {
  return [
    ...($ref === undefined ? [] : [nameIn($ref)]),
    ...labelled("header", Object.keys(headers)),
    ...Object.entries(content).map(([type, { schema }]) => `${type} ${nameIn(schema?.$ref)}`.trimEnd()),
  ];
}

const nameIn = (reference = ""): string => reference.slice(reference.lastIndexOf("/") + 1);
