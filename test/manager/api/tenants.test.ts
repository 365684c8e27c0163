/**
 * Two tenants that use the same private addresses. Anna of "shop" tries every call and every field that names an
 * address, a name or a backend: none reaches or shows what belongs to "bank", and none takes all of a shared limit.
 */
import { beforeEach, describe, expect, test } from "vitest";
import { operator } from "../../../lib/client/methods.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { parseIdentity } from "../../../lib/core/identity.js";
import { methodName } from "../../../manager/api/access/rights.js";
import * as methods from "../../../manager/api/methods.js";
import type { WireObject } from "../../../lib/documents/wire.js";
import { ROWS } from "../../../manager/api/services.js";
import { TENANT_SESSIONS_MAX } from "../../../manager/api/access/tenant-shares.js";
import { dnsConfigOf, dnsSettings } from "../../../manager/dns/settings.js";
import type { Method } from "../../../lib/runtime/env.js";
import { answering } from "../../kit/fake-services.js";
import { VirtualWorld, testSeed } from "../../kit/virtual-world.js";
import { VirtualManagers } from "../../site/virtual-managers.js";
import { poolObject, ruleObject, vipObject } from "../../site/whole-site.js";
import { provokeAll } from "../messages/document.js";

const ANNA = "tenant/shop/anna";
const OLGA = "operator/olga";
/** Both tenants have a backend with this address. The Managers reach the bank's by it. */
const SHARED = "10.0.0.4";
const BANK_VIP = "203.0.113.2";

let world: VirtualWorld;
let sessionCount = 0;
const origin = () => ({ session: String(++sessionCount).padStart(32, "0"), sequence: 1 });

function start<Request, Response>(
  path: string,
  method: Method<Request, Response>,
  request: Request,
): Promise<Response> {
  const env = world.env(path.replaceAll("/", "-"), { identity: parseIdentity(`spiffe://site/${path}`)! });
  const channel = env.network.connect("manager-1:7400");
  const answer =
    method.kind === "unary"
      ? channel.call(method, request, { deadlineMs: 30_000 })
      : new Promise<Response>((message, closed) => channel.subscribe(method, request).listen({ message, closed }));
  return answer.finally(() => channel.close());
}
const as: typeof start = (path, method, request) => world.run(start(path, method, request));
const apply = (path: string, ...objects: WireObject[]) =>
  as(path, methods.OPERATOR_APPLY, { origin: origin(), objects });
/** The answer or the refusal, as text. */
const said = (answer: Promise<unknown>): Promise<string> =>
  answer.then(
    (value) => `accepted ${JSON.stringify(value)}`,
    (caught: unknown) => AnantaError.from(caught).message,
  );

const globalEndpoint = (
  dnsName: string,
  { tenant = "shop", name = "mine", address = "192.0.2.66" } = {},
): WireObject => ({
  metadata: { name, tenant },
  globalEndpoint: { dnsName, endpoints: [{ name: "one", address }], checks: [{ protocol: "tcp", port: 80 }] },
});

beforeEach(async () => {
  world = new VirtualWorld({ seed: testSeed("tenants") });
  const nameServers = [{ name: "ns.west.example", addresses: ["192.0.2.11"] }];
  const global = { zone: "global.example", nameServers: [{ name: "ns.global.example", addresses: ["192.0.2.11"] }] };
  const dns = dnsConfigOf(dnsSettings.parse({ listen: ["127.0.0.1:53"], zone: "west.example", nameServers, global }));
  await new VirtualManagers(world, { count: 1, overrides: { dns } }).startAll();
  const spec = (pool: string) => ({ rules: [ruleObject(`tcp/80 -> ${pool}:80`)], outbound: { pools: [pool] } });
  await apply(
    OLGA,
    ...["shop", "bank"].map((name) => ({ metadata: { name }, tenant: { addressSpaces: ["10.0.0.0/16"] } })),
    poolObject("web", [SHARED], {}, "shop"),
    vipObject("web", "203.0.113.1", spec("web"), "shop"),
    poolObject("secret", [SHARED, "10.0.0.5"], {}, "bank"),
    vipObject("secret", BANK_VIP, spec("secret"), "bank"),
    vipObject("secret-inside", "198.51.100.2", { scope: "internal" }, "bank"),
    { metadata: { name: "secret", tenant: "bank" }, securityGroup: { rules: [] } },
    globalEndpoint("www.pay.global.example", { tenant: "bank", name: "secret" }),
  );
  const backends = [
    ["secret-host", { tenant: "bank", address: SHARED }],
    ["own-host", { tenant: "shop", address: SHARED, locator: "10.0.9.4" }],
  ] as const;
  for (const [host, dip] of backends)
    await as(`host/${host}`, methods.SNAT_REGISTER, { origin: origin(), host, bootId: "c".repeat(32), dips: [dip] });
});

