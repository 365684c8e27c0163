/**
 * Conversions between the three forms of objects: the stored object of the state machine, the message
 * (proto/ananta/v1/operator.proto), and the document that people write and read (schema.ts). The fields of a spec have
 * the same names in all three; messages have numbers for the protocols of rules.
 *
 * A message is first converted into a document and validated as one, so that gRPC clients get the same error messages
 * as users of YAML. In a message, 0 and "" mean "left out". In a document such fields are absent.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { type ananta } from "../../../proto/gen/wire.js";
import type { ApplyObject } from "../../state/commands/commands.js";
import type { ObjectKind, ObjectSpec, VipRule } from "../../state/objects.js";
import type { EndpointCheck } from "../../state/regions/global-endpoint.js";
import { formatProblem, type Problem } from "./schema-messages.js";
import { API_VERSION, validateDocument } from "./schema.js";

export type WireObject = ananta.v1.Object.$Properties;
export type WireSpec = Pick<
  WireObject,
  "vip" | "backendPool" | "tenant" | "securityGroup" | "globalEndpoint" | "mirrorSession"
>;
type Fields = Record<string, unknown>;

/** Maximum number of problems in an answer, which is sent in trailers of limited size. */
const PROBLEMS_LISTED_MAX = 20;

/**
 * Two bytes of a request can be an empty item with several problems, and each problem takes time and memory. So the
 * validation ends after this many, and objects far beyond every limit of the schema are not validated at all.
 */
const PROBLEMS_MAX = 10_000;
const ITEMS_MAX = 20_000;
const TOO_MANY_ITEMS = {
  problems: [{ path: "spec", message: `more than ${ITEMS_MAX} items in lists; divide the object` }],
};

const RULE_PROTOCOLS: Readonly<Record<VipRule["protocol"], number>> = { tcp: 6, udp: 17, tcp_udp: 256, all: 257 };

/** Name of a protocol: "tcp" for 6. An unknown number stays a number, so that the schema reports it; 0 is absent. */
export function protocolName(protocol: number | null | undefined): string | number | undefined {
  const known = Object.entries(RULE_PROTOCOLS).find(([, number]) => number === protocol);
  if (known !== undefined) return known[0];
  return protocol === 0 || protocol === null ? undefined : protocol;
}

// ---- requests: message -> document -> object in the log ----

