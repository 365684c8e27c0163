/**
 * Golden record of objects, in `golden-objects.txt`: their bytes in the log and in snapshots at each feature level, and
 * the answers to odd values in documents and in the log. Clusters have stored these bytes, and replicas of other builds
 * give these answers. A line of a released level must therefore never change. `npx vitest run FILE -u` writes the file.
 */
import { createHash } from "node:crypto";
import { expect, test } from "vitest";
import { objectHeader, objectRow } from "../../../cli/objects/object-columns.js";
import { OBJECT_TYPE_WORDS, TYPE_WORDS } from "../../../cli/objects/resource-types.js";
import type { LogIndex } from "../../../lib/core/brands.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { levelProblems } from "../../../lib/documents/request-problems.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import { wireObject } from "../../../manager/api/objects/status.js";
import { documentFromWire, wireApplyObject } from "../../../lib/documents/wire.js";
import { type ApplyObject, KIND_WORDS, type ObjectKind } from "../../../lib/objects/kinds.js";
import { type Command, commandFormatOf } from "../../../manager/state/commands/commands.js";
import { createStateMachine, decodeBatch, encodeBatch } from "../../../manager/state/index.js";
import { readSpec } from "../../../manager/state/spec-readers.js";
import { ananta } from "../../../proto/gen/wire.js";
import { HASH_KEY, ip, LARGE, registerHost, WALL_MS } from "./fixture.js";

const LEVELS = [1, 2, 3, 4, 5, 6];

const request = { path: "/up", host: "a.example", expectedStatus: ["204", "300-399"] };
const check = { protocol: "https", address: "db.example.net", port: 443, ...request };
const times = { intervalSeconds: 10, timeoutSeconds: 4 };

/** For each kind: a spec that leaves out what it may, and one with another value in every field. */
const SPECS = {
  Tenant: [{}, { weight: 3, addressSpaces: ["10.0.0.0/8"], maxVips: 9, maxRulesPerVip: 99 }],
  SecurityGroup: [
    { rules: [] },
    {
      rules: [
        { direction: "in", protocol: "tcp", ports: [80, "90-99"], peer: "sg:short", action: "allow", priority: 1 },
        { direction: "in", protocol: "all", peer: "10.0.0.0/8", action: "deny", priority: 10 },
      ],
    },
  ],
  BackendPool: [
    { members: [{ dip: "10.0.0.3" }], probe: { protocol: "tcp" } },
    {
      members: [{ dip: "10.0.0.1", port: 81, weight: 0, role: "backup", adminState: "up" }, { dip: "10.0.0.2" }],
      maxMembers: 20,
      failoverPercent: 50,
      allDown: "drop",
      tcpOnDown: "reset",
      drainTimeoutSeconds: 30,
      probe: {
        protocol: "udp",
        port: 82,
        ...times,
        healthyThreshold: 3,
        unhealthyThreshold: 4,
        ...request,
        send: "00ff",
        expect: "01",
      },
      securityGroups: ["full"],
    },
  ],
  Vip: [
    { address: "198.51.100.1", rules: [{ name: "all", protocol: "all", pool: "short" }] },
    {
      address: "198.51.100.2",
      scope: "internal",
      adminState: "down",
      hairpin: "drop",
      securityGroups: ["full"],
      overload: { action: "none", restoreAfterSeconds: 60 },
      rules: [
        {
          name: "dns",
          protocol: "tcp_udp",
          port: 53,
          pool: "full",
          backendPort: 53,
          distribution: "clientIp",
          floatingIp: true,
          idleSeconds: 60,
          idleReset: false,
          fastpath: false,
        },
        ...[80, 443, 8080].map((port) => ({ name: `p${port}`, protocol: "tcp", port, pool: "short" })),
      ],
      inboundNat: [{ name: "ssh", protocol: "tcp", ports: "50000-50019", pool: "full", backendPort: 22 }],
      outbound: {
        pools: ["full", "short"],
        maxPorts: 512,
        minPorts: 8,
        selection: "paired",
        udpMapping: "endpointIndependent",
        tcpIdleSeconds: 61,
        udpIdleSeconds: 11,
        idleReset: false,
        onExhaustion: "drop",
        queueSeconds: 0,
      },
    },
  ],
  GlobalEndpoint: [
    { dnsName: "a.example.com", endpoints: [{ name: "west", address: "192.0.2.1" }] },
    {
      dnsName: "Español.Example.COM.",
      ttlSeconds: 5,
      routing: "weight",
      ...times,
      toleratedFailures: 0,
      recoverySeconds: 7,
      allDown: "noAnswer",
      checks: [{ protocol: "tcp", port: 80 }],
      endpoints: [
        { name: "west", address: "West.example.net", priority: 1, weight: 2, adminState: "down", checks: [check] },
        { name: "east", address: "2001:DB8::1" },
      ],
    },
  ],
  MirrorSession: [
    { dip: "10.0.0.1", target: "10.0.0.2", until: "2026-05-01T13:00:00Z" },
    {
      dip: "10.0.0.3",
      target: "10.0.0.2",
      until: "2026-05-02T13:00:00Z",
      vni: 7,
      packetBytes: 64,
      packetsPerSecond: 9,
    },
  ],
} as const;
const KINDS = Object.keys(SPECS) as (keyof typeof SPECS)[];