describe("addresses of pools", () => {
  const addresses = (tenants: string[]) => ({
    metadata: { name: "default" },
    addressPool: { addresses: ["203.0.113.50-203.0.113.53"], tenants },
  });
  const vips = (...names: string[]) => names.map((name) => ({ metadata: { name, tenant: "shop" }, vip: {} }));

  test("are named in the answer, also of a dry run, and in the stored spec", async () => {
    expect(await said(apply(ANNA, addresses([])))).toMatch(/may not/);
    await apply(OLGA, addresses(["shop"]));
    const objects = vips("a", "b", "c", "d");
    const dryRun = await as(ANNA, methods.OPERATOR_APPLY, { objects, dryRun: true });
    expect(dryRun.addresses?.at(-1)).toMatchObject({ tenant: "shop", name: "d", address: "203.0.113.53" });
    expect((await apply(ANNA, ...objects)).addresses).toEqual(dryRun.addresses);
    const { object } = await as(ANNA, methods.OPERATOR_GET, { ref: { kind: "Vip", tenant: "shop", name: "b" } });
    expect(object?.vip?.address).toBe("203.0.113.51");
  });

  test.each([
    ["its own pool", ["shop"], "10.0.0.6", /is an address for VIPs/],
    ["the bank's pool", ["bank"], "10.0.0.6", /is an address for VIPs/],
    ["a pool, if the bank has named it, too", [], "10.0.0.5", /is an address for VIPs/],
    ["a pool, if it runs a backend there", [], SHARED, /^accepted/],
  ])("are not used up as members: one of %s", async (_, tenants, member, expected) => {
    await apply(OLGA, { metadata: { name: "near" }, addressPool: { addresses: ["10.0.0.0/28"], tenants } });
    expect(await said(apply(ANNA, poolObject("more", [member], {}, "shop")))).toMatch(expected);
    await apply(OLGA, poolObject("more", [member], {}, "shop"));
    expect(await said(apply(ANNA, poolObject("more", [member, "10.0.3.1"], {}, "shop")))).toMatch(/^accepted/);
  });

  test("are listed for the tenants that may use them, without the names of the others", async () => {
    const secret = { metadata: { name: "secret" }, addressPool: { addresses: ["203.0.113.99"], tenants: ["bank"] } };
    await apply(OLGA, addresses(["bank", "shop"]), secret);
    const { objects } = await as(ANNA, methods.OPERATOR_LIST, { kind: "AddressPool" });
    expect(objects).toMatchObject([addresses(["shop"])]);
  });

  test("are no more visible to tenant default, in whose name they are stored", async () => {
    const secret = { metadata: { name: "secret" }, addressPool: { addresses: ["203.0.113.99"], tenants: ["bank"] } };
    await apply(OLGA, addresses(["bank", "default"]), secret);
    const bob = "tenant/default/bob";
    const [own, other] = ["default", "secret"].map((name) => ({ ref: { kind: "AddressPool", name } }));
    expect((await as(bob, methods.OPERATOR_GET, own!)).object).toMatchObject(addresses(["default"]));
    expect(await said(as(bob, methods.OPERATOR_GET, other!))).toMatch(/does not exist/);
    expect(await said(as(bob, operator.getGeneration, own!))).toMatch(/may not read generations/);
    expect(await said(as(bob, operator.watch, { kind: "AddressPool" }))).toMatch(/may not watch/);
    expect(await said(as(bob, operator.history, {}))).toMatch(/^accepted(?!.*secret)/);
    expect(await said(as(bob, operator.history, { kind: "AddressPool" }))).toMatch(/may not read the history/);
    expect(await said(as(OLGA, operator.history, {}))).toMatch(/secret/);
  });

  test("of a shared pool count towards the tenant's share, also while they rest", async () => {
    await apply(OLGA, addresses([]));
    await apply(ANNA, ...vips("a", "b"));
    await as(ANNA, methods.OPERATOR_DELETE, { origin: origin(), refs: [{ kind: "Vip", tenant: "shop", name: "a" }] });
    const beyond = /would have 3 used or resting addresses, and its share of AddressPool default is 2/;
    expect(await said(apply(ANNA, ...vips("c")))).toMatch(beyond);
    expect(await said(apply(ANNA, vipObject("c", "203.0.113.53", {}, "shop")))).toMatch(beyond);
    expect(await said(apply(OLGA, ...vips("c")))).toMatch(/^accepted/);
  });
});

