/** No limit cuts something off silently, whichever change has led to it. */
import { afterEach, expect, test } from "vitest";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { poolObject, ruleObject, vipObject, type WholeSiteOptions } from "./whole-site.js";

const DIP = "10.0.0.11";
const times = <Item>(count: number, make: (n: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => make(at + 1));

let made: EverydaySite;
const begin = async (name: string, options: Partial<WholeSiteOptions> = {}) =>
  (made = await everydaySite(name, { hosts: [[DIP]], managers: 1, muxes: 1, ...options }));
afterEach(() => made.site.stop());

/** Applies an object, and returns the warnings or the refusal. */
async function apply(kind: string, name: string, spec: object, flags = ""): Promise<string> {
  const files = { "one.json": JSON.stringify({ apiVersion: "ananta/v1", kind, metadata: { name }, spec }) };
  return (await made.run(`apply -f one.json ${flags}`, { files })).err;
}

const portRules = (first: number, count: number) =>
  times(count, (n) => ({ name: `p${n}`, protocol: "tcp", port: first + n, pool: "web" }));

test("the 65th port of allPorts is named, when a second Vip or the health check brings it", async () => {
  const { ok } = await begin("all ports");
  const pool = (allPorts: boolean) =>
    apply("BackendPool", "web", { members: [{ dip: DIP }], probe: { protocol: "tcp", port: 80, allPorts } });
  const warning = "BackendPool default/web: probe.allPorts checks only 64 ports, and not port 2001";
  expect([await pool(true), await apply("Vip", "one", { rules: portRules(1_000, 64) })]).toEqual(["", ""]);
  for (const flags of ["--dry-run", ""])
    expect(await apply("Vip", "two", { rules: portRules(2_000, 1) }, flags)).toContain(warning);
  expect(await ok("describe pool web")).toMatch(/WhollyUsed +no +PartIgnored +probe.allPorts/);
  expect([await pool(false), await pool(true)]).toEqual(["", expect.stringContaining(warning)]);
});

test("the 65th security rule is named, unless the VIP answers neither ping nor closed ports", async () => {
  const { ok } = await begin("ping");
  const rule = (n: number) => ({
    priority: n,
    direction: "in",
    protocol: "all",
    action: "allow",
    peer: `198.51.100.${n}/32`,
  });
  const group = (count: number) => apply("SecurityGroup", "office", { rules: times(count, rule) });
  const vip = (more = {}) => apply("Vip", "web", { rules: portRules(79, 1), securityGroups: ["office"], ...more });
  await made.site.apply(poolObject("web", [DIP]));
  expect([await group(64), await vip()]).toEqual(["", ""]);
  expect(await group(65)).toContain("VIP default/web: only the first 64 of its 65 inbound security rules count");
  expect(await ok("describe vip web")).toContain("PartIgnored");
  expect(await vip({ ping: false })).toBe("");
});

test.each(["1000-1010", "all"])("a check without a port is named in a pool of the ports %s", async (ports) => {
  const { run } = await begin(`no port ${ports}`);
  await run(`expose web --port ${ports} --to host-1`);
  const pool = (probe: object) => apply("BackendPool", "web", { members: [{ dip: DIP }], probe });
  expect(await pool({ protocol: "tcp" })).toContain(`the health check of ${DIP} never runs`);
  expect(await pool({ protocol: "tcp", port: 80 })).toBe("");
});

test("status names a host whose late backend has brought too many endpoints, until they fit", async () => {
  const { site } = await begin("endpoints", { hostsAtStart: 0, agentLayout: { endpoints: 8 } });
  const vip = (count: number) =>
    vipObject("web", "10.0.0.70", { rules: times(count, (n) => ruleObject(`tcp/${n} -> web:80`)) });
  await site.apply(poolObject("web", [DIP]), vip(9));
  await site.startHost(1);
  await site.advance(3_000);
  expect((await site.problems()).join()).toContain(
    "host host-1: it keeps its former rules, because its tables have no",
  );
  await site.apply(vip(2));
  await site.advance(3_000);
  expect(await site.problems()).toEqual([]);
});

test("status counts the VIPs that it does not name", async () => {
  const { site } = await begin("many");
  const rules = [ruleObject("tcp/80 -> hostless:80")];
  await site.apply(poolObject("hostless", ["10.0.0.99"]));
  await site.apply(...times(12, (n) => vipObject(`v${n}`, `10.0.1.${n}`, { rules })));
  expect((await site.problems()).slice(10)).toEqual(["and 2 more VIPs have a pool that does not serve"]);
});

test.each([LEVEL_OF.moreCommunities - 1, LEVEL_OF.moreCommunities])("communities at level %i", async (featureLevel) => {
  await begin("communities", { featureLevel });
  const refusalOf = (one: string) =>
    apply("AddressPool", "bgp", { addresses: ["10.9.0.1"], announce: { communities: [one] } });
  for (const one of ["no-export", "4200000000:1:4294967295"])
    expect(await refusalOf(one)).toMatch(featureLevel < LEVEL_OF.moreCommunities ? /needs feature level/ : /^$/);
  for (const one of ["1:2:4294967296", "1:2:3:4", "export"]) expect(await refusalOf(one)).toContain("not a community");
});
