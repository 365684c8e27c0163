/** Agentless members and their carrier DIPs. `Site` checks the invariants and views after every entry. */
import { expect, test } from "vitest";
import type { LogIndex, Port } from "../../../lib/core/brands.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { createRandom } from "../../../lib/core/random.js";
import { agentBootId } from "../../../lib/dataplane/host-probe.js";
import type { MuxPoolItem } from "../../../lib/dataplane/mux-items.js";
import { servingMembers } from "../../../lib/dataplane/serving-members.js";
import type { BackendPoolSpec, PoolMember } from "../../../lib/objects/backend-pool.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { TENANT_DEFAULTS } from "../../../lib/objects/tenant.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import { checkHostEndpoints } from "../../../manager/state/apply/host-endpoints.js";
import { AGENTLESS_MAX } from "../../../manager/state/apply/limits.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { ip, pool, poolRef, registerHost, rule, Site, vip } from "./fixture.js";
import { memberSpec, healthCheckSpec } from "./specs.js";

const SEED = Number(process.env["ANANTA_TEST_SEED"] ?? 1);
const [A, B] = ["10.9.0.1", "10.9.0.2"];
const HEALTH_CHECK = healthCheckSpec({ protocol: "tcp", port: 80 as Port });
const WEB = vip("web", "198.51.100.1", { rules: ["tcp/80 -> web", "udp/53 -> web"] });

function addServer(site: Site, name: string, address: string, boot = 0): void {
  const bootId = agentBootId(Uint8Array.of(boot >> 8, boot, 0, 0, 0, 0));
  const { incarnation } = site.ok("host-registered", registerHost(name, [address], [], bootId));
  site.apply({ kind: "declare-server", name, incarnation, locators: [ip(address)], addresses: [ip(address)] });
}

function newSite(servers = 2): Site {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
  for (let at = 1; at <= servers; at++) addServer(site, `s${at}`, `10.0.0.${at}`);
  return site;
}

const agentless = (dip: string, more: Partial<PoolMember> = {}): PoolMember =>
  memberSpec({ dip: ip(dip), port: 0 as Port, weight: 100, agentless: true, ...more });
const poolOf = (
  members: readonly PoolMember[],
  spec: Partial<BackendPoolSpec> = {},
  name = "web",
  tenant = "default",
) => pool(name, [], { tenant, spec: { members, ...spec } });
const tenantOf = (name: string, agentlessNetworks: readonly string[]): ApplyObject => ({
  ref: { kind: "Tenant", tenant: name, name },
  labels: {},
  expectedGeneration: null,
  object: { kind: "Tenant", spec: { ...TENANT_DEFAULTS, agentlessNetworks } },
});

const itemOf = ({ machine }: Site, tenant = "default") => machine.muxItemsOf(poolRef("web", tenant))[0] as MuxPoolItem;
const refusal = (site: Site, ...objects: ApplyObject[]) => site.refused({ kind: "apply-objects", objects }).message;

/** Texts such as "10.9.0.1@s1". */
function serving(site: Site, tenant = "default"): string[] {
  const { dips, hosts } = site.machine.inspect();
  const rows = servingMembers(itemOf(site, tenant)).map(({ dipId }) => dips.must(dipId));
  return rows.map(({ address, hostId }) => `${address}@${hosts.must(hostId!).name}`).sort();
}

function report(site: Site, name: string, address: string, healthy: boolean): void {
  const host = site.machine.hostByName(name)!;
  const { hostId, incarnation } = host;
  const dips = site.machine.inspect().dips.onHost(host);
  const transitions = dips
    .filter((dip) => dip.address === address)
    .flatMap(({ dipId, pools }) => [...pools].map((poolId) => ({ poolId, dipId, healthy, reason: "" })));
  site.apply({ kind: "report-health", hostId, incarnation, transitions });
}