describe("calls", () => {
  const DENIED = /may not/;
  const flow = { protocol: 6, source: "198.51.100.1", sourcePort: 1_024, destinationPort: 80 };
  const banks = { kind: "Vip", tenant: "bank", name: "secret" };
  const row = <Request>(method: Method<Request, unknown>, request: Request, expected = /^accepted/) =>
    [methodName(method.path), request, method as Method<unknown, unknown>, expected] as const;
  const naming = (object: WireObject, expected: RegExp) =>
    row(methods.OPERATOR_APPLY, { objects: [object], dryRun: true }, expected);
  const named = (dnsName: string, expected = /is not a name of tenant shop/) =>
    naming(globalEndpoint(dnsName), expected);
  const rows = [
    naming(poolObject("more", [], {}, "bank"), DENIED),
    naming({ metadata: { name: "shop", tenant: "shop" }, tenant: { weight: 9 } }, DENIED),
    naming({ metadata: { name: "copy", tenant: "shop" }, mirrorSession: { dip: SHARED } }, DENIED),
    naming(poolObject("more", ["10.1.0.1"], {}, "shop"), /none of the address spaces/),
    naming(poolObject("more", [], { securityGroups: ["secret"] }, "shop"), /does not exist in tenant shop/),
    naming(vipObject("more", "203.0.113.3", { rules: [ruleObject("tcp/80 -> secret:80")] }, "shop"), /does not exist/),
    naming(vipObject("more", "203.0.113.3", { outbound: { pools: ["secret"] } }, "shop"), /does not exist/),
    naming(vipObject("more", BANK_VIP, {}, "shop"), /is the address of/),
    naming(vipObject("more", "10.0.0.5", {}, "shop"), /belongs to DIP/),
    ...["west.example", "bank.west.example", "login.bank.west.example", "new.west.example"].map((name) => named(name)),
    ...["global.example", "ns.global.example", "_acme-challenge.global.example"].map((name) => named(name)),
    ...["pay.global.example", "_a.www.pay.global.example", "a.bank.global.example"].map((name) => named(name)),
    named("www.pay.global.example"),
    ...["a.shop.west.example", "a.shop.global.example", "free.global.example"].map((name) => named(name, /^accepted/)),
    row(methods.OPERATOR_DELETE, { refs: [banks] }, DENIED),
    row(methods.OPERATOR_CHECK_DELETE, { refs: [banks] }, DENIED),
    row(methods.OPERATOR_GET, { ref: banks }, DENIED),
    row(methods.OPERATOR_GET, { ref: { kind: "Tenant", tenant: "shop", name: "bank" } }, DENIED),
    row(methods.OPERATOR_GET, { ref: { kind: "BackendPool", tenant: "shop", name: "web" } }, /own-host/),
    ...["Vip", "BackendPool", "Tenant", "SecurityGroup", "GlobalEndpoint"].flatMap((kind) => [
      row(methods.OPERATOR_LIST, { kind }),
      row(methods.OPERATOR_WATCH, { kind }),
    ]),
    row(methods.OPERATOR_HISTORY, {}),
    row(methods.OPERATOR_HISTORY, { actor: OLGA, name: "secret" }),
    row(methods.OPERATOR_CLUSTER_STATUS, {}, /own-host/),
    row(methods.OPERATOR_EXPLAIN_FLOW, { flow: { ...flow, destination: BANK_VIP } }, DENIED),
    row(methods.OPERATOR_EXPLAIN_FLOW, { flow: { ...flow, destination: "203.0.113.1" } }),
    row(methods.OPERATOR_EXPLAIN_FLOW, { flow: { ...flow, destination: SHARED } }),
    row(methods.OPERATOR_CHECK_MEMBERS, { flow: { ...flow, destination: BANK_VIP }, onlyHere: true }, DENIED),
    row(methods.OPERATOR_CHECK_MEMBERS, { flow: { ...flow, destination: "203.0.113.1" } }, /own-host/),
    row(methods.OPERATOR_DIP_SOCKETS, { tenant: "bank", dip: SHARED }, DENIED),
    row(methods.OPERATOR_DIP_SOCKETS, { tenant: "shop", dip: SHARED }, /own-host/),
    row(methods.OPERATOR_FIND_FLOWS, { dip: SHARED, vip: BANK_VIP }, /own-host/),
    row(methods.OPERATOR_FIND_FLOWS, { dip: "10.0.0.5" }, /not known/),
    row(methods.OPERATOR_RESET_FLOWS, { vip: BANK_VIP, onlyHere: true }, DENIED),
    row(methods.OPERATOR_RESET_FLOWS, { tenant: "shop", dip: SHARED }, /own-host/),
    row(methods.OPERATOR_RESET_FLOWS, { vip: "203.0.113.1" }, /own-host/),
    row(operator.getGeneration, { ref: { ...banks, generation: 1 } }, DENIED),
    row(operator.rollback, { ref: banks, dryRun: true }, DENIED),
    row(operator.rollback, { ref: { kind: "Tenant", tenant: "shop", name: "shop" }, dryRun: true }, DENIED),
    row(operator.switchPool, { tenant: "bank", name: "secret", dip: SHARED }, DENIED),
    row(operator.listDips, {}, /own-host/),
    row(operator.listDips, { tenant: "bank" }, DENIED),
    row(operator.getTraffic, { members: true, clients: true }, /own-host/),
    row(operator.getTraffic, { vip: "secret" }, /does not exist in tenant "shop"/),
    row(operator.getTraffic, { pool: "secret" }, /does not exist in tenant "shop"/),
    row(operator.list, { kind: "Vip", selector: "!absent" }, /203.0.113.1/),
    row(operator.fenceHost, { host: "own-host" }, DENIED),
    row(methods.SNAT_LIST, { dip: SHARED }),
    row(methods.SNAT_LIST, { vip: BANK_VIP }),
    row(methods.SNAT_WHO, { vip: BANK_VIP, port: 2_000 }),
    row(methods.SNAT_USAGE, { dip: SHARED }, /own-host/),
    row(methods.SNAT_FORECAST, { vip: BANK_VIP }, /^accepted(?!.*203)/),
  ];

  // These requests serve any method, also a new one: its encoder takes the fields that it knows.
  const everything = { ...banks, vip: BANK_VIP, dip: SHARED, host: "secret-host", port: 2_000, reason: "test" };
  const nested = { ref: banks, refs: [banks], flow: { ...flow, destination: BANK_VIP } };
  const anyMethod = [
    {},
    { kind: "Vip" },
    { ...everything, ...nested },
    { ...everything, tenant: "" },
    { ...everything, tenant: "shop" },
  ];

  test.each(ROWS.filter(({ rights }) => rights.tenant !== undefined))(
    "$name neither shows nor changes the bank",
    async ({ method }) => {
      const changes = async () => (await as(OLGA, methods.OPERATOR_HISTORY, { tenant: "bank" })).changes;
      const before = await changes();
      for (const request of anyMethod) {
        const text = await said(as(ANNA, method, { ...request, origin: origin() }));
        if (text.startsWith("accepted")) expect(text, JSON.stringify(request)).not.toMatch(/bank|secret/);
      }
      expect(await changes()).toEqual(before);
    },
  );

  test.each(rows)("%s %j", async (_name, request, method, expected) => {
    const text = await said(as(ANNA, method, request));
    expect(text).toMatch(expected);
    if (text.startsWith("accepted")) expect(text).not.toMatch(/bank|secret/);
  });
});

