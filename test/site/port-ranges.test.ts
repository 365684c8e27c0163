/** Ranges of ports and closed ports on a whole site, as an operator sets them. */
import { afterEach, expect, test } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import type { VipSpec } from "../../lib/objects/vip.js";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { address } from "./whole-site.js";

const VIP = "10.0.0.50";
const EXPOSE = "expose ftp --port 80,30000-30100 --to host-1,host-2";

let made: EverydaySite;
const begin = async (name: string) =>
  (made = await everydaySite(name, { hosts: [["10.0.0.11"], ["10.0.0.12"]], managers: 1, clients: 8 }));
afterEach(() => made.site.stop());

const json = async <Document>(line: string) => JSON.parse((await made.run(`${line} -o json`)).out) as Document;
const spec = async () => (await json<{ spec: VipSpec }>("get vip ftp")).spec;

/** Begins a connection. Returns its five-tuple as commands take it, and whether it has ended at once. */
async function connect(port: number, client = 0) {
  const { site } = made;
  let hasEnded = false;
  const handler = { received: () => {}, ended: () => void (hasEnded = true) };
  const { tuple } = site.clients[client]!.connect(address(VIP), port as Port, handler, site.nowMs);
  await site.advance(100);
  return { flow: `tcp:${tuple.source}:${tuple.sourcePort}->${VIP}:${port}`, hasEnded };
}

async function backendOf(port: number, client: number): Promise<string> {
  const { flow, hasEnded } = await connect(port, client);
  expect(hasEnded).toBe(false);
  return (await json<{ record: { dip: string } }>(`flow why ${flow}`)).record.dip;
}

test("all ports lead a client to one backend, also while that one is in slow start", async () => {
  const { ok, site } = await begin("affinity");
  await ok("expose ftp --port 80,30000-30100 --to host-1 --slow-start 10m");
  await site.advance(60_000);
  expect(await ok(EXPOSE)).toContain(`tcp://${VIP}:30000-30100 leads to 2 of 2 backends`);
  for (const host of [1, 2])
    for (const port of [30_000, 30_100]) site.backend(host, 1).listen(port as Port, new IdentityServer());
  const used = new Set<string>();
  for (const client of site.clients.slice(0, 8).keys()) {
    const first = await backendOf(80, client);
    expect([await backendOf(30_000, client), await backendOf(30_100, client)]).toEqual([first, first]);
    used.add(first);
  }
  expect(used).toContain("10.0.0.12");
});

test("a port of a range that its backend has not opened is refused, and goes to no other backend", async () => {
  const { ok, site } = await begin("no redispatch");
  await ok(`${EXPOSE} --no-affinity`);
  site.backend(1, 1).listen(30_050 as Port, new IdentityServer());
  const ends = new Set<boolean>();
  for (let count = 0; count < 24; count++) ends.add((await connect(30_050)).hasEnded);
  expect(ends).toEqual(new Set([true, false]));
});

test("the ports beside a range are refused, unless a security group denies the client", async () => {
  const { ok, site } = await begin("closed");
  await ok(EXPOSE);
  expect([await connect(29_999), await connect(30_101)]).toMatchObject([{ hasEnded: true }, { hasEnded: true }]);
  const group = (action: string) => ({
    metadata: { name: "clients" },
    securityGroup: { rules: [{ direction: "in", protocol: "all", peer: "0.0.0.0/0", action, priority: 1 }] },
  });
  const rules = [{ name: "web", protocol: 6, port: 80, pool: "ftp" }];
  const vip = { address: VIP, closedPorts: "reject", securityGroups: ["clients"], rules };
  await site.apply(group("allow"), { metadata: { name: "ftp" }, vip });
  expect((await connect(81)).hasEnded).toBe(true);
  await site.apply(group("deny"));
  expect((await connect(81)).hasEnded).toBe(false);
});

test("a range gives affinity to the ports before and after it, and names the ports that it loses", async () => {
  const { ok, run } = await begin("changes");
  await ok("expose ftp --port 80 --to host-1,host-2");
  await run("expose ftp --port 30000");
  await run("expose ftp --port 30000-30100");
  await ok("expose ftp --port 8080");
  expect((await spec()).rules.map(({ distribution }) => distribution)).toEqual(["clientIp", "clientIp", "clientIp"]);
  const { out, err } = await run("expose ftp --port 30000-30049");
  expect(out + err).toContain("open connections to tcp ports 30050-30100 are reset");
  expect(await ok("get vips")).toContain("80/tcp,30000-30049/tcp,8080/tcp");
  expect(await ok(`flow explain tcp 192.0.2.1:9 ${VIP}:30049`)).toContain('"tcp-30000" takes tcp port 30049');
});

test("SNAT ports stay clear of a range", async () => {
  const { ok } = await begin("outbound");
  await ok("expose ftp --port 80,1024-1123,1024-1123/udp --outbound --to host-1,host-2");
  const firstPorts = [...(await ok("snat list")).matchAll(/ (\d+)-\d+ /g)].map(([, first]) => Number(first));
  expect(firstPorts).not.toEqual([]);
  expect(firstPorts.filter((port) => port <= 1_123)).toEqual([]);
});

test("a wrong range is refused with its reason", async () => {
  const { ok, run } = await begin("wrong");
  await ok(EXPOSE);
  for (const [ports, reason] of [
    ["200-100", "begins with its lower end"],
    ["100-200:300", "is not a port"],
    ["65000-65536", "ports are 1 to 65535"],
    ["40000-60000", "20001 ports are too many"],
    ["30050", "both take tcp port 30050"],
    ["29000-31000", "both take tcp port 30000"],
  ])
    expect((await run(`expose ftp --port ${ports}`)).err).toContain(reason);
  expect((await spec()).rules).toHaveLength(2);
});
