/**
 * Routes for the rows of `../tables/`, named as in `ananta/client`: POST /v1/operator/drainHost, with the request as
 * its body. A method that only reads also takes GET, with the request as its query.
 */
import { ROLES } from "../../../lib/core/identity.js";
import { jsonAnswer } from "../../../lib/rpc/http.js";
import type { FieldShape } from "../../../proto/gen/shapes.js";
import type { Row } from "../tables/table.js";
import { type Backend, LINES_TYPE, methodShape } from "./backend.js";
import { type Json, messageFromJson, messageToJson, OBJECT, SCALARS, shapeOf } from "./json-messages.js";
import { JSON_TYPE, type Route } from "./route.js";

/** Bidirectional streams, and methods that only replicas may call, get no HTTP route. */
export function methodRoutes(row: Row): readonly Route[] {
  const callers = ROLES.filter((role) => role !== "manager" && row.rights[role] !== undefined);
  if (row.kind === "bidi" || callers.length === 0) return [];
  const [service = "", name = ""] = row.name.replace("Service.", ".").split(".");
  const { request, response, description } = methodShape(row.method.path);
  const rights = callers.map((role) => `${role} (${row.rights[role] ?? ""})`).join(", ");
  const common = {
    path: `/v1/${lowerFirst(service)}/${lowerFirst(name)}`,
    tag: lowerFirst(service),
    description: `${description} Rights to ${row.does}: ${rights}.`.trim(),
    needs: row.method.path,
    answers: { 200: { [row.kind === "unary" ? JSON_TYPE : LINES_TYPE]: response } },
  };
  const handle = (message: Json, backend: Backend): ReturnType<Route["handle"]> => {
    if (row.kind === "unary")
      return backend.call(row.method, message).then((answer) => jsonAnswer(200, messageToJson(response, answer)));
    backend.stream(row.method, message);
    return null;
  };
  const post: Route = {
    ...common,
    verb: "POST",
    id: `${common.tag}${name}`,
    query: [],
    body: { [JSON_TYPE]: request },
    handle: ({ body }, backend) => handle(messageFromJson(request, body), backend),
  };
  if (!onlyReads(row)) return [post];
  const get: Route = {
    ...common,
    verb: "GET",
    id: `${post.id}ByQuery`,
    query: shapeOf(request).fields.flatMap(parametersFor),
    handle: ({ query }, backend) => handle(nested(query), backend),
  };
  return [get, post];
}

/** True if viewers may call the method. Methods open to all roles do not count: they write, given a signature. */
const onlyReads = ({ rights }: Row): boolean => rights.viewer === "all" && ROLES.some((role) => !(role in rights));

const lowerFirst = (word: string): string => word.charAt(0).toLowerCase() + word.slice(1);

const fitsQuery = ({ type, label }: FieldShape): boolean => SCALARS.has(type) && label !== "map";

/** Query parameters for a field. Inner scalars have names such as "flow.destination"; deeper ones need POST. */
function parametersFor(field: FieldShape): readonly FieldShape[] {
  if (fitsQuery(field)) return [field];
  if (field.label !== "optional" || field.type === OBJECT || field.type === "Origin") return [];
  return shapeOf(field.type)
    .fields.filter(fitsQuery)
    .map((inner) => ({ ...inner, name: `${field.name}.${inner.name}` }));
}

function nested(query: Json): Json {
  const message: Json = {};
  for (const [name, value] of Object.entries(query)) {
    const [outer = "", inner] = name.split(".");
    message[outer] = inner === undefined ? value : { ...(message[outer] as Json | undefined), [inner]: value };
  }
  return message;
}
