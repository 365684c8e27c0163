/** A route of the HTTP API: one verb on one path. The server and the OpenAPI document both follow from it. */
import { assert } from "../../../lib/core/assert.js";
import type { HttpAnswer } from "../../../lib/rpc/http.js";
import type { FieldShape } from "../../../proto/gen/shapes.js";
import type { Backend } from "./backend.js";
import { type Json, shapeOf } from "./json-messages.js";

export const JSON_TYPE = "application/json";

export interface Route {
  readonly verb: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** Path with variables, such as "/v1/tenants/{tenant}/vips". */
  readonly path: string;
  /** Name of the operation, and its group in the document. */
  readonly id: string;
  readonly tag: string;
  readonly description: string;
  /** Path of the gRPC method whose rights apply. Other roles are refused before the body is parsed. */
  readonly needs?: string;
  readonly query: readonly FieldShape[];
  /** Schema name for each media type that the request body may have. Absent: the route has no body. */
  readonly body?: Content;
  /** Successful answers by status. */
  readonly answers: Readonly<Record<number, Content>>;
  readonly takesConditions?: true;
  /** Names of the answer's headers. */
  readonly headers?: readonly AnswerHeader[];
  /** Returns null if the answer has become a stream. */
  handle(request: RouteRequest, backend: Backend): Promise<HttpAnswer> | HttpAnswer | null;
}

export type Content = Readonly<Record<string, string>>;

export const ANSWER_HEADERS = {
  ETag: "Generation of the object in double quotes, for If-Match. It does not change with the status.",
  Location: "Path of a new object.",
  Link: 'Path and query of the next page, with rel="next".',
  Warning: 'One for each warning about an accepted change: 299 - "TEXT".',
  "Ananta-Change": "created, configured or unchanged. Absent in a dry run.",
  "Ananta-Index": "Log index of the answer, from which a watch can start.",
  "Ananta-In-Force": "true when every live MUX uses the change. Absent in a dry run.",
} as const;
export type AnswerHeader = keyof typeof ANSWER_HEADERS;

export interface RouteRequest {
  /** Values of the path's variables. */
  readonly variables: Readonly<Record<string, string | undefined>>;
  readonly query: Json;
  readonly body: unknown;
  readonly target: string;
  header(name: string): string | undefined;
}

/** Fields of a message, as parameters of a query. */
export const parametersOf = (message: string, ...names: readonly string[]): readonly FieldShape[] =>
  names.map((name) => {
    const field = shapeOf(message).fields.find((one) => one.name === name);
    assert(field !== undefined, `${message} has the field ${name}`);
    return field;
  });
