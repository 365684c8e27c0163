/**
 * Reads specs from JSON in the log and in snapshots, with fields by name. The result has exactly these fields in this
 * order, so that equal specs have equal bytes. The codecs have no other list of the fields.
 *
 * Every reader gets the feature level of its input, and refuses fields of a higher level with FAILED_PRECONDITION.
 */
import type { Port } from "../../lib/core/brands.js";
import { needsLevel } from "../../lib/core/feature-level.js";
import { address, integer, list, malformed, text } from "./commands/command-fields.js";
import type { SimpleField } from "./fields.js";
import {
  type BackendPoolSpec,
  type HealthProbe,
  type InboundNatRule,
  OBJECT_KINDS,
  type ObjectKind,
  type ObjectSpec,
  type PoolMember,
  type SecurityGroupSpec,
  type SecurityRule,
  type TenantSpec,
  type VipOutbound,
  type VipOverload,
  type VipRule,
  type VipSpec,
} from "./objects.js";
import { MIRROR_SESSION_LEVEL, type MirrorSessionSpec } from "./mirrors/mirror-session.js";
import {
  type EndpointCheck,
  GLOBAL_ENDPOINT_LEVEL,
  type GlobalEndpointSpec,
  type RegionalEndpoint,
} from "./regions/global-endpoint.js";
import { VIP_FIELDS, type VipFields } from "./vip-fields.js";

type Reader<Value> = (value: unknown, name: string, level: number) => Value;
type Readers<Value> = { readonly [Name in keyof Value]-?: Reader<Value[Name]> };

function record<Value>(fields: Readers<Value>): Reader<Value> {
  const names = Object.keys(fields) as (keyof Value & string)[];
  return (value, name, level) => {
    if (typeof value !== "object" || value === null || Array.isArray(value)) malformed(`${name} is not an object`);
    const given = value as Readonly<Record<string, unknown>>;
    for (const key of Object.keys(given)) if (!Object.hasOwn(fields, key)) malformed(`${name}.${key} is not known`);
    const read: Partial<Value> = {};
    for (const key of names) {
      const field = fields[key](given[key], `${name}.${key}`, level);
      if (field !== undefined) read[key] = field;
    }
    return read as Value;
  };
}

const oneOf =
  <const Value extends string>(...values: readonly Value[]) =>
  (value: unknown, name: string): Value =>
    values.find((candidate) => candidate === value) ?? malformed(`${name} is not one of ${values.join(", ")}`);

const whole =
  (min: number, max: number): Reader<number> =>
  (value, name) =>
    integer(value, min, max, name);

const port: Reader<Port> = (value, name) => integer(value, 0, 65_535, name) as Port;
const flag: Reader<boolean> = (value, name) =>
  typeof value === "boolean" ? value : malformed(`${name} is not a flag`);
const texts: Reader<readonly string[]> = (value, name) => list(value, name, (item) => text(item, name));
const nullable =
  <Value>(read: Reader<Value>): Reader<Value | null> =>
  (value, name, level) =>
    value === null ? null : read(value, name, level);
const listOf =
  <Value>(read: Reader<Value>): Reader<readonly Value[]> =>
  (value, name, level) =>
    list(value, name, (item) => read(item, name, level));
/** Only checks that the number can be stored. `apply` reports invalid values. */
const amount = whole(0, Number.MAX_SAFE_INTEGER);

/** Reader of a simple field. An absent one is left out and needs no feature level. */
function simple(field: SimpleField): Reader<unknown> {
  if (field.kind === "choice") return oneOf(...field.values);
  return (value, name, level) => {
    if (value === undefined || value === "") return undefined;
    return level < field.level ? needsLevel(name, field.level, level) : text(value, name);
  };
}

const simpleFields = <Values>(fields: Readonly<Record<string, SimpleField>>): Readers<Values> =>
  Object.fromEntries(Object.entries(fields).map(([name, field]) => [name, simple(field)])) as Readers<Values>;

/** First feature level with `reach` of a VIP and `regionNetworks` of a tenant. Absent fields need no level. */
const REACH_LEVEL = 4;

const reach: Reader<"region" | undefined> = (value, name, level) => {
  if (value === undefined) return undefined;
  return level < REACH_LEVEL ? needsLevel(name, REACH_LEVEL, level) : oneOf("region")(value, name);
};

const networks: Reader<readonly string[] | undefined> = (value, name, level) => {
  if (value === undefined) return undefined;
  return level < REACH_LEVEL ? needsLevel(name, REACH_LEVEL, level) : texts(value, name, level);
};

export const readTenant = record<TenantSpec>({
  weight: amount,
  addressSpaces: texts,
  maxVips: amount,
  maxRulesPerVip: amount,
  regionNetworks: networks,
});

const securityRule = record<SecurityRule>({
  direction: oneOf("in", "out"),
  protocol: oneOf("tcp", "udp", "icmp", "all"),
  ports: texts,
  peer: text,
  action: oneOf("allow", "deny"),
  priority: amount,
});

export const readGroup = record<SecurityGroupSpec>({ rules: listOf(securityRule) });