function expectSameAfterRestore({ machine, index }: Site): void {
  const restored = createStateMachine();
  restored.restore([...machine.snapshot()], index as LogIndex);
  const digestsOf = (one: typeof restored) => [
    one.digest(),
    one.muxDigest(),
    one.hosts().map(({ hostId }) => one.hostDigest(hostId)),
  ];
  expect(digestsOf(restored)).toEqual(digestsOf(machine));
}

test("three hosts carry a member, first those beside a MUX, and only a fenced one is replaced", () => {
  const site = newSite(4);
  site.join("s4", "10.0.0.4");
  site.configure(poolOf([agentless(A)]), WEB);
  expect(serving(site)).toEqual([`${A}@s1`, `${A}@s2`, `${A}@s4`]);
  site.apply({ kind: "expire-hosts", hosts: [site.machine.hostByName("s1")!] });
  expect(serving(site)).toEqual([`${A}@s2`, `${A}@s4`]);
  site.apply({ kind: "fence-host", name: "s1", reason: "dead" });
  expect(serving(site)).toEqual([`${A}@s2`, `${A}@s3`, `${A}@s4`]);
});

test("a carrier has the items of a member, and nothing starts FastPath", () => {
  const site = newSite();
  site.configure(poolOf([agentless(A)], { probe: HEALTH_CHECK }), WEB);
  for (const host of ["s1", "s2"]) report(site, host, A, true);
  const items = [...site.machine.hostItems(site.machine.hostByName("s1")!.hostId)];
  const ofKind = (kind: string) => items.filter((item) => item.kind === kind);
  expect(ofKind("dip")).toContainEqual(
    expect.objectContaining({ address: A, locator: "10.0.0.1", memberId: site.dipId(A) }),
  );
  expect(ofKind("endpoint")).toMatchObject([{ fastpath: false }, { fastpath: false }]);
  expect([ofKind("probe"), ofKind("rule"), ofKind("owner")].map(({ length }) => length)).toEqual([1, 2, 2]);
  expect([...site.machine.muxItems()].filter(({ kind }) => kind === "rule")).toMatchObject([
    { fastpath: false },
    { fastpath: false },
  ]);
});

test("an agent takes the member over after its first health check, and gives it back when it is fenced", () => {
  const site = newSite();
  site.configure(poolOf([agentless(A)], { probe: HEALTH_CHECK }), WEB);
  for (const host of ["s1", "s2"]) report(site, host, A, true);
  addServer(site, "a", A);
  expect(serving(site)).toEqual([`${A}@s1`, `${A}@s2`]);
  report(site, "a", A, true);
  expect(serving(site)).toEqual([`${A}@a`]);
  expect(itemOf(site).members.map(({ weight }) => weight)).toEqual([100, 0, 0]);
  site.apply({ kind: "fence-host", name: "a", reason: "left" });
  expect(serving(site)).toEqual([`${A}@s1`, `${A}@s2`]);
});

test("a host that the pool no longer names keeps its carrier DIP, without weight and health check", () => {
  const site = newSite();
  site.configure(poolOf([agentless(A)], { probe: HEALTH_CHECK }), WEB);
  for (const host of ["s1", "s2"]) report(site, host, A, true);
  site.configure(poolOf([agentless(A)], { probe: HEALTH_CHECK, carriers: ["s2", "unknown"] }));
  expect(serving(site)).toEqual([`${A}@s2`]);
  expect([site.hostKeys("s1", "endpoint").length, site.hostKeys("s1", "probe").length]).toEqual([2, 0]);
});

