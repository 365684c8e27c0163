/**
 * The HTTP API with JSON (docs/reference/api.md). Its routes follow from the kinds of objects and the table of methods,
 * and call the handlers of gRPC.
 *
 *     call --> no web page --> route --> rights of the role --> query, body --> handlers of methods --> JSON
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { definitionOf, KINDS } from "../../../lib/objects/kinds.js";
import { show } from "../../../lib/objects/problems.js";
import type { Env, Handler } from "../../../lib/runtime/env.js";
import { errorAnswer, type HttpAnswer, type HttpCall, HttpError, jsonAnswer } from "../../../lib/rpc/http.js";
import type { HttpHandler } from "../../../lib/rpc/http.js";
import { handlerError, handlersByPath } from "../../../lib/rpc/serving.js";
import type { Guard } from "../access/guard.js";
import { ROWS } from "../services.js";
import { Backend } from "./backend.js";
import { refuseWebPages } from "./browsers.js";
import { methodRoutes } from "./method-routes.js";
import { objectRoutes } from "./object-routes.js";
import { openApi } from "./openapi.js";
import { Origins } from "./origins.js";
import { bodyOf, deadlineOf, hasConditions, parseTarget, queryOf } from "./requests.js";
import { JSON_TYPE, type Route } from "./route.js";

let described: HttpAnswer | undefined;

const DESCRIPTION: Route = {
  verb: "GET",
  path: "/v1/openapi.json",
  id: "readOpenApi",
  tag: "openapi",
  description: "Returns this document.",
  query: [],
  answers: { 200: { [JSON_TYPE]: "OpenApi" } },
  handle: () => (described ??= jsonAnswer(200, openApi(ROUTES))),
};

export const ROUTES: readonly Route[] = [...objectRoutes(), ...ROWS.flatMap(methodRoutes), DESCRIPTION];

/** `address` is the configured "host:port" of the API. */
export function httpApi(env: Env, address: string, handlers: readonly Handler[], guard: Guard): HttpHandler {
  const { clock, log } = env;
  const methods = { env, handlers: handlersByPath(handlers), origins: new Origins(env) };

  function answerOf(call: HttpCall): ReturnType<Route["handle"]> {
    const { authority, path, query } = parseTarget(call.target);
    refuseWebPages(call, address, authority);
    const { route, variables } = routeTo(call.method === "HEAD" ? "GET" : call.method, path);
    const row = ROWS.find(({ method }) => method.path === route.needs);
    if (row !== undefined) guard.limit(row, call.identity);
    const request = {
      variables,
      query: queryOf(query, route.query),
      body: route.body === undefined ? null : bodyOf(call, Object.keys(route.body)),
      target: `${path}?${query}`,
      header: (name: string) => call.header(name),
    };
    if (route.verb !== "GET" && route.takesConditions === undefined && hasConditions(call))
      throw new AnantaError("INVALID_ARGUMENT", "If-Match and If-None-Match go with PUT, PATCH and DELETE");
    return route.handle(request, new Backend(methods, call, clock.nowMs() + deadlineOf(call)));
  }

  return async (call) => {
    const deadline = clock.setTimer(deadlineOf(call), () => {
      call.answer(errorAnswer(new AnantaError("DEADLINE_EXCEEDED", "no answer in time")));
    });
    try {
      const answer = await answerOf(call);
      if (answer !== null) call.answer(answer);
    } catch (caught) {
      call.answer(errorAnswer(handlerError(caught, `${call.method} ${show(call.target)}`, log)));
    } finally {
      deadline.cancel();
    }
  };
}

const PATTERNS = ROUTES.map((route) => ({
  route,
  pattern: new RegExp(`^${route.path.replaceAll(".", "\\.").replaceAll(/\{(\w+)\}/g, "(?<$1>[^/]+)")}$`),
}));

function routeTo(verb: string, path: string): { readonly route: Route; readonly variables: Record<string, string> } {
  const matching = PATTERNS.filter(({ pattern }) => pattern.test(path));
  const found = matching.find(({ route }) => route.verb === verb);
  if (found !== undefined) return { route: found.route, variables: found.pattern.exec(path)?.groups ?? {} };
  if (matching.length === 0) {
    const meant = withFullKind(path);
    const hint = PATTERNS.some(({ pattern }) => pattern.test(meant))
      ? `did you mean ${show(meant)}?`
      : `objects are at paths like /v1/tenants/default/vips/web, and ${DESCRIPTION.path} has all paths`;
    throw new HttpError(404, "UNIMPLEMENTED", `${show(path)} is not a path of this API; ${hint}`);
  }
  const allow = matching.flatMap(({ route }) => (route.verb === "GET" ? ["GET", "HEAD"] : route.verb)).join(", ");
  throw new HttpError(405, "UNIMPLEMENTED", `${show(path)} takes ${allow}, not ${verb}`, { allow });
}

/** Replaces a kind as the command line takes it, such as "pools" or "vip", with its word in paths. */
const withFullKind = (path: string): string =>
  path.replace(/^(\/v1\/(?:tenants\/[^/]+\/)?)([^/]+)/, (whole, before: string, word: string) => {
    const kind = KINDS.find((one) => [one.toLowerCase(), ...definitionOf(one).aliases].includes(word));
    return kind === undefined ? whole : `${before}${kind.toLowerCase()}s`;
  });
