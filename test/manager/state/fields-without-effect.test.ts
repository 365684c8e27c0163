/**
 * A field that has no effect with the other fields of its object is accepted and reported. Each case has such an
 * object, and one in which the same value has an effect. Where the Managers' state shows the effect, it is compared.
 */
import { readdirSync, readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { HEALTH_CHECK_PROTOCOL_NAMES, usedSettings } from "../../../lib/core/health-check-protocols.js";
import { servingMembers } from "../../../lib/dataplane/serving-members.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import type { Field } from "../../../lib/objects/fields.js";
import { type ApplyObject, definitionOf, KINDS, type ObjectKind } from "../../../lib/objects/kinds.js";
import { unmetNeeds } from "../../../lib/objects/needs.js";
import { warningsOf } from "../../../manager/api/objects/warnings.js";
import { candidates } from "../../../manager/state/regions/routing.js";
import { pool, Site, vip } from "./fixture.js";

type Spec = Readonly<Record<string, unknown>>;

function validated(document: unknown): ApplyObject {
  const checked = validateDocument(document);
  if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
  return checked.ok;
}

const object = (kind: ObjectKind, spec: Spec): ApplyObject =>
  validated({ apiVersion: "ananta/v1", kind, metadata: { name: "it" }, spec });

const DIPS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];

/** A site that has accepted the object. A pool gets a Vip, and a Vip finds the pool "web" and the group "open". */
function siteWith(wanted: ApplyObject, level: number): Site {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level });
  site.join("mux-1", "192.0.2.1");
  site.register("host-1", DIPS);
  const group = object("SecurityGroup", { rules: [] });
  const others =
    wanted.ref.kind === "BackendPool"
      ? [vip("web", "198.51.100.1", { rules: ["tcp/80 -> it"] })]
      : [pool("web", DIPS), { ...group, ref: { ...group.ref, name: "open" } }];
  site.configure(wanted, ...others);
  return site;
}

/** Something that the product derives from an object. */
type Observer = (wanted: ApplyObject, level: number) => unknown;

/** Items of MUXes and hosts. A group alone does nothing: only the items that name it do. */
const items: Observer = (wanted, level) => {
  const { muxView, hostViews } = siteWith(wanted, level);
  const all = [muxView, ...hostViews.values()].flatMap((view) => [...view.values()]);
  return all.filter(({ kind }) => kind !== "group");
};

/** Shares of the members that serve, for each set of members that are down. */
const shares: Observer = ({ object: pooled }, level) =>
  Array.from({ length: 2 ** DIPS.length }, (_, down) => {
    if (pooled.kind !== "BackendPool") throw new Error("not a pool");
    const members = pooled.spec.members.map((one, at) => (down & (1 << at) ? { ...one, adminState: "down" } : one));
    const wanted = { ...pool("it", []), object: { ...pooled, spec: { ...pooled.spec, members } } } as ApplyObject;
    const serving = [...siteWith(wanted, level).muxView.values()].flatMap((item) =>
      item.kind === "pool" ? servingMembers(item) : [],
    );
    const sum = serving.reduce((total, { weight }) => total + weight, 0);
    return serving.map(({ dipId, weight }) => [dipId, weight / sum]);
  });

/** Endpoints in the answers of DNS. */
const answers: Observer = ({ object: { kind, spec } }) =>
  kind === "GlobalEndpoint" &&
  candidates(spec, () => null).map(({ name, weight }) => (spec.routing === "weight" ? [name, weight] : name));

interface Case {
  readonly kind: ObjectKind;
  readonly path: string;
  /** The field's default, or what else is in effect, and the value that is reported. */
  readonly values: readonly [plain: unknown, stated: unknown];
  /** Returns a spec with the value. It has an effect if `isMet`. */
  readonly spec: (value: unknown, isMet: boolean) => Spec;
  /** Null: hosts, MUXes or checks get the value, and pass it over. */
  readonly observer: Observer | null;
  /** Feature level of the object without an effect. */
  readonly level?: number;
}

const members = (...fields: readonly Spec[]) => DIPS.map((dip, at) => ({ dip, ...fields[at] }));
const BACKUP = members({}, {}, { role: "backup" });
const RULE = { name: "a", protocol: "tcp", port: 80, pool: "web" };
const ADDRESS = "198.51.100.1";
const CHECK = { protocol: "tcp", port: 80 };
const regions = (fields: Spec, west: Spec = {}): Spec => ({
  dnsName: "shop.example.com",
  endpoints: [
    { name: "west", address: "203.0.113.1", ...west },
    { name: "east", address: "203.0.113.2" },
  ],
  ...fields,
});

const HEALTH_CHECK_VALUES = {
  path: "/up",
  host: "shop.example",
  expectedStatus: ["204"],
  send: "00",
  expect: "00",
  sendText: "a",
  expectText: "a",
  service: "a",
  query: "example.com",
  queryType: "MX",
  command: "b",
  login: "b",
};