test("maxConnections is divided among the carriers, and working ones get the remainder", () => {
  const site = newSite(3);
  const limits = () =>
    [...site.machine.hostItems(site.machine.hostByName("s2")!.hostId)].flatMap((item) =>
      item.kind === "owner" ? item.maxConnections : [],
    );
  site.configure(poolOf([agentless(A, { maxConnections: 10 })], { probe: HEALTH_CHECK }), WEB);
  for (const host of ["s2", "s3"]) report(site, host, A, true);
  expect(limits().sort()).toEqual([3, 4]); // s1 has not checked yet, and owns no slots
  site.configure(poolOf([agentless(A, { maxConnections: 1 })], { probe: HEALTH_CHECK }));
  expect(serving(site)).toEqual([`${A}@s2`]);
  report(site, "s2", A, false);
  expect(serving(site)).toEqual([`${A}@s3`]);
});

test("failoverPercent counts members, whatever number of carriers works", () => {
  const site = newSite(3);
  const members = [agentless(A), agentless(B), agentless("10.9.0.3", { role: "backup" })];
  site.configure(poolOf(members, { probe: HEALTH_CHECK, failoverPercent: 100 }), WEB);
  for (const { dip } of members) report(site, "s1", dip, true);
  expect(serving(site)).toEqual([`${A}@s1`, `${B}@s1`]);
  report(site, "s1", B, false);
  expect(serving(site)).toEqual([`${A}@s1`, "10.9.0.3@s1"]);
});

test("the term of an active member outlasts its carriers, and a handover waits for all of them", () => {
  const site = newSite(3);
  site.configure(poolOf([agentless(A), agentless(B)], { singleActive: "available" }), WEB);
  site.apply({ kind: "fence-host", name: "s1", reason: "dead" });
  expect(itemOf(site).active).toEqual({ epoch: 1, dipId: site.dipId(A) });
  site.ok("pool-switched", { kind: "switch-pool", tenant: "default", name: "web", dip: ip(B) });
  expect(site.machine.activeMember(itemOf(site).poolId)).toMatchObject({
    dipId: site.dipId(B),
    handover: { from: 2, carriers: [3] },
  });
  expectSameAfterRestore(site);
});

test("an active member that gets its own agent keeps its term, and that host is recorded for it", () => {
  const site = newSite();
  site.configure(poolOf([agentless(A), agentless(B)], { singleActive: "available" }), WEB);
  const active = () => site.machine.activeMember(itemOf(site).poolId);
  addServer(site, "a", A);
  const onOwnHost = { epoch: 1, dipId: site.dipId(A), hostId: site.machine.hostByName("a")!.hostId };
  expect(active()).toMatchObject(onOwnHost);
  site.configure(pool("web", [A, B], { spec: { singleActive: "available" } }));
  expect(active()).toMatchObject(onOwnHost);
  expect(active()?.handover).toBeUndefined();
});

test("a backend that is declared with an identity is a new one, which does not inherit the carriers", () => {
  const site = newSite();
  site.configure(poolOf([agentless(A)], { probe: HEALTH_CHECK }), WEB);
  for (const host of ["s1", "s2"]) report(site, host, A, true);
  const dips = [{ tenant: "default", address: ip(A), locator: ip("10.0.0.9"), identity: "vm" }];
  site.ok("host-registered", { kind: "register-host", name: "hypervisor", bootId: "1", heldRanges: [], dips });
  expect(itemOf(site).members.map(({ dipId }) => dipId)).toEqual([site.dipId(A)]);
  report(site, "hypervisor", A, true);
  expect(serving(site)).toEqual([`${A}@hypervisor`]);
});

