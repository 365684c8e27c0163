/** Objects as resources: each verb of HTTP in terms of the methods Get, List, Watch, Apply and Delete. */
import { AnantaError, nullIf } from "../../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { documentFromWire, wireFromDocuments, type WireObject } from "../../../lib/documents/wire.js";
import { API_VERSION, type ObjectKind } from "../../../lib/objects/kinds.js";
import { show } from "../../../lib/objects/problems.js";
import { isMapping } from "../../../lib/objects/unchecked.js";
import { type HttpAnswer, HttpError, type HttpHeaders, jsonAnswer } from "../../../lib/rpc/http.js";
import type { ananta } from "../../../proto/gen/wire.js";
import { operator } from "../methods.js";
import type { Backend } from "./backend.js";
import { type Json, messageToJson, mistake } from "./json-messages.js";
import { checkConditions, etagOf, hasConditions } from "./requests.js";
import type { RouteRequest } from "./route.js";

/** The part of an object's reference that the path has. */
export interface Resource {
  readonly kind: ObjectKind;
  readonly tenant?: string;
  readonly name?: string;
}

/** Limits of Warning headers: some clients accept only 16 kB of headers. /v1/apply returns all warnings in its body. */
const WARNINGS_MAX = 10;
const WARNING_CHARACTERS_MAX = 500;

export async function read(ref: Resource, { query }: RouteRequest, backend: Backend): Promise<HttpAnswer> {
  const { object, index } = await backend.call(operator.get, { ref, ...query });
  const headers = { etag: etagOf(generationOf(object)), "ananta-index": String(index) };
  return jsonAnswer(200, documentFromWire(object ?? {}), headers);
}

export function list(resource: Resource, request: RouteRequest, backend: Backend): Promise<HttpAnswer> | null {
  const { watch, ...query } = request.query;
  const misplaced = (watch === true ? ["limit", "page", "stale"] : ["fromIndex"]).find((name) => query[name]);
  if (misplaced !== undefined) throw mistake(["query", misplaced], `goes with watch=${watch !== true}`);
  if (watch !== true) return page({ ...resource, ...query }, request.target, backend);
  backend.stream(operator.watch, { ...resource, ...query }, (error) =>
    error.code === "FAILED_PRECONDITION" ? new HttpError(410, error.code, error.message) : error,
  );
  return null;
}

async function page(request: ananta.v1.ListRequest.$Properties, target: string, backend: Backend): Promise<HttpAnswer> {
  const { objects, index, ageMs, nextPage } = await backend.call(operator.list, request);
  const metadata = { index, ...(request.stale ? { stale: true, ageMs } : {}), ...(nextPage ? { nextPage } : {}) };
  const items = (objects ?? []).map(documentFromWire);
  const { pathname, searchParams } = new URL(target, "http://manager");
  searchParams.set("page", nextPage ?? "");
  const headers = nextPage ? { link: `<${pathname}?${searchParams.toString()}>; rel="next"` } : {};
  return jsonAnswer(200, { apiVersion: API_VERSION, kind: "List", metadata, items }, headers);
}

/** Creates an object. Ignores the body's generation, so that an object that was read can be copied to a new name. */
export function create(resource: Resource, request: RouteRequest, backend: Backend): Promise<HttpAnswer> {
  const object = objectAt(resource, request.body);
  return write({ ...object, metadata: { ...object.metadata, generation: 0 } }, null, resource, request, backend);
}

export function replace(ref: Resource, request: RouteRequest, backend: Backend): Promise<HttpAnswer> {
  const object = objectAt(ref, request.body);
  if (!hasConditions(request)) return write(object, undefined, ref, request, backend);
  return onStored(ref, request, backend, (stored) => write(object, stored, ref, request, backend));
}

export function patch(ref: Resource, request: RouteRequest, backend: Backend): Promise<HttpAnswer> {
  return onStored(ref, request, backend, (stored) => {
    if (stored === null) throw new AnantaError("NOT_FOUND", `${ref.kind} ${show(ref.name)} does not exist; use PUT`);
    const object = objectAt(ref, merged(documentFromWire({ ...stored, status: null }), request.body));
    return write(object, stored, ref, request, backend);
  });
}

export function remove(ref: Resource, request: RouteRequest, backend: Backend): Promise<HttpAnswer> {
  const method = request.query["dryRun"] === true ? operator.checkDelete : operator.delete;
  const at = async (generation: number): Promise<HttpAnswer> =>
    jsonAnswer(200, messageToJson("DeleteResponse", await backend.call(method, { refs: [{ ...ref, generation }] })));
  if (!hasConditions(request)) return at(0);
  return onStored(ref, request, backend, (stored) => {
    if (stored === null) throw new AnantaError("NOT_FOUND", `${ref.kind} ${show(ref.name)} does not exist`);
    return at(generationOf(stored));
  });
}

export async function applyAll({ body, query }: RouteRequest, backend: Backend): Promise<HttpAnswer> {
  const { apiVersion = API_VERSION, kind, metadata: _output, items, ...others } = isMapping(body) ? body : ({} as Json);
  if (apiVersion !== API_VERSION || kind !== "List" || !Array.isArray(items) || Object.keys(others).length > 0)
    throw mistake(["body"], 'not a List; send {"kind": "List", "items": [...]}, and options in the query');
  const request = { objects: wireFromDocuments(items), featureLevel: FEATURE_LEVEL_MAX, ...query };
  return jsonAnswer(200, messageToJson("ApplyResponse", await backend.call(operator.apply, request)));
}