/** Each field of a health check with each protocol that does not use it. */
const HEALTH_CHECK_CASES = Object.entries(HEALTH_CHECK_VALUES).flatMap(([name, stated]) => {
  const uses = (protocol: (typeof HEALTH_CHECK_PROTOCOL_NAMES)[number]): boolean =>
    usedSettings(protocol, FEATURE_LEVEL_MAX).some((used) => used === name);
  return HEALTH_CHECK_PROTOCOL_NAMES.filter((protocol) => !uses(protocol)).map((unusing): Case => {
    const spec: Case["spec"] = (value, isMet) => {
      const protocol = isMet ? HEALTH_CHECK_PROTOCOL_NAMES.find(uses) : unusing;
      const own = {
        ...(protocol === "command" && { command: "a" }),
        ...(protocol === "dns" && { query: "a.example" }),
      };
      return { members: members(), probe: { protocol, ...own, ...(value !== undefined && { [name]: value }) } };
    };
    return { kind: "BackendPool", path: `probe.${name}`, values: [undefined, stated], spec, observer: items };
  });
});

const ofKind =
  (kind: ObjectKind) =>
  (path: string, values: Case["values"], observer: Case["observer"], spec: Case["spec"], level?: number): Case => {
    return { kind, path, values, observer, spec, ...(level && { level }) };
  };
const [ofPool, ofVip] = [ofKind("BackendPool"), ofKind("Vip")];
const [ofGroup, ofName] = [ofKind("SecurityGroup"), ofKind("GlobalEndpoint")];

const CASES: readonly Case[] = [
  ...HEALTH_CHECK_CASES,
  ofPool("probe.expect", ["", "00"], items, (bytes) => ({ members: members(), probe: { ...CHECK, expect: bytes } }), 8),
  ofPool("probe.queryType", ["A", "MX"], null, (queryType, isMet) => ({
    probe: { protocol: "dns", queryType, query: isMet ? "example.com" : "" },
  })),
  ofPool("members[0].weight", [100, 5], shares, (weight, isMet) => ({
    members: members({ weight }),
    ...(!isMet && { singleActive: "available" }),
  })),
  ofPool("members[0].maxConnections", [0, 5], items, (maxConnections, isMet) => ({
    members: members({ maxConnections }),
    ...(!isMet && { singleActive: "available" }),
  })),
  ...Object.entries({ redispatch: false, balance: "leastConnections", slowStartSeconds: 30 }).map(([name, stated]) =>
    ofPool(name, [undefined, stated], items, (value, isMet) => ({
      members: members(),
      [name]: value,
      ...(!isMet && { singleActive: "available" }),
    })),
  ),
  ofPool("backups", [undefined, "first"], items, (backups, isMet) => ({
    members: members(isMet ? { role: "backup" } : {}),
    backups,
  })),
  ofPool("backups", [undefined, "first"], items, (backups, isMet) => ({
    members: members({ role: "backup" }),
    backups,
    ...(!isMet && { singleActive: "available" }),
  })),
  ofPool("carriers", [undefined, ["host-1"]], null, (carriers, isMet) => ({
    members: members(isMet ? { agentless: true } : {}),
    carriers,
  })),
  ofPool("affinitySeconds", [undefined, 60], items, (affinitySeconds, isMet) => ({
    members: members(),
    affinitySeconds,
    ...(!isMet && { singleActive: "available" }),
  })),
  ofPool("leaseSeconds", [undefined, 10], null, (leaseSeconds, isMet) => ({
    members: members(),
    singleActive: isMet ? "fenced" : "available",
    leaseSeconds,
  })),
  ofPool("members[0].adminState", ["none", "up"], null, (adminState, isMet) => ({
    members: members({ adminState }),
    probe: isMet ? CHECK : null,
  })),
  ofPool("failoverPercent", [0, 75], shares, (failoverPercent, isMet) => ({
    members: isMet ? BACKUP : members(),
    failoverPercent,
  })),
  ofPool("failoverPercent", [0, 75], shares, (failoverPercent, isMet) => ({
    members: BACKUP,
    failoverPercent,
    ...(!isMet && { singleActive: "available" }),
  })),
  ofPool("failoverPercent", [0, 100], shares, (failoverPercent, isMet) => ({
    members: isMet ? BACKUP : members({}, { role: "backup" }, { role: "backup" }),
    failoverPercent,
  })),
  ofPool("tcpOnDown", ["persist", "reset"], null, (tcpOnDown) => ({ members: members(), tcpOnDown }), 8),
  ...["idleReset", "fastpath"].map((name) =>
    ofVip(`rules[0].${name}`, [true, false], null, (value, isMet) => ({
      address: ADDRESS,
      rules: [{ ...RULE, protocol: isMet ? "tcp_udp" : "udp", [name]: value }],
    })),
  ),
  ...Object.entries({ hairpin: "drop", ping: false, reach: "region", securityGroups: ["open"] }).map(([name, stated]) =>
    ofVip(name, [undefined, stated], items, (value, isMet) => ({
      address: ADDRESS,
      rules: isMet ? [RULE] : [],
      outbound: { pools: ["web"] },
      [name]: value,
    })),
  ),
  ofVip("outbound.udpIdleSeconds", [0, 119], null, (seconds, isMet) => ({
    address: ADDRESS,
    outbound: { pools: ["web"], udpIdleSeconds: isMet ? 120 : seconds },
  })),
  ...[
    ["sg:open", { direction: "out" }],
    ["probe", { direction: "out" }],
    ["probe", { protocol: "icmp" }],
  ].map(([stated, unmet]) =>
    ofGroup("rules[0].peer", ["10.0.0.0/8", stated], null, (peer, isMet) => ({
      rules: [{ direction: "in", protocol: "all", peer, action: "allow", priority: 1, ...(!isMet && (unmet as Spec)) }],
    })),
  ),
  ofName("endpoints[0].weight", [100, 5], answers, (weight, isMet) =>
    regions({ routing: isMet ? "weight" : "priority" }, { weight }),
  ),
  ...["weight", "roundTrip"].map((routing) =>
    ofName("endpoints[0].priority", [100, 5], answers, (priority, isMet) =>
      regions({ routing: isMet ? "priority" : routing }, { priority }),
    ),
  ),
  ofName("timeoutSeconds", [5, 1], null, (timeoutSeconds, isMet) =>
    regions({ timeoutSeconds }, { checks: isMet ? [CHECK] : [] }),
  ),
  ...(["path", "host", "expectedStatus"] as const).flatMap((name) => {
    const checks = (value: unknown, isMet: boolean) => ({
      checks: [{ ...CHECK, protocol: isMet ? "https" : "tcp", [name]: value }],
    });
    const values = [undefined, HEALTH_CHECK_VALUES[name]] as const;
    return [
      ofName(`checks[0].${name}`, values, null, (...given) => regions(checks(...given))),
      ofName(`endpoints[0].checks[0].${name}`, values, null, (...given) => regions({}, checks(...given))),
    ];
  }),
];