/** Fields that need a higher level than their kind. */
const LATER = [
  ["Vip", { description: "the shop" }],
  ["Vip", { reach: "region" }],
  ["Tenant", { regionNetworks: ["172.16.0.0/12"] }],
] as const;

const validated = (kind: ObjectKind, name: string, spec: unknown, labels = {}) =>
  validateDocument({ apiVersion: "ananta/v1", kind, metadata: { name, labels }, spec });

function objectOf(kind: keyof typeof SPECS, which: 0 | 1, more = {}, labels = {}): ApplyObject {
  const name = (kind === "Tenant" ? ["other", "default"] : ["short", "full"])[which]!;
  const result = validated(kind, name, { ...SPECS[kind][which], ...more }, labels);
  if ("problems" in result) throw new Error(JSON.stringify(result.problems));
  return result.ok;
}

const digestOf = (lines: readonly string[]): string =>
  createHash("sha256").update(lines.join("\n")).digest("hex").slice(0, 16);
const textOf = (chunks: Iterable<Uint8Array>): string => Buffer.concat([...chunks]).toString();
const bytesOf = (message: ananta.v1.Object.$Properties): Buffer =>
  Buffer.from(ananta.v1.Object.encode(message).finish());

/** The result as JSON, or the error. */
function outcomeOf(work: () => unknown): string {
  try {
    return JSON.stringify(work());
  } catch (caught) {
    const { code, message, facts } = AnantaError.from(caught);
    return `${code} ${message} ${JSON.stringify(facts)}`;
  }
}

/** Commands that create, change and delete objects of all kinds, some of them in vain. */
function story(level: number): readonly (readonly [string, Command])[] {
  const apply = (...objects: ApplyObject[]): Command => ({ kind: "apply-objects", objects });
  const both = (kind: keyof typeof SPECS) => [objectOf(kind, 0), objectOf(kind, 1)];
  const deleting = (...objects: ApplyObject[]): Command => ({ kind: "delete-objects", objects });
  const activate = ["activate", { kind: "activate", upToIndex: 1_000 as LogIndex }] as const;
  const all = KINDS.flatMap(both).filter((object) => levelProblems([object], level).length === 0);
  return [
    [
      "bootstrap",
      { kind: "bootstrap", clusterId: "golden", clusterEpoch: 1, hashKey: HASH_KEY, muxKey: "f".repeat(32) },
    ],
    ["raise", { kind: "raise-level", level }],
    ["join", { kind: "join-mux", name: "m", bootId: "m-1", address: ip("192.0.2.9"), capacity: LARGE }],
    ["register", registerHost("h", ["10.0.0.1", "10.0.0.2", "10.0.0.3"])],
    ["VIPs without pools", apply(...both("Vip"))],
    ...KINDS.map((kind) => [`create ${kind}`, apply(...both(kind))] as const),
    activate,
    ...LATER.map(([kind, more]) => [`set ${Object.keys(more).join()}`, apply(objectOf(kind, 1, more))] as const),
    ["label", apply(...all.map((object) => ({ ...object, labels: { b: "1", a: "2" } })))],
    ["change a pool", apply(objectOf("BackendPool", 1, { members: [{ dip: "10.0.0.3" }] }))],
    ["change a name", apply(objectOf("GlobalEndpoint", 0, { dnsName: "b.example.com" }))],
    ["change a session", apply(objectOf("MirrorSession", 0, { vni: 2 }))],
    ["take a name", apply(objectOf("GlobalEndpoint", 1, { dnsName: "b.example.com" }))],
    ["copy copies", apply(objectOf("MirrorSession", 0, { dip: "10.0.0.2", target: "10.0.0.1" }))],
    ["snapshot", { kind: "tick" }],
    activate,
    ...KINDS.map((kind) => [`delete ${kind}`, deleting(...both(kind))] as const),
    ["delete all", deleting(...all)],
    activate,
  ];
}

/** For each command: digests of the entry, of the answer, of the snapshot, and of what receivers and clients see. */
function* logRecord(level: number): Iterable<string> {
  const machine = createStateMachine();
  for (const [at, [title, command]] of story(level).entries()) {
    const index = (at + 1) as LogIndex;
    const formatVersion = commandFormatOf(at === 0 ? 1 : level);
    const batch = { formatVersion, clusterTimeMs: at, wallMs: WALL_MS, muxSafeIndex: at as LogIndex };
    let entry: Uint8Array = new Uint8Array();
    const answer = outcomeOf(() => {
      entry = encodeBatch({ ...batch, commands: [{ origin: null, command }] });
      return machine.apply(decodeBatch(entry), index).results;
    });
    const restored = createStateMachine();
    restored.restore(machine.snapshot(), index);
    expect(restored.digest()).toBe(machine.digest());
    const views = [machine.muxDigest(), ...machine.hosts().map(({ hostId }) => machine.hostDigest(hostId))];
    const shown = KINDS.flatMap((kind) => machine.objects(kind, null)).map((object) => {
      const message = ananta.v1.Object.decode(bytesOf(wireObject(object, machine, index)));
      const rows = [false, true].map((wide) => objectRow(message, { wide, tenant: wide }));
      return JSON.stringify([
        documentFromWire(message),
        objectHeader(object.ref.kind, { wide: true, tenant: true }),
        rows,
      ]);
    });
    const digests = [
      digestOf([textOf([entry])]),
      digestOf([answer]),
      machine.digest(),
      digestOf(views),
      digestOf(shown),
    ];
    yield `level ${level}, ${title}: ${digests.join(" ")}`;
    if (title === "snapshot" && level === 5) yield textOf(machine.snapshot()).slice(1);
  }
}