describe("a check of an endpoint", () => {
  const SQUATTED = "192.168.7.7";

  test.each([
    ["the bank's backend, whose address the shop has too", "shop", SHARED, /not an address of tenant shop/],
    ["the same by a host name", "shop", "db.example.net", /resolves to 10.0.0.4, which is not an address of/],
    ["the bank's internal VIP", "shop", "198.51.100.2", /^the VIP does not serve$/],
    ["a private address outside of its spaces", "shop", "192.168.0.1", /outside the addressSpaces/],
    ["a member of the bank, for a tenant without spaces", "guest", "10.0.0.5", /not an address of tenant guest/],
    ["an address that the bank has only named, for the default tenant", "default", "10.0.0.5", null],
    ["an address that a tenant without spaces has named", "guest", SQUATTED, null],
    ["the same, for the default tenant", "default", SQUATTED, null],
    ["an address in its spaces that the bank has named", "shop", "10.0.0.5", null],
    ["its own backend", "shop", "10.0.9.4", null],
    ["another region within its spaces", "shop", "10.0.200.1", null],
    ["a public address", "shop", "192.0.2.80", null],
  ])("at %s", async (_what, tenant, address, reason) => {
    const target = address.startsWith("db.") ? SHARED : address;
    await apply("tenant/squatter/sam", poolObject("mine", [SQUATTED], {}, "squatter"));
    world.services.names.set("db.example.net", [SHARED]);
    world.services.at.set(`${target}:80`, answering(200));
    await apply(`tenant/${tenant}/anna`, globalEndpoint("a.example.org", { tenant, address }));
    await world.advance(150_000);
    const { object } = await as(OLGA, methods.OPERATOR_GET, { ref: { kind: "GlobalEndpoint", tenant, name: "mine" } });
    expect(object?.status?.endpoints?.[0]?.reason).toMatch(reason ?? /^$/);
    expect(world.services.opened.includes(`${target}:80`)).toBe(reason === null);
  });
});

