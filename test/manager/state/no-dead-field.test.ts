/**
 * Every field that an operator can write has an effect: another value changes the views of MUXes or Host Agents, or
 * what is accepted, granted or withdrawn. The list of fields comes from the schema, so a new field fails here until it
 * has an effect.
 */
import { expect, test } from "vitest";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { HEALTH_CHECK_PROTOCOL_NAMES, HEALTH_CHECK_PROTOCOLS } from "../../../lib/core/health-check-protocols.js";
import { describeField, type Field } from "../../../lib/documents/schema-fields.js";
import { type ApplyObject, KINDS, type ObjectKind } from "../../../lib/objects/kinds.js";
import { SCHEMAS, validateDocument } from "../../../lib/documents/schema.js";
import { isForMuxes } from "../../../manager/state/kinds/index.js";
import { Site } from "./fixture.js";

type Fields = Record<string, unknown>;
/** Kinds that MUXes or hosts use. Global endpoints have their tests in test/manager/regions. */
type Kind = "Tenant" | "SecurityGroup" | "BackendPool" | "MirrorSession" | "Vip";

const SPECS: Readonly<Record<Kind, Fields>> = {
  Tenant: { weight: 1, addressSpaces: ["10.0.0.0/8"], maxVips: 9, maxRulesPerVip: 99 },
  SecurityGroup: {
    rules: [{ direction: "in", protocol: "tcp", ports: ["80"], peer: "0.0.0.0/0", action: "allow", priority: 100 }],
  },
  BackendPool: {
    members: [
      { dip: "10.0.0.1", weight: 100, role: "primary", adminState: "none" },
      { dip: "10.0.0.2", weight: 100, role: "primary", adminState: "none" },
    ],
    maxMembers: 20,
    failoverPercent: 0,
    allDown: "failOpen",
    tcpOnDown: "persist",
    probe: {
      protocol: "http",
      port: 8080,
      intervalSeconds: 5,
      timeoutSeconds: 3,
      healthyThreshold: 2,
      unhealthyThreshold: 2,
      path: "/",
      host: "a.example",
      expectedStatus: ["200"],
      send: "",
      expect: "",
    },
    securityGroups: [],
  },
  MirrorSession: {
    dip: "10.0.0.1",
    target: "10.0.0.2",
    until: "2026-05-01T13:00:00Z",
    vni: 1,
    packetBytes: 1_000,
    packetsPerSecond: 100,
  },
  Vip: {
    address: "198.51.100.1",
    scope: "public",
    adminState: "up",
    hairpin: "snat",
    securityGroups: [],
    overload: { action: "blackhole", restoreAfterSeconds: 300 },
    rules: [
      {
        name: "http",
        protocol: "tcp",
        port: 80,
        pool: "it",
        distribution: "fiveTuple",
        floatingIp: false,
        idleSeconds: 0,
        idleReset: true,
        fastpath: true,
      },
    ],
    inboundNat: [{ name: "ssh", protocol: "tcp", ports: "50000-50019", pool: "it", backendPort: 22 }],
    outbound: {
      pools: ["it"],
      minPorts: 8,
      maxPorts: 512,
      selection: "spread",
      udpMapping: "addressPortDependent",
      tcpIdleSeconds: 0,
      udpIdleSeconds: 0,
      idleReset: true,
      onExhaustion: "reset",
      queueSeconds: 3,
    },
  },
};