const ODD = [
  ...[undefined, null, true, -1, 0, 1, 5, 8, 10, 30, 1.5, 600, 1_001, 65_535, 65_536, 86_401, 2 ** 24, 2 ** 53],
  ...["", "8", "x", "TCP", "all", "udp", "region", "global", "a\nb", "299-200", "9-1", "/", "x".repeat(600), "p80"],
  ...["10.0.0.2", "127.0.0.1", "::FFFF:10.0.0.1", "2001:db8::1", "10.0.0.1/8", "east", "xn--espaol-zwa.example.com"],
  ...[[], [null], ["short", "short"], {}, { prot: 1 }, { zzzzzzzz: 1 }],
];

/** Each place in a value, with a function that copies the whole with another value there. */
function* placesOf(value: unknown, path: string): Iterable<readonly [string, unknown, (other: unknown) => unknown]> {
  yield [path, value, (other) => other];
  if (typeof value !== "object" || value === null) return;
  for (const [key, inner] of Object.entries(value).slice(0, Array.isArray(value) ? 1 : Infinity)) {
    const copy = (other: unknown) =>
      Array.isArray(value) ? [other, ...(value as unknown[]).slice(1)] : { ...value, [key]: other };
    for (const [below, found, put] of placesOf(inner, `${path}.${key}`))
      yield [below, found, (other) => copy(put(other))];
  }
}

/** For each field: digests of the answers to odd values in a document, and in the log. */
function* fieldRecord(kind: keyof typeof SPECS): Iterable<string> {
  const more = Object.assign({}, ...LATER.flatMap(([of, fields]) => (of === kind ? [fields] : []))) as object;
  const stored = readSpec(kind, objectOf(kind, 1, more).object.spec, 6).spec;
  for (const [path, value, put] of placesOf(stored, kind)) {
    const long = Array.isArray(value) ? [2, 9, 70, 260].map((length) => Array<unknown>(length).fill(value[0])) : [];
    const specs = [...ODD, ...long].map((odd): unknown => JSON.parse(JSON.stringify(put(odd) ?? null)));
    const documents = specs.map((spec) => {
      const result = validated(kind, "x", withoutZeros(spec, path));
      if ("problems" in result) return JSON.stringify(result.problems);
      const bytes = bytesOf(wireApplyObject(result.ok));
      const levels = LEVELS.map((level) => levelProblems([result.ok], level));
      const document = documentFromWire(ananta.v1.Object.decode(bytes));
      return JSON.stringify([readSpec(kind, result.ok.object.spec, 8), bytes.toString("hex"), document, levels]);
    });
    const entries = specs.flatMap((spec) => [3, 6].map((level) => outcomeOf(() => readSpec(kind, spec, level))));
    yield `${path}: ${digestOf(documents)} ${digestOf(entries)}`;
  }
}

/** Stored specs have 0 and "" for ports and addresses that a document leaves out. The one at `path` stays. */
const withoutZeros = (spec: unknown, path: string): unknown =>
  JSON.parse(JSON.stringify(spec), function (this: object, key, value: unknown) {
    const isLeftOut = (key === "port" && value === 0) || (key === "address" && value === "");
    const isTested = path.endsWith(`.${key}`) && !("weight" in this && this.weight === 100);
    return isLeftOut && !isTested ? undefined : value;
  });

test("objects have the recorded bytes, messages and checks", async () => {
  const lines = [
    ...LEVELS.flatMap((level) => [...logRecord(level)]),
    ...KINDS.flatMap((kind) => [...fieldRecord(kind)]),
  ];
  await expect(`${lines.join("\n")}\n`).toMatchFileSnapshot("golden-objects.txt");
});

test("messages list the kinds in their released order, before any others", () => {
  expect(KIND_WORDS).toMatch(/^Vip, BackendPool, Tenant, SecurityGroup, GlobalEndpoint( or|, MirrorSession.* or) \w+$/);
  expect(OBJECT_TYPE_WORDS).toMatch(/^vips, backendpools, tenants, securitygroups, globalendpoints.* and \w+$/);
  expect(TYPE_WORDS).toMatch(
    /^vips, backendpools \(pools\), tenants, securitygroups \(sg\), globalendpoints \(ge\), mirrorsessions \(ms\), .*muxes, hosts, replicas$/,
  );
});
