/**
 * Conversions between the three forms of objects: the stored object of the state machine, the message
 * (proto/ananta/v1/operator.proto), and the document that people write and read (schema.ts). The fields of a spec have
 * the same names in all three; messages have numbers for the protocols of rules.
 *
 * A message is first converted into a document and validated as one, so that gRPC clients get the same error messages
 * as users of YAML. In a message, 0 and "" mean "left out". In a document such fields are absent.
 */
import type { ananta } from "../../proto/gen/wire.js";
import { AnantaError } from "../core/errors.js";
import type { Field } from "../objects/fields.js";
import {
  API_VERSION,
  type ApplyObject,
  definitionOf,
  KINDS,
  type ObjectKind,
  type ObjectSpec,
} from "../objects/kinds.js";
import { asStated } from "../objects/port-limit.js";
import { formatProblem, type Problem } from "../objects/problems.js";
import { RULE_PROTOCOLS } from "../objects/vip.js";
import { validateDocument } from "./schema.js";

export type WireObject = ananta.v1.Object.$Properties;
export type WireSpec = Pick<WireObject, Uncapitalize<ObjectKind>>;
type Fields = Record<string, unknown>;

/** Field of the message that has the spec of this kind: "backendPool". */
export const specField = (kind: ObjectKind): Uncapitalize<ObjectKind> =>
  (kind.charAt(0).toLowerCase() + kind.slice(1)) as Uncapitalize<ObjectKind>;

/** Maximum number of problems in an answer, which is sent in trailers of limited size. */
const PROBLEMS_LISTED_MAX = 20;

/**
 * Two bytes of a request can encode an empty item with several problems, and each problem costs time and memory. So
 * validation stops after `PROBLEMS_MAX`, and an object with more than `ITEMS_MAX` list items is not validated at all.
 */
const PROBLEMS_MAX = 10_000;
const ITEMS_MAX = 20_000;
const TOO_MANY_ITEMS = {
  problems: [{ path: "spec", message: `more than ${ITEMS_MAX} items in lists; divide the object` }],
};

/** Word for the value of an enum. An unknown number stays a number, so that the schema reports it. */
const wordOf = (numbers: Readonly<Record<string, number>>, value: number): string | number =>
  Object.keys(numbers).find((word) => numbers[word] === value) ?? value;

/** Name of a protocol: "tcp" for 6. An unknown number stays a number; 0 is absent. */
export const protocolName = (protocol: number | null | undefined): string | number | undefined =>
  protocol ? wordOf(RULE_PROTOCOLS, protocol) : undefined;

// ---- requests: message -> document -> object in the log ----

/** Throws INVALID_ARGUMENT with the problems of all objects, as JSON in the fact "problems". */
export const objectsFromWire = (objects: readonly WireObject[]): readonly ApplyObject[] =>
  validated(objects, documentFromWire);

/** Converts parsed documents into the messages for Apply. Throws as `objectsFromWire` does. */
export const wireFromDocuments = (documents: readonly unknown[]): WireObject[] =>
  validated(documents, (document) => document).map((object, at) => wireApplyObject(asStated(object, documents[at])));

function validated<Given>(objects: readonly Given[], documentOf: (given: Given) => unknown): readonly ApplyObject[] {
  const valid: ApplyObject[] = [];
  const problems: (Problem & { readonly object: number })[] = [];
  for (const [object, given] of objects.entries()) {
    if (problems.length >= PROBLEMS_MAX) break;
    const result = hasTooManyItems(given) ? TOO_MANY_ITEMS : validateDocument(documentOf(given));
    if ("ok" in result) valid.push(result.ok);
    else for (const problem of result.problems) problems.push({ object, ...problem });
  }
  if (problems.length === 0) return valid;
  const listed = problems.slice(0, PROBLEMS_LISTED_MAX);
  const more = problems.length - listed.length;
  const sentences = listed.map(({ object, ...problem }) => `objects[${object}] ${formatProblem(problem)}`);
  throw new AnantaError("INVALID_ARGUMENT", sentences.join("; ") + (more > 0 ? `; and ${more} more` : ""), {
    problems: JSON.stringify(listed.map((problem) => ({ ...problem, code: "INVALID_ARGUMENT" }))),
    problemCount: problems.length,
  });
}

/** `object` is a message or a document. */
function hasTooManyItems(object: unknown): boolean {
  if (!isFields(object)) return false;
  const labels = isFields(object["metadata"]) ? object["metadata"]["labels"] : null;
  let count = isFields(labels) ? Object.keys(labels).length : 0;
  const exceeds = (value: unknown): boolean => {
    if (Array.isArray(value)) return (count += value.length) > ITEMS_MAX || value.some(exceeds);
    return isFields(value) && Object.values(value).some(exceeds);
  };
  return count > ITEMS_MAX || exceeds({ ...object, status: null });
}

export const wireKind = (object: WireSpec): ObjectKind | undefined => KINDS.find((kind) => object[specField(kind)]);

/**
 * Converts a message into a document, which `get -o yaml` prints and which can be applied again. It is not validated.
 */
export function documentFromWire(object: WireObject): Fields {
  const { metadata, status } = object;
  const kind = wireKind(object);
  return withoutAbsent({
    apiVersion: API_VERSION,
    kind,
    metadata: withoutAbsent({
      name: text(metadata?.name),
      tenant: kind === "Tenant" && metadata?.tenant === metadata?.name ? undefined : text(metadata?.tenant),
      labels: Object.keys(metadata?.labels ?? {}).length > 0 ? metadata?.labels : undefined,
      generation: count(metadata?.generation),
    }),
    spec: kind === undefined ? undefined : documentValue(definitionOf(kind).spec, object[specField(kind)]),
    status: status === null || status === undefined ? undefined : statusDocument(status, kind),
  });
}