test("what needs an agent is refused, whichever object comes first", () => {
  const site = newSite();
  const carried = (spec: Partial<BackendPoolSpec> = {}) => poolOf([agentless(A)], spec);
  const commands = { promote: "up", demote: "", timeoutSeconds: 5, coldStandby: false };
  expect(refusal(site, carried({ singleActive: "fenced" }))).toContain("fenced needs the lease of one agent");
  expect(refusal(site, carried({ singleActive: "available", commands }))).toContain("commands are run by");
  expect(refusal(site, carried({ probe: { ...HEALTH_CHECK, protocol: "command" } }))).toContain(
    "a command check is run by",
  );
  expect(refusal(site, poolOf([agentless(A, { identity: "x" })]))).toContain("only an agent knows the identity");
  const withSpec = (more: Partial<VipSpec>) =>
    ({ ...WEB, object: { kind: "Vip", spec: { ...WEB.object.spec, ...more } } }) as ApplyObject;
  const uses = {
    floatingIp: withSpec({ rules: [{ ...rule("tcp/80 -> web"), floatingIp: true }] }),
    sendFirst: withSpec({ rules: [{ ...rule("udp/53 -> web"), sendFirst: true }] }),
    outbound: vip("web", "198.51.100.1", { outbound: ["web"] }),
    inboundNat: withSpec({
      inboundNat: [{ name: "ssh", protocol: "tcp", ports: "50000-50199", pool: "web", backendPort: 22 as Port }],
    }),
  };
  for (const [field, user] of Object.entries(uses)) {
    site.configure(carried(), WEB);
    expect(refusal(site, user)).toContain(`${field} needs an agent on each backend`);
    site.configure(pool("web", [A]), user);
    expect(refusal(site, carried())).toContain(`has ${field}, which needs an agent`);
  }
});

test("a tenant reaches only its networks, and never servers, other tenants, VIPs or special addresses", () => {
  const site = newSite();
  site.join("mux", "10.0.1.1");
  site.configure(pool("web", []), WEB);
  const ofBlue = (address: string) => poolOf([agentless(address)], {}, "web", "blue");
  expect(refusal(site, ofBlue(A))).toContain("lies in none of the agentlessNetworks of tenant blue");
  site.configure(tenantOf("blue", ["0.0.0.0/0", "::/0", "10.0.0.1/32"]), ofBlue(A));
  expect(serving(site, "blue")).toHaveLength(2);
  for (const address of ["127.0.0.1", "169.254.0.7", "224.0.0.1", "255.255.255.255", "0.0.0.0", "::1", "fe80::1"])
    expect(refusal(site, ofBlue(address))).toContain(`${address} is `);
  expect(refusal(site, ofBlue("198.51.100.1"))).toContain("is the address of VIP");
  expect(refusal(site, ofBlue("10.0.0.1"))).toContain("belongs to a backend of another tenant");
  expect(refusal(site, ofBlue("10.0.1.1"))).toContain("belongs to a server of this site");
  expect(refusal(site, tenantOf("blue", ["10.8.0.0/16"]))).toContain("would lie in none of them");
  site.join("later", A);
  expect(serving(site, "blue")).toEqual([]);
  site.configure(tenantOf("blue", [`${A}/32`]));
  expect(serving(site, "blue")).toHaveLength(2);
});

test("a stored member keeps its carriers when its backend joins by another address, or shares one with a tenant", () => {
  const site = newSite();
  site.configure(tenantOf("shop", ["10.9.0.0/24"]));
  site.configure(poolOf([agentless(A), agentless(B)]), WEB);
  site.configure(poolOf([agentless(A)], {}, "web", "shop"));
  const { incarnation } = site.ok("host-registered", registerHost("a", ["10.8.0.1"]));
  const addresses = ["10.8.0.1", A].map(ip);
  site.apply({ kind: "declare-server", name: "a", incarnation, locators: [ip("10.8.0.1")], addresses });
  const dips = [{ tenant: "shop", address: ip(B), locator: ip("172.16.0.1") }];
  site.ok("host-registered", { kind: "register-host", name: "hypervisor", bootId: "1", heldRanges: [], dips });
  expect(serving(site)).toEqual([`${A}@s1`, `${A}@s2`, `${B}@a`, `${B}@s1`, `${B}@s2`]);
  const shopsPools = () =>
    site.machine
      .inspect()
      .dips.carriers()
      .flatMap(({ tenant, pools }) => (tenant === "shop" ? [...pools] : []));
  expect(shopsPools()).toEqual([]);
  // Nor does a backend of its own with that address open the server to the tenant.
  const other = [{ tenant: "shop", address: ip(A), locator: ip("172.16.0.2") }];
  site.ok("host-registered", { kind: "register-host", name: "other", bootId: "1", heldRanges: [], dips: other });
  expect(shopsPools()).toEqual([]);
});