/** Another value of each field; for a list, of its first item. */
const OTHER: Readonly<Record<string, unknown>> = {
  "Tenant.weight": 2,
  "Tenant.addressSpaces": ["10.0.0.0/9"],
  "Tenant.regionNetworks": ["10.0.0.0/8"],
  "SecurityGroup.rules.direction": "out",
  "SecurityGroup.rules.protocol": "udp",
  "SecurityGroup.rules.ports": ["81"],
  "SecurityGroup.rules.peer": "probe",
  "SecurityGroup.rules.action": "deny",
  "SecurityGroup.rules.priority": 200,
  "BackendPool.members.dip": "10.0.0.3",
  "BackendPool.members.port": 8081,
  "BackendPool.members.weight": 50,
  "BackendPool.members.role": "backup",
  "BackendPool.members.adminState": "down",
  "BackendPool.members.identity": "another-machine",
  "BackendPool.members.maxConnections": 10,
  "BackendPool.redispatch": false,
  "BackendPool.balance": "leastConnections",
  "BackendPool.slowStartSeconds": 30,
  "BackendPool.affinitySeconds": 60,
  "BackendPool.maxMembers": 200,
  "BackendPool.failoverPercent": 50,
  "BackendPool.allDown": "drop",
  "BackendPool.tcpOnDown": "reset",
  "BackendPool.singleActive": "available",
  "BackendPool.probe.protocol": "https",
  "BackendPool.probe.port": 9000,
  "BackendPool.probe.intervalSeconds": 10,
  "BackendPool.probe.timeoutSeconds": 2,
  "BackendPool.probe.healthyThreshold": 3,
  "BackendPool.probe.unhealthyThreshold": 3,
  "BackendPool.probe.path": "/health",
  "BackendPool.probe.host": "b.example",
  "BackendPool.probe.expectedStatus": ["204"],
  "BackendPool.probe.send": "00",
  "BackendPool.probe.expect": "00",
  "BackendPool.probe.sendText": "PING",
  "BackendPool.probe.expectText": "PONG",
  "BackendPool.probe.service": "shop.Cart",
  "BackendPool.probe.query": "a.example",
  "BackendPool.probe.queryType": "SOA",
  "BackendPool.probe.command": "another",
  "BackendPool.probe.login": "monitor",
  "BackendPool.probe.allPorts": true,
  "BackendPool.securityGroups": ["it"],
  "MirrorSession.dip": "10.0.0.3",
  "MirrorSession.target": "10.0.0.3",
  "MirrorSession.until": "2026-05-01T14:00:00Z",
  "MirrorSession.vni": 2,
  "MirrorSession.packetBytes": 100,
  "MirrorSession.packetsPerSecond": 10,
  "Vip.address": "198.51.100.2",
  "Vip.scope": "internal",
  "Vip.adminState": "down",
  "Vip.hairpin": "drop",
  "Vip.ping": false,
  "Vip.closedPorts": "reject",
  "Vip.rules.endPort": 90,
  "Vip.reach": "region",
  "Vip.securityGroups": ["it"],
  "Vip.rules.protocol": "tcp_udp",
  "Vip.rules.port": 81,
  "Vip.rules.pool": "other",
  "Vip.rules.backendPort": 8088,
  "Vip.rules.distribution": "clientIp",
  "Vip.rules.floatingIp": true,
  "Vip.rules.idleSeconds": 60,
  "Vip.rules.idleReset": false,
  "Vip.rules.fastpath": false,
  "Vip.inboundNat.protocol": "udp",
  "Vip.inboundNat.ports": "51000-51019",
  "Vip.inboundNat.pool": "other",
  "Vip.inboundNat.backendPort": 23,
  "Vip.outbound.pools": ["other"],
  "Vip.outbound.selection": "paired",
  "Vip.outbound.udpMapping": "endpointIndependent",
  "Vip.outbound.tcpIdleSeconds": 60,
  "Vip.outbound.udpIdleSeconds": 60,
  "Vip.outbound.idleReset": false,
  "Vip.outbound.onExhaustion": "drop",
  "Vip.outbound.queueSeconds": 1,
  "Vip.outbound.destinations": ["192.0.2.0/24"],
  "Vip.outbound.except": ["192.0.2.0/24"],
  "Vip.outbound.priority": 1,
};