/** Throws INVALID_ARGUMENT with the problems of all objects, as JSON in the fact "problems". */
export function objectsFromWire(objects: readonly WireObject[]): readonly ApplyObject[] {
  const valid: ApplyObject[] = [];
  const problems: (Problem & { readonly object: number })[] = [];
  for (const [object, message] of objects.entries()) {
    if (problems.length >= PROBLEMS_MAX) break;
    const result = hasTooManyItems(message) ? TOO_MANY_ITEMS : validateDocument(documentFromWire(message));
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

function hasTooManyItems(object: WireObject): boolean {
  let count = Object.keys(object.metadata?.labels ?? {}).length;
  const exceeds = (value: unknown): boolean => {
    if (Array.isArray(value)) return (count += value.length) > ITEMS_MAX || value.some(exceeds);
    return isFields(value) && Object.values(value).some(exceeds);
  };
  return count > ITEMS_MAX || exceeds({ ...object, status: null });
}

export function wireKind(object: WireSpec): ObjectKind | undefined {
  if (object.vip) return "Vip";
  if (object.backendPool) return "BackendPool";
  if (object.tenant) return "Tenant";
  if (object.globalEndpoint) return "GlobalEndpoint";
  if (object.mirrorSession) return "MirrorSession";
  return object.securityGroup ? "SecurityGroup" : undefined;
}

/**
 * Converts a message into a document, which `get -o yaml` prints and which can be applied again. It is not validated.
 */
export function documentFromWire(object: WireObject): Fields {
  const { metadata, vip, backendPool, tenant, securityGroup, globalEndpoint, mirrorSession, status } = object;
  const kind = wireKind(object);
  const spec = vip ?? backendPool ?? tenant ?? securityGroup ?? globalEndpoint ?? mirrorSession;
  return withoutAbsent({
    apiVersion: API_VERSION,
    kind,
    metadata: withoutAbsent({
      name: text(metadata?.name),
      tenant: kind === "Tenant" && metadata?.tenant === metadata?.name ? undefined : text(metadata?.tenant),
      labels: Object.keys(metadata?.labels ?? {}).length > 0 ? metadata?.labels : undefined,
      generation: count(metadata?.generation),
    }),
    spec: spec === null || spec === undefined ? undefined : specDocument(spec),
    status: status === null || status === undefined ? undefined : statusDocument(status, kind),
  });
}

/** Fields for which 0 is a value: `optional` in the proto file. */
const ZERO_IS_A_VALUE: ReadonlySet<string> = new Set(["weight", "queueSeconds", "toleratedFailures"]);
/** Lists that are shown even if they are empty, because readers look for them. */
const SHOWN_WHEN_EMPTY: ReadonlySet<string> = new Set(["rules", "members", "pools"]);

function specDocument(spec: object, isTenant = "addressSpaces" in spec || "maxRulesPerVip" in spec): Fields {
  const document = plainFields(spec as Fields, isTenant);
  if (!isTenant && "address" in spec && document["rules"] === undefined) document["rules"] = [];
  return document;
}

function plainFields(fields: Fields, isTenant = false): Fields {
  const out: Fields = {};
  for (const [name, value] of Object.entries(fields)) {
    if (value === null || value === undefined || value === "" || name.startsWith("$")) continue;
    if (value === 0 && (isTenant || !ZERO_IS_A_VALUE.has(name))) continue;
    if (Array.isArray(value)) {
      if (value.length === 0 && !SHOWN_WHEN_EMPTY.has(name)) continue;
      out[name] = value.map((item: unknown) => (isFields(item) ? plainFields(item) : item));
    } else if (name === "protocol" && typeof value === "number") out[name] = protocolName(value);
    else out[name] = isFields(value) ? plainFields(value) : value;
  }
  return out;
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
    host: member.host ?? "",
    health: member.health ?? "",
    ...(member.reason ? { reason: member.reason } : {}),
    ...(member.drainSecondsLeft ? { drainSecondsLeft: member.drainSecondsLeft } : {}),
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
  const natPorts = (status.natPorts ?? []).map(({ rule, dip, port }) => ({ rule, dip, port }));
  return {
    phase: status.phase ?? "",
    updatedIndex: status.updatedIndex ?? 0,
    ...(conditions.length > 0 ? { conditions } : {}),
    ...(kind === "Vip" && snat.length > 0 ? { snat } : {}),
    ...(natPorts.length > 0 ? { natPorts } : {}),
    ...(kind === "BackendPool" ? { members } : {}),
    ...(kind === "GlobalEndpoint" ? { endpoints } : {}),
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

export function wireSpec(object: ObjectSpec): WireSpec {
  switch (object.kind) {
    case "Vip": {
      const { rules, inboundNat, outbound, securityGroups, ...spec } = object.spec;
      return {
        vip: {
          ...spec,
          securityGroups: [...securityGroups],
          rules: rules.map((rule) => ({ ...rule, protocol: RULE_PROTOCOLS[rule.protocol] })),
          inboundNat: inboundNat.map((nat) => ({ ...nat })),
          ...(outbound === null ? {} : { outbound: { ...outbound, pools: [...outbound.pools] } }),
        },
      };
    }
    case "BackendPool": {
      const { members, probe, securityGroups, ...spec } = object.spec;
      return {
        backendPool: {
          ...spec,
          securityGroups: [...securityGroups],
          members: members.map((member) => ({ ...member })),
          ...(probe === null ? {} : { probe: { ...probe, expectedStatus: [...probe.expectedStatus] } }),
        },
      };
    }
    case "Tenant":
      return {
        tenant: {
          ...object.spec,
          addressSpaces: [...object.spec.addressSpaces],
          regionNetworks: [...(object.spec.regionNetworks ?? [])],
        },
      };
    case "SecurityGroup":
      return {
        securityGroup: { rules: object.spec.rules.map((rule) => ({ ...rule, ports: [...rule.ports] })) },
      };
    case "GlobalEndpoint": {
      const { checks, endpoints, ...spec } = object.spec;
      return {
        globalEndpoint: {
          ...spec,
          checks: checks.map(wireCheck),
          endpoints: endpoints.map((endpoint) => ({ ...endpoint, checks: endpoint.checks.map(wireCheck) })),
        },
      };
    }
    case "MirrorSession":
      return { mirrorSession: { ...object.spec } };
  }
}

const wireCheck = (check: EndpointCheck) => ({ ...check, expectedStatus: [...check.expectedStatus] });