/**
 * Reads the object, checks the conditions of the request, and calls `change`, which must write on the condition that
 * the object is still the same. If another change comes in between, all of it is repeated.
 */
async function onStored(
  ref: Resource,
  request: RouteRequest,
  backend: Backend,
  change: (stored: WireObject | null) => Promise<HttpAnswer>,
): Promise<HttpAnswer> {
  for (let stored = await find({ ref }, backend); ;) {
    checkConditions(request, stored && generationOf(stored));
    try {
      return await change(stored);
    } catch (caught) {
      if (AnantaError.from(caught).code !== "GENERATION_CONFLICT") throw caught;
      const generation = generationOf(stored);
      stored = await find({ ref }, backend);
      if (generationOf(stored) === generation) throw caught; // the body itself names another generation
    }
  }
}

/** Writes if `stored` is still current. `stored` null: only creates; undefined: checks only the body's generation. */
async function write(
  object: WireObject,
  stored: WireObject | null | undefined,
  { kind }: Resource,
  { query }: RouteRequest,
  backend: Backend,
): Promise<HttpAnswer> {
  const metadata = { ...object.metadata, generation: generationOf(object) || generationOf(stored) };
  const request = { objects: [{ ...object, metadata }], create: stored === null, featureLevel: FEATURE_LEVEL_MAX };
  const applied = await backend.call(operator.apply, { ...request, ...query });
  const { outcomes, addresses, index, inForce, warnings } = applied;
  const written = object.vip ? { ...object, vip: { ...object.vip, address: addresses?.[0]?.address ?? "" } } : object;
  const headers = { "ananta-index": String(index), ...warningHeaders(warnings ?? []) };
  const [outcome] = outcomes ?? [];
  if (outcome === undefined) return jsonAnswer(200, documentFromWire(written), headers); // a dry run

  // Apply has waited for the local state, so read the object back. If its generation differs, return what was sent.
  const ref = { kind, tenant: outcome.tenant ?? "", name: outcome.name ?? "" };
  const generation = outcome.generation ?? 0;
  const found = await find({ ref, stale: true }, backend).catch(() => null);
  const isWritten = found !== null && generationOf(found) === generation;
  const isNew = outcome.change === "created";
  const document = documentFromWire(isWritten ? found : { ...written, metadata: { ...metadata, generation } });
  return jsonAnswer(isNew ? 201 : 200, document, {
    ...headers,
    ...(isNew ? { location: pathOf(ref) } : {}),
    etag: etagOf(generation),
    "ananta-change": outcome.change ?? "",
    "ananta-in-force": String(inForce),
  });
}

async function find(request: ananta.v1.GetRequest.$Properties, backend: Backend): Promise<WireObject | null> {
  return (await backend.call(operator.get, request).catch(nullIf("NOT_FOUND")))?.object ?? null;
}

/** Validates the body as an object at this path. The body may leave out what the path says, but not contradict it. */
function objectAt({ kind, ...names }: Resource, body: unknown): WireObject {
  const metadata = isMapping(body) ? (body["metadata"] ?? {}) : null;
  if (!isMapping(body) || !isMapping(metadata)) throw mistake(["body"], "not an object with metadata and spec");
  const given: Json = { ...metadata, kind: body["kind"] };
  for (const [field, value] of Object.entries({ kind, ...names })) {
    const path = field === "kind" ? [field] : ["metadata", field];
    if ((given[field] ?? value) !== value) throw mistake(path, `${show(given[field])}, but the path says "${value}"`);
  }
  const document = { apiVersion: API_VERSION, ...body, kind, metadata: { ...metadata, ...names } };
  return wireFromDocuments([document])[0]!; // one for each document
}

/** JSON Merge Patch (RFC 7386). */
function merged(target: unknown, changes: unknown): unknown {
  if (!isMapping(changes)) return changes;
  const fields = new Map(isMapping(target) ? Object.entries(target) : []);
  for (const [name, value] of Object.entries(changes)) {
    if (value === null) fields.delete(name);
    else fields.set(name, merged(fields.get(name), value));
  }
  return Object.fromEntries(fields);
}

/** Generation of the object; 0: there is no object, or it names none. */
const generationOf = (object: WireObject | null | undefined): number => object?.metadata?.generation ?? 0;

const pathOf = ({ kind, tenant, name }: Required<Resource>): string =>
  kind === "Tenant" ? `/v1/tenants/${name}` : `/v1/tenants/${tenant}/${kind.toLowerCase()}s/${name}`;

/** Warnings as Kubernetes sends them. */
function warningHeaders(warnings: readonly string[]): HttpHeaders {
  const ascii = (text: string): string => text.slice(0, WARNING_CHARACTERS_MAX).replaceAll(/[^ -~]/g, "?");
  const warning = warnings.slice(0, WARNINGS_MAX).map((text) => `299 - ${JSON.stringify(ascii(text))}`);
  return warning.length === 0 ? {} : { warning };
}