describe.each(CASES)("$kind $path", ({ kind, path, values: [plain, stated], spec, observer, level }) => {
  const of = (value: unknown, isMet: boolean): ApplyObject => object(kind, spec(value, isMet));
  const unmetLevel = level ?? FEATURE_LEVEL_MAX;

  test("is accepted and reported where it has no effect", () => {
    const wanted = of(stated, false);
    expect(warningsOf([wanted], siteWith(wanted, unmetLevel).machine)).toEqual([
      expect.stringContaining(` default/it: spec.${path} has no effect; it needs `),
    ]);
    expect(unmetNeeds(of(plain, false).object, unmetLevel)).toEqual([]);
    if (observer) expect(observer(wanted, unmetLevel)).toEqual(observer(of(plain, false), unmetLevel));
  });

  test("is not reported where it has one", () => {
    expect(unmetNeeds(of(stated, true).object, FEATURE_LEVEL_MAX)).toEqual([]);
    if (observer)
      expect(observer(of(stated, true), FEATURE_LEVEL_MAX)).not.toEqual(observer(of(plain, true), FEATURE_LEVEL_MAX));
  });
});

test("every field with a need has a case", () => {
  const needy = (field: Field, path: string): readonly string[] => {
    if (field.type === "list") return needy(field.item, path);
    if (field.type !== "record") return [];
    const inner = Object.entries(field.fields).flatMap(([name, one]) => needy(one, `${path}.${name}`));
    return [...(field.needs ?? []).map((need) => `${path}.${need.field}`), ...inner];
  };
  expect(new Set(KINDS.flatMap((kind) => needy(definitionOf(kind).spec, kind)))).toEqual(
    new Set(CASES.map(({ kind, path }) => `${kind}.${path.replaceAll("[0]", "")}`)),
  );
});

test("the same field of many items has one warning, and a weight of 0 has none", () => {
  const spec = { singleActive: "fenced", members: members({ weight: 0 }, { weight: 1 }, { weight: 2 }) };
  expect(unmetNeeds(object("BackendPool", spec).object, FEATURE_LEVEL_MAX)).toEqual([
    expect.stringMatching(/^spec.members\[1\].weight \(and 1 more\) has no effect; it needs a pool without singleA/),
  ]);
});

test("the examples and the objects in the docs have no such field", () => {
  const read = (folder: string, ending: string): readonly string[] => {
    const at = new URL(`../../../${folder}/`, import.meta.url);
    const names = readdirSync(at, { encoding: "utf8", recursive: folder === "docs" });
    return names.flatMap((name) => (name.endsWith(ending) ? readFileSync(new URL(name, at), "utf8") : []));
  };
  const blocks = [...read("docs", ".md"), ...read(".", ".md")].flatMap((page) =>
    [...page.matchAll(/```yaml\n(.*?)```/gs)].map(([, block]) => block ?? ""),
  );
  const objects = [...read("examples", ".yaml"), ...blocks]
    .flatMap((text) => parseAllDocuments(text))
    .map((document) => validateDocument(document.toJS()))
    .flatMap((result) => ("ok" in result ? result.ok : []));
  expect(objects.length).toBeGreaterThan(20);
  expect(objects.flatMap((one) => unmetNeeds(one.object, FEATURE_LEVEL_MAX))).toEqual([]);
});