const member = record<PoolMember>({
  dip: address,
  port,
  weight: amount,
  role: oneOf("primary", "backup"),
  adminState: oneOf("none", "up", "down"),
});

const probe = record<HealthProbe>({
  protocol: oneOf("tcp", "http", "https", "udp"),
  port,
  intervalSeconds: amount,
  timeoutSeconds: amount,
  healthyThreshold: amount,
  unhealthyThreshold: amount,
  path: text,
  host: text,
  expectedStatus: texts,
  send: text,
  expect: text,
});

export const readPool = record<BackendPoolSpec>({
  members: listOf(member),
  maxMembers: amount,
  failoverPercent: amount,
  allDown: oneOf("failOpen", "drop"),
  tcpOnDown: oneOf("persist", "reset"),
  drainTimeoutSeconds: amount,
  probe: nullable(probe),
  securityGroups: texts,
});

const rule = record<VipRule>({
  name: text,
  protocol: oneOf("tcp", "udp", "tcp_udp", "all"),
  port,
  pool: text,
  backendPort: port,
  distribution: oneOf("fiveTuple", "clientIpProtocol", "clientIp"),
  floatingIp: flag,
  idleSeconds: amount,
  idleReset: flag,
  fastpath: flag,
});

const inboundNat = record<InboundNatRule>({
  name: text,
  protocol: oneOf("tcp", "udp"),
  ports: text,
  pool: text,
  backendPort: port,
});

const outbound = record<VipOutbound>({
  pools: texts,
  minPorts: amount,
  maxPorts: amount,
  selection: oneOf("spread", "paired"),
  udpMapping: oneOf("addressPortDependent", "endpointIndependent"),
  tcpIdleSeconds: amount,
  udpIdleSeconds: amount,
  idleReset: flag,
  onExhaustion: oneOf("reset", "drop"),
  queueSeconds: amount,
});

export const readVip = record<VipSpec>({
  address,
  ...simpleFields<VipFields>(VIP_FIELDS),
  reach,
  securityGroups: texts,
  overload: record<VipOverload>({ action: oneOf("blackhole", "none"), restoreAfterSeconds: amount }),
  rules: listOf(rule),
  inboundNat: listOf(inboundNat),
  outbound: nullable(outbound),
});

const endpointCheck = record<EndpointCheck>({
  protocol: oneOf("tcp", "http", "https"),
  address: text,
  port: amount,
  path: text,
  host: text,
  expectedStatus: texts,
});

const regionalEndpoint = record<RegionalEndpoint>({
  name: text,
  address: text,
  priority: amount,
  weight: amount,
  adminState: oneOf("none", "up", "down"),
  checks: listOf(endpointCheck),
});

const globalEndpoint = record<GlobalEndpointSpec>({
  dnsName: text,
  ttlSeconds: amount,
  routing: oneOf("priority", "weight", "roundTrip"),
  intervalSeconds: amount,
  toleratedFailures: amount,
  timeoutSeconds: amount,
  recoverySeconds: amount,
  allDown: oneOf("failOpen", "noAnswer"),
  checks: listOf(endpointCheck),
  endpoints: listOf(regionalEndpoint),
});

export const readGlobalEndpoint: Reader<GlobalEndpointSpec> = (value, name, level) =>
  level < GLOBAL_ENDPOINT_LEVEL
    ? needsLevel("kind GlobalEndpoint", GLOBAL_ENDPOINT_LEVEL, level)
    : globalEndpoint(value, name, level);

const mirrorSession = record<MirrorSessionSpec>({
  dip: address,
  target: address,
  until: text,
  vni: amount,
  packetBytes: amount,
  packetsPerSecond: amount,
});

export const readMirrorSession: Reader<MirrorSessionSpec> = (value, name, level) =>
  level < MIRROR_SESSION_LEVEL
    ? needsLevel("kind MirrorSession", MIRROR_SESSION_LEVEL, level)
    : mirrorSession(value, name, level);

const kindOf = oneOf(...OBJECT_KINDS);

export function readKind(value: unknown, name: string, level: number): ObjectKind {
  const kind = kindOf(value, name);
  if (kind === "GlobalEndpoint" && level < GLOBAL_ENDPOINT_LEVEL)
    needsLevel(`kind ${kind}`, GLOBAL_ENDPOINT_LEVEL, level);
  if (kind === "MirrorSession" && level < MIRROR_SESSION_LEVEL) needsLevel(`kind ${kind}`, MIRROR_SESSION_LEVEL, level);
  return kind;
}

export function readSpec(kind: ObjectKind, value: unknown, level: number): ObjectSpec {
  switch (kind) {
    case "Tenant":
      return { kind, spec: readTenant(value, "spec", level) };
    case "SecurityGroup":
      return { kind, spec: readGroup(value, "spec", level) };
    case "BackendPool":
      return { kind, spec: readPool(value, "spec", level) };
    case "Vip":
      return { kind, spec: readVip(value, "spec", level) };
    case "GlobalEndpoint":
      return { kind, spec: readGlobalEndpoint(value, "spec", level) };
    case "MirrorSession":
      return { kind, spec: readMirrorSession(value, "spec", level) };
  }
}
