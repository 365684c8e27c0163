/**
 * Routes for each kind of object, and one that applies several objects. Tenants themselves are at /v1/tenants/{name}.
 *
 *     /v1/vips                           GET                        all tenants
 *     /v1/tenants/{tenant}/vips          GET, POST
 *     /v1/tenants/{tenant}/vips/{name}   GET, PUT, PATCH, DELETE
 */
import { DEFAULT_TENANT, KINDS, type ObjectKind } from "../../../lib/objects/kinds.js";
import type { FieldShape } from "../../../proto/gen/shapes.js";
import { operator } from "../methods.js";
import { LINES_TYPE } from "./backend.js";
import { applyAll, create, list, patch, read, remove, replace, type Resource } from "./objects.js";
import { JSON_TYPE, parametersOf, type Route } from "./route.js";

const flag = (name: string, description: string): FieldShape => ({ name, type: "bool", label: "single", description });

const DRY_RUN = [flag("dryRun", "True only checks the change; nothing is written.")];
const LISTING = [
  ...parametersOf("ListRequest", "selector", "limit", "page", "stale"),
  flag("watch", "True answers with events, one on each line: the current objects, then their changes."),
  ...parametersOf("WatchRequest", "fromIndex"),
];
const WRITTEN = ["ETag", "Warning", "Ananta-Change", "Ananta-Index", "Ananta-In-Force"] as const;

function routesOf(kind: ObjectKind): readonly Route[] {
  const plural = `${kind.toLowerCase()}s`;
  const isTenant = kind === "Tenant";
  const collection = isTenant ? "/v1/tenants" : `/v1/tenants/{tenant}/${plural}`;
  const document = { [JSON_TYPE]: kind };
  /** Wraps a handler, and passes it the kind and the path's variables. */
  const on =
    (handle: (resource: Resource, ...rest: Parameters<Route["handle"]>) => ReturnType<Route["handle"]>) =>
    (...[request, backend]: Parameters<Route["handle"]>) =>
      handle({ kind, ...request.variables }, request, backend);
  const listing = {
    verb: "GET",
    tag: kind,
    query: LISTING,
    answers: { 200: { [JSON_TYPE]: `${kind}List`, [LINES_TYPE]: "WatchEvent" } },
    headers: ["Link"],
    handle: on(list),
  } as const;
  const one = { path: `${collection}/{name}`, tag: kind };
  const write = { needs: operator.apply.path, query: DRY_RUN, body: document, headers: WRITTEN };
  const creating = { answers: { 200: document, 201: document }, headers: [...WRITTEN, "Location"] } as const;
  const ofAllTenants: Route = {
    ...listing,
    path: `/v1/${plural}`,
    id: `listAll${kind}s`,
    description: `Lists or watches the ${kind}s of all tenants that the client may read.`,
  };
  return [
    ...(isTenant ? [] : [ofAllTenants]),
    { ...listing, path: collection, id: `list${kind}s`, description: `Lists or watches ${kind}s.` },
    {
      ...write,
      ...creating,
      verb: "POST",
      path: collection,
      tag: kind,
      id: `create${kind}`,
      description: "Creates the object, which must not exist.",
      handle: on(create),
    },
    {
      ...one,
      verb: "GET",
      id: `read${kind}`,
      description: "Returns the object with its status.",
      query: parametersOf("GetRequest", "stale"),
      answers: { 200: document },
      headers: ["ETag", "Ananta-Index"],
      handle: on(read),
    },
    {
      ...one,
      ...write,
      ...creating,
      verb: "PUT",
      id: `replace${kind}`,
      description: "Creates or replaces the object. Fields that are left out get their defaults.",
      takesConditions: true,
      handle: on(replace),
    },
    {
      ...one,
      ...write,
      verb: "PATCH",
      id: `patch${kind}`,
      description: "Changes some fields. Null removes a field, and a list replaces the whole list.",
      body: { "application/merge-patch+json": "MergePatch", [JSON_TYPE]: "MergePatch" },
      answers: { 200: document },
      takesConditions: true,
      handle: on(patch),
    },
    {
      ...one,
      verb: "DELETE",
      id: `delete${kind}`,
      description: "Deletes the object, unless another one uses it.",
      query: DRY_RUN,
      answers: { 200: { [JSON_TYPE]: "DeleteResponse" } },
      takesConditions: true,
      handle: on(remove),
    },
  ];
}

const APPLY: Route = {
  verb: "POST",
  path: "/v1/apply",
  id: "apply",
  tag: "operator",
  description: `Writes all objects of a List or none. Objects that name no tenant belong to "${DEFAULT_TENANT}".`,
  needs: operator.apply.path,
  query: DRY_RUN,
  body: { [JSON_TYPE]: "List" },
  answers: { 200: { [JSON_TYPE]: "ApplyResponse" } },
  handle: applyAll,
};

export const objectRoutes = (): readonly Route[] => [...KINDS.flatMap(routesOf), APPLY];