/** Converts a message value to its document form. Unknown fields are kept, so that the schema reports them. */
function documentValue(field: Field | undefined, value: unknown): unknown {
  if (field?.type === "choice" && field.numbers !== undefined && typeof value === "number")
    return wordOf(field.numbers, value);
  if (field?.type === "list" && Array.isArray(value)) return value.map((item) => documentValue(field.item, item));
  if (field?.type !== "record" || !isFields(value)) return value;
  const document: Fields = {};
  for (const [name, inner] of Object.entries(value)) {
    if (!name.startsWith("$") && !isLeftOut(field.fields[name], inner))
      document[name] = documentValue(field.fields[name], inner);
  }
  return document;
}

/** True if a message value means "absent". 0 counts as absent, unless the field allows 0 and has another default. */
function isLeftOut(field: Field | undefined, value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0 && !(field?.type === "list" && field.isAlwaysShown);
  if (value === 0) return !(field?.type === "integer" && field.min === 0 && field.default !== 0);
  return value === null || value === undefined || value === "";
}

const isFields = (value: unknown): value is Fields => typeof value === "object" && value !== null;

function statusDocument(status: ananta.v1.ObjectStatus.$Properties, kind: ObjectKind | undefined): Fields {
  const snat = (status.snat ?? []).map((usage) => ({
    protocol: protocolName(usage.protocol) ?? "",
    ownedRanges: usage.ownedRanges ?? 0,
    quarantinedRanges: usage.quarantinedRanges ?? 0,
    excludedRanges: usage.excludedRanges ?? 0,
    freeRanges: usage.freeRanges ?? 0,
  }));
  const members = (status.members ?? []).map((member) => ({
    dip: member.dip ?? "",
    ...(member.port ? { port: member.port } : {}),
    host: member.host ?? "",
    health: member.health ?? "",
    ...(member.reason ? { reason: member.reason } : {}),
    ...(member.drainSecondsLeft ? { drainSecondsLeft: member.drainSecondsLeft } : {}),
    ...(member.standby ? { standby: true } : {}),
  }));
  const conditions = (status.conditions ?? []).map((condition) => ({
    type: condition.type ?? "",
    status: condition.status ?? false,
    ...(condition.reason ? { reason: condition.reason } : {}),
    ...(condition.message ? { message: condition.message } : {}),
  }));
  const endpoints = (status.endpoints ?? []).map((endpoint) => ({
    name: endpoint.name ?? "",
    health: endpoint.health ?? "",
    ...(endpoint.reason ? { reason: endpoint.reason } : {}),
    answered: endpoint.answered ?? false,
    ...(endpoint.roundTripMs ? { roundTripMs: endpoint.roundTripMs } : {}),
  }));
  const addresses = (status.addresses ?? []).map(({ family, total, used, resting, free }) => ({
    family,
    total,
    used: used ?? 0,
    resting: resting ?? 0,
    free,
  }));
  const natPorts = (status.natPorts ?? []).map(({ rule, dip, port }) => ({ rule, dip, port }));
  return {
    phase: status.phase ?? "",
    updatedIndex: status.updatedIndex ?? 0,
    ...(conditions.length > 0 ? { conditions } : {}),
    ...(kind === "Vip" && snat.length > 0 ? { snat } : {}),
    ...(natPorts.length > 0 ? { natPorts } : {}),
    ...(kind === "BackendPool" ? { members } : {}),
    ...(kind === "GlobalEndpoint" ? { endpoints } : {}),
    ...(kind === "AddressPool" ? { addresses } : {}),
  };
}

const text = (value: string | null | undefined): string | undefined =>
  value === "" || value === null ? undefined : value;
const count = (value: number | null | undefined): number | undefined =>
  value === 0 || value === null ? undefined : value;

const withoutAbsent = (fields: Fields): Fields =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined));

// ---- answers, and requests of clients ----

/** Converts an object into the message for Apply. */
export function wireApplyObject({ ref, labels, object, expectedGeneration }: ApplyObject): WireObject {
  return {
    metadata: { tenant: ref.tenant, name: ref.name, labels: { ...labels }, generation: expectedGeneration ?? 0 },
    ...wireSpec(object),
  };
}

export const wireSpec = ({ kind, spec }: ObjectSpec): WireSpec => ({
  [specField(kind)]: messageValue(definitionOf(kind).spec, spec),
});

function messageValue(field: Field, value: unknown): unknown {
  if (field.type === "choice" && typeof value === "string") return field.numbers?.[value] ?? value;
  if (field.type === "list" && Array.isArray(value)) return value.map((item) => messageValue(field.item, item));
  if (field.type !== "record" || !isFields(value)) return value;
  const message: Fields = {};
  for (const [name, inner] of Object.entries(field.fields))
    if (value[name] !== undefined && value[name] !== null) message[name] = messageValue(inner, value[name]);
  return message;
}

/**
 * Returns the spec of a message for the columns of its kind, without validating it. Absent fields are 0, "" or empty,
 * as all are in the event about a deleted object.
 */
export const shownSpec = (kind: ObjectKind, object: WireSpec): unknown =>
  shownValue(definitionOf(kind).spec, object[specField(kind)] ?? {});

function shownValue(field: Field, value: unknown): unknown {
  if (field.type === "list") return Array.isArray(value) ? value.map((item) => shownValue(field.item, item)) : [];
  if (field.type !== "record") return documentValue(field, value) ?? ("min" in field ? 0 : "");
  if (!isFields(value)) return null;
  return Object.fromEntries(
    Object.entries(field.fields).map(([name, inner]) => [name, shownValue(inner, value[name])]),
  );
}