test("the limits of hosts hold, and former members make room", () => {
  const site = newSite(1);
  const many = (net: number, length: number) =>
    Array.from({ length }, (_, at) => agentless(`10.${net}.${at >> 7}.${at & 127}`));
  expect(refusal(site, poolOf(many(1, AGENTLESS_MAX + 1)))).toContain("1025 agentless members in all pools");
  const context = { state: site.machine.inspect(), index: site.machine.appliedIndex, nowMs: 0, wallMs: 0 };
  expect(checkHostEndpoints(context, [poolOf(many(1, 3)), WEB], 5)?.message).toContain("s1 would have 6 endpoints");
  for (const net of [1, 2]) site.configure(poolOf(many(net, 700)));
  expect([serving(site).length, site.hostKeys("s1", "dip").length]).toEqual([700, 1 + AGENTLESS_MAX]);
  expectSameAfterRestore(site);
});

test.each([SEED, SEED + 1, SEED + 2])("views and snapshots follow random changes: seed %i", (seed) => {
  const random = createRandom(seed);
  const pick = <Item>(items: readonly Item[]): Item => items[random.below(items.length)]!;
  const site = newSite(3);
  site.configure(
    poolOf([]),
    poolOf([], {}, "b"),
    vip("web", "198.51.100.1", { rules: ["tcp/80 -> web", "udp/81 -> b"] }),
  );
  for (let step = 0; step < 300; step++) {
    const what = pick(["pool", "pool", "activate", "activate", "time", "server", "fence", "health", "silence", "pod"]);
    const [name, address] = pick([
      ["s1", "10.0.0.1"],
      ["s2", "10.0.0.2"],
      ["s4", "10.0.0.4"],
      ["a", A],
    ] as const);
    const host = site.machine.hostByName(name);
    if (what === "pool") {
      const more = () =>
        pick<Partial<PoolMember>>([{}, {}, { weight: 0 }, { maxConnections: 2 }, { adminState: "down" }]);
      const members = [A, B].flatMap((dip) =>
        [0, 81].flatMap((port) => pick([[], [agentless(dip, { port: port as Port, ...more() })]])),
      );
      const kind = pick<Partial<BackendPoolSpec>>([{}, { drainTimeoutSeconds: 5 }, { singleActive: "available" }]);
      const carriers = pick([{}, { carriers: ["s1"] }, { carriers: ["s2", "s4"] }]);
      site.applyObjects(
        poolOf(members, { ...kind, ...carriers, probe: pick([null, HEALTH_CHECK]) }, pick(["web", "b"])),
      );
    } else if (what === "activate") site.activate();
    else if (what === "time") site.elapse(pick([3_000, 700_000]));
    else if (what === "server") addServer(site, name, address, step);
    else if (what === "pod") {
      const dips = pick([
        [],
        [{ tenant: "default", address: ip(B), locator: ip("10.0.0.9"), identity: `pod-${step}` }],
      ]);
      site.apply({ kind: "register-host", name: "node", bootId: `boot-${step}`, dips, heldRanges: [] });
    } else if (host === null) continue;
    else if (what === "fence")
      site.applyAll([
        { kind: "fence-host", name, reason: "dead" },
        ...pick([[], [{ kind: "remove-host", name } as const]]),
      ]);
    else if (what === "health") report(site, name, pick([A, B]), pick([true, true, false]));
    else site.apply({ kind: pick(["expire-hosts", "renew-hosts"] as const), hosts: [host] });
    if (step % 5 === 0) expectSameAfterRestore(site);
  }
});