/** Fields without an effect on a view, and the tests of their effect. */
const ELSEWHERE: ReadonlySet<string> = new Set([
  "Vip.description", // test/cli/views.test.ts
  "Vip.addressPool", // the choice of the address: address-pools.test.ts
  "Vip.family", // likewise
  "Tenant.maxVips", // admission: messages/refused.test.ts
  "Tenant.maxRulesPerVip", // likewise
  "Vip.overload.action", // objects are withdrawn or not: activate.test.ts, flow-decision.test.ts
  "Vip.overload.restoreAfterSeconds", // duration of the withdrawal
  "Vip.rules.sendFirst", // only for UDP: test/site/send-first.test.ts
  "Vip.rules.name", // names in messages, and in flow explain
  "Vip.inboundNat.name", // likewise; which ports are kept
  "BackendPool.drainTimeoutSeconds", // later effects: drains.test.ts
  "BackendPool.leaseSeconds", // only in fenced pools: test/site/single-active.test.ts
  ...["promote", "demote", "timeoutSeconds", "coldStandby"].map((name) => `BackendPool.commands.${name}`), // member-commands
  "BackendPool.backups", // only with backups: test/site/moving-over.test.ts
  ...["BackendPool.members.agentless", "BackendPool.carriers", "Tenant.agentlessNetworks"], // carriers.test.ts
  "Vip.outbound.minPorts", // reservation: tenant-ranges.test.ts
  "Vip.outbound.maxPorts", // grants: snat.test.ts
]);

function object(kind: ObjectKind, name: string, spec: Fields): ApplyObject {
  const checked = validateDocument({ apiVersion: "ananta/v1", kind, metadata: { name }, spec });
  if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
  return checked.ok;
}

/** Views of all receivers of a site with these specs. */
function views(specs: Readonly<Record<Kind, Fields>>): string {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
  site.join("mux-1", "192.0.2.1");
  site.register("host-1", ["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
  site.configure(
    object("Tenant", "default", specs.Tenant),
    object("SecurityGroup", "it", specs.SecurityGroup),
    object("BackendPool", "it", specs.BackendPool),
    object("BackendPool", "other", { members: [{ dip: "10.0.0.3" }], securityGroups: ["it"] }),
    object("Vip", "it", specs.Vip),
    object("MirrorSession", "it", specs.MirrorSession),
  );
  return JSON.stringify([[...site.muxView], [...site.hostViews].map(([host, view]) => [host, [...view]])]);
}

function changed(spec: Fields, path: readonly string[], value: unknown): Fields {
  const [key = "", ...rest] = path;
  if (rest.length === 0) return { ...spec, [key]: value };
  const inside = spec[key];
  if (!Array.isArray(inside)) return { ...spec, [key]: changed(inside as Fields, rest, value) };
  const [first, ...others] = inside as Fields[];
  return { ...spec, [key]: [changed(first ?? {}, rest, value), ...others] };
}

const leaves: string[] = [];
const visit = (path: string, { fields }: Field): void => {
  if (fields.length === 0) leaves.push(path);
  for (const field of fields) visit(`${path}.${field.name}`, field);
};
for (const kind of KINDS.filter((each) => isForMuxes(each) || each in SPECS))
  for (const field of describeField(SCHEMAS[kind], "spec")?.fields ?? []) visit(`${kind}.${field.name}`, field);

/** The specs with a health check whose protocol uses this field. */
function withHealthCheckFor(field: string): typeof SPECS {
  const protocol = HEALTH_CHECK_PROTOCOL_NAMES.find((name) =>
    HEALTH_CHECK_PROTOCOLS[name].uses.some((used) => used === field),
  );
  const probe = { protocol, ...(protocol === "command" ? { command: "one" } : {}) };
  return protocol === undefined ? SPECS : { ...SPECS, BackendPool: { ...SPECS.BackendPool, probe } };
}

test("the lists here match the schema", () => {
  expect([...Object.keys(OTHER), ...ELSEWHERE].sort()).toEqual([...leaves].sort());
});

test.each(Object.entries(OTHER))("%s = %j changes the views of MUXes or hosts", (field, value) => {
  const [kind = "", ...path] = field.split(".");
  const base = withHealthCheckFor(field.replace("BackendPool.probe.", ""));
  const of = kind as Kind;
  expect(views({ ...base, [of]: changed(base[of], path, value) })).not.toBe(views(base));
});