const many = <Item>(count: number, make: (at: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => make(at));

/** Backends of the shop on one host. */
const CROWD = many(128, (at) => `10.0.1.${at + 1}`);
const registerCrowd = (tenant = "shop", dips = CROWD) =>
  as("host/crowded", methods.SNAT_REGISTER, {
    origin: origin(),
    host: "crowded",
    bootId: "d".repeat(32),
    dips: dips.map((address) => ({ tenant, address })),
  });

/** Uses up the sessions of the shop, half of all. The log refuses each request, which makes no difference. */
async function exhaustSessions(count = TENANT_SESSIONS_MAX / 2): Promise<void> {
  const refs = [{ kind: "Vip", tenant: "shop", name: "none" }];
  const env = world.env("busy", { identity: parseIdentity(`spiffe://site/${ANNA}`)! });
  const channel = env.network.connect("manager-1:7400");
  const call = () => said(channel.call(methods.OPERATOR_DELETE, { origin: origin(), refs }, { deadlineMs: 30_000 }));
  for (let left = count; left > 0; left -= 64) {
    const answers = await world.run(Promise.all(many(Math.min(left, 64), call)));
    expect(new Set(answers)).toEqual(new Set(["VIP shop/none does not exist"]));
  }
  channel.close();
}
const NO_SESSION =
  "tenant shop has used 2048 sessions within 10 minutes, and its share is 2048; wait, or send more changes with one client";

const internalVips = (tenant: string, count: number, first = 0): WireObject[] =>
  Array.from({ length: count }, (_, at) =>
    vipObject(
      `in-${first + at}`,
      `172.${tenant === "shop" ? 16 : 17}.0.${first + at + 1}`,
      { scope: "internal" },
      tenant,
    ),
  );

describe("shared limits", () => {
  const checking = (at: number): WireObject => ({
    metadata: { name: `checks-${at}`, tenant: "shop" },
    globalEndpoint: {
      dnsName: `n${at}.example.org`,
      checks: many(4, (port) => ({ protocol: "tcp", port: port + 1 })),
      endpoints: many(16, (n) => ({ name: `e${n}`, address: `192.0.2.${n + 1}` })),
    },
  });
  const forwarding = (at: number): WireObject =>
    vipObject(
      `nat-${at}`,
      `203.0.114.${at + 1}`,
      { inboundNat: [{ name: "ssh", protocol: "tcp", ports: "1-1000", pool: "web", backendPort: 22 }] },
      "shop",
    );

  /** VIPs of the shop, for a pool of all `CROWD`. */
  const ofCrowd = (count: number, spec: Parameters<typeof vipObject>[2]): WireObject[] => [
    ...many(count, (at) => vipObject(`crowd-${at}`, `203.0.115.${at + 1}`, spec, "shop")),
    poolObject("crowd", CROWD, { maxMembers: CROWD.length }, "shop"),
  ];
  const manyRules = (count: number) => ({ rules: many(count, (at) => ruleObject(`tcp/${at + 1} -> crowd:80`)) });

  test.each([
    ["endpoints", ofCrowd(9, manyRules(57))],
    ["outbound VIPs of backends", ofCrowd(65, { outbound: { pools: ["crowd"] } })],
    ["SNAT ranges reserved by minPorts", ofCrowd(17, { outbound: { pools: ["crowd"], minPorts: 256 } })],
    ["internal VIPs", internalVips("shop", 64)],
    ["checks of endpoints", many(32, checking)],
    ["rules", many(33, forwarding)],
  ])("%s: a tenant takes at most half, and an operator of the site more", async (noun, objects) => {
    const check = (path: string, some: WireObject[]) =>
      said(as(path, methods.OPERATOR_APPLY, { objects: some, dryRun: true }));
    await registerCrowd();
    expect(await check(ANNA, objects)).toContain(`${noun}, and its share`);
    expect(await check(ANNA, objects.slice(1))).toMatch(/^accepted/);
    expect(await check(OLGA, objects)).toMatch(/^accepted/);
  });

  test("what other tenants have on a host lowers the share there, and only there", async () => {
    const banks = many(128, (at) => `10.0.2.${at + 1}`);
    const check = (members: string[]) => {
      const objects = [
        ...ofCrowd(1, manyRules(500)).slice(0, 1),
        poolObject("crowd", members, { maxMembers: 128 }, "shop"),
      ];
      return said(as(ANNA, methods.OPERATOR_APPLY, { objects, dryRun: true }));
    };
    await registerCrowd();
    expect(await check(CROWD)).toMatch(/^accepted/);
    await registerCrowd("bank", banks);
    const pool = poolObject("crowd", banks, { maxMembers: 128 }, "bank");
    await apply(OLGA, pool, vipObject("crowd", "203.0.116.1", manyRules(32), "bank"));
    expect(await check(CROWD)).toContain("64000 endpoints, and its share of host crowded is 63488");
    expect(await check([SHARED, ...CROWD.slice(2)])).toMatch(/^accepted/);
  });

  test("former members count while they drain", async () => {
    const members = (from: number) => many(200, (at) => `10.0.${from}.${at + 1}`);
    const pool = (from: number, drainTimeoutSeconds: number) =>
      poolObject("churn", members(from), { maxMembers: 200, drainTimeoutSeconds }, "shop");
    const fill = (count: number) =>
      many(count, (at) =>
        poolObject(
          `fill-${at}`,
          many(650, (n) => `10.0.${100 + (n >> 8)}.${n & 255}`),
          { maxMembers: 650 },
          "shop",
        ),
      );
    const check = (...objects: WireObject[]) => said(as(ANNA, methods.OPERATOR_APPLY, { objects, dryRun: true }));
    await apply(ANNA, pool(3, 600));
    await apply(ANNA, pool(4, 600));
    await world.advance(5_000);
    // 1 member of "web", 200 of "churn" and 200 that drain; 65,000 more; then 200 more that would drain.
    expect(await check(pool(5, 600), ...fill(100))).toContain("would have 65601 members, and its share");
  });

  test("sessions: one that exists goes on, others are not affected, and new ones work after ten minutes", async () => {
    const own = origin();
    const again = (sequence: number) =>
      said(
        as(ANNA, methods.OPERATOR_APPLY, { origin: { ...own, sequence }, objects: [poolObject("a", [], {}, "shop")] }),
      );
    await again(1);
    await as(ANNA, methods.OPERATOR_RESET_FLOWS, { vip: "203.0.113.1" });
    await exhaustSessions(TENANT_SESSIONS_MAX / 2 - 2);
    const refs = [{ kind: "BackendPool", tenant: "shop", name: "a" }];
    expect(await said(as(ANNA, methods.OPERATOR_DELETE, { origin: origin(), refs }))).toBe(NO_SESSION);
    expect(await said(as(ANNA, methods.OPERATOR_RESET_FLOWS, { vip: "203.0.113.1" }))).toBe(NO_SESSION);
    expect(await again(2)).toMatch(/^accepted/);
    await apply(OLGA, poolObject("b", [], {}, "shop"));
    await apply("tenant/bank/bob", poolObject("b", [], {}, "bank"));
    await world.advance(600_000);
    await apply(ANNA, poolObject("c", [], {}, "shop"));
  });

  test("requests at the same moment count together, and the next tenant finds room", async () => {
    const requests = many(4, (at) => ({ origin: origin(), objects: internalVips("shop", 30, at * 30) }));
    const answers = await world.run(
      Promise.all(requests.map((request) => said(start(ANNA, methods.OPERATOR_APPLY, request)))),
    );
    expect(answers.filter((answer) => answer.startsWith("accepted"))).toHaveLength(2);
    await apply("tenant/bank/bob", ...internalVips("bank", 30));
  });

  test("a tenant beyond its share still changes what it has, and a higher weight raises the share", async () => {
    await apply(OLGA, ...internalVips("shop", 100));
    await apply(ANNA, vipObject("in-0", "172.16.0.1", { scope: "internal", hairpin: "drop" }, "shop"));
    await expect(apply(ANNA, ...internalVips("shop", 1, 100))).rejects.toThrow("its share");
    await apply(OLGA, { metadata: { name: "shop" }, tenant: { weight: 9 } });
    await apply(ANNA, ...internalVips("shop", 1, 100));
  });
});

describe("docs/reference/messages.md", () => {
  const messages: Readonly<Record<string, readonly WireObject[]>> = {
    "objects[0] spec.dnsName: login.bank.west.example is not a name of tenant shop; use one below shop.west.example": [
      globalEndpoint("login.bank.west.example"),
    ],
    "objects[0] spec.address: 192.168.0.1 is not an address for tenant shop; use one of an AddressPool, or ask an operator of the site":
      [vipObject("router", "192.168.0.1", {}, "shop")],
    "objects[63] spec: tenant shop would have 64 internal VIPs, and its share of the site is 63; remove some, or ask an operator of the site":
      internalVips("shop", 64),
    "objects[0] spec.members[0].dip: 192.168.0.50 is an address for VIPs, and no host runs it for tenant shop; name a backend":
      [poolObject("router", ["192.168.0.50"], {}, "shop")],
    [NO_SESSION]: [poolObject("more", [], {}, "shop")],
  };
  provokeAll("Refused for a tenant", messages, async (objects) => {
    if (objects === messages[NO_SESSION]) await exhaustSessions();
    if (objects[0]?.metadata?.name === "router")
      await apply(OLGA, { metadata: { name: "default" }, addressPool: { addresses: ["192.168.0.50"] } });
    return [await said(apply(ANNA, ...objects))];
  });
});
