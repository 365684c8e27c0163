/** Claims of the pages on moving beside their tables (`moving/`), and checks of databases, on a virtual site. */
import { afterEach, expect, test } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { identityEcho, IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import { Call } from "./call.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { address, destination, poolObject, type WholeSiteOptions } from "./whole-site.js";

const DIPS = ["10.0.0.11", "10.0.0.12", "10.0.0.13"] as const;
const VIP = "10.0.0.70";

let made: EverydaySite;
const begin = async (name: string, options: Partial<WholeSiteOptions> = {}) =>
  (made = await everydaySite(name, { hosts: DIPS.map((dip) => [dip]), managers: 1, ...options }));
afterEach(() => made.site.stop());

/** Returns the backends that get 12 new connections to the port. */
async function reached(port: number): Promise<readonly string[]> {
  const { site, ok } = made;
  const dips = new Set<string>();
  for (let count = 0; count < 12; count++) {
    const ignored = { received: () => {}, ended: () => {} };
    const { tuple } = site.clients[0]!.connect(address(VIP), port as Port, ignored, site.nowMs);
    await site.advance(50);
    const why = await ok(`flow why tcp:${tuple.source}:${tuple.sourcePort}->${VIP}:${port} -o json`);
    dips.add((JSON.parse(why) as { readonly record: { readonly dip: string } }).record.dip);
  }
  return [...dips].sort();
}

test("--port all leads every other port to one backend for each client, and warns without a health check", async () => {
  const { run, ok } = await begin("all ports");
  const { code, out, err } = await run(`expose any --address ${VIP} --port all --to host-1,host-2`);
  expect([code, out]).toEqual([0, expect.stringContaining(`every port of ${VIP} leads to 2 of 2 backends`)]);
  expect(err).toMatch(/^warning: pool any has no health check.*--probe tcp:\/\/:21\n$/);
  expect(await ok("expose any --port all --probe tcp://:80")).toContain("vip/any unchanged");
  await ok("expose any --port 81:80 --pool third --to host-3");
  expect(await reached(81)).toEqual([DIPS[2]]);
  expect(await reached(80)).toEqual([expect.toBeOneOf(DIPS.slice(0, 2))]);
});

/** Returns the answer of the service at this port; "": there is none. */
async function answerAt(port: number): Promise<string> {
  const call = new Call(made.site, made.site.clients[0]!, destination(VIP, port));
  await made.site.advance(100);
  return call.text;
}

test("--port all leads every port of TCP and UDP to the same port of a backend, also SSH", async () => {
  const { site, ok } = await begin("every port");
  await ok(`expose any --address ${VIP} --port all --to host-1`);
  const client = site.clients[0]!;
  for (const port of [1, 22, 32_768, 65_535] as Port[]) {
    site.backend(1).listen(port, new IdentityServer());
    site.backend(1).listenUdp(port, identityEcho);
    const [sourcePort, echoes] = [client.freeUdpPort(), [] as string[]];
    client.listenUdp(sourcePort, (payload) => echoes.push(Buffer.from(payload).toString()));
    const tuple = { source: client.address, sourcePort, destination: address(VIP), destinationPort: port };
    client.sendUdp(tuple, Buffer.from("hello"));
    const answer: unknown = expect.stringContaining(`by=${DIPS[0]} saw=${client.address}:`);
    expect([await answerAt(port), ...echoes]).toEqual([answer, answer]);
  }
});

test("the balancers need not be the backends, whose servers must join and reach the clients", async () => {
  let dropsReplies = false;
  const firewall = (packet: Uint8Array) => dropsReplies && packet.slice(12, 16).join(".") === VIP;
  const { site, run, ok } = await begin("other servers", { hostsAtStart: 0, firewall });
  const expose = `expose web --address ${VIP} --port 80 --to ${DIPS[0]}`;
  expect((await run(expose)).out).toContain("ananta join --roles host");
  expect(await answerAt(80)).toBe("");
  await site.startHost(1);
  await ok(expose);
  site.killMux(1); // no backend goes with it
  await site.advance(5_000);
  expect(await answerAt(80)).toContain(`by=${DIPS[0]}`);
  dropsReplies = true;
  expect(await answerAt(80)).toBe("");
});

test("--like gives an address all ports and pools of a trial in its first generation", async () => {
  const { run, ok } = await begin("like");
  await ok("expose trial --port 8081:80 --pool first --to host-1 --outbound");
  await ok("expose trial --port 8082:80 --pool second --to host-2");
  const line = `expose moved --address ${VIP} --like trial`;
  expect(await ok(line)).toMatch(/vip\/moved created\n.*:8081 is served by 1 of 1 .*\n.*:8082 is served by 1 of 1/);
  expect([await reached(8_081), await reached(8_082)]).toEqual([[DIPS[0]], [DIPS[1]]]);
  expect(await ok(line)).toContain("vip/moved unchanged");
  const moved: unknown = JSON.parse(await ok("get vip moved -o json"));
  expect(moved).toMatchObject({ metadata: { generation: 1 }, spec: { outbound: { pools: ["first"] } } });
  await ok("expose trial --port 8082:80 --pool third --to host-3");
  await ok(line);
  expect(await reached(8_082)).toEqual([DIPS[2]]);
  expect((await run(`${line} --port 80`)).code).toBe(2);
  expect((await run("expose other --like nothing")).err).toContain("nothing");
});

test("expose warns of a TCP check of MySQL", async () => {
  const { run } = await begin("mysql");
  expect((await run("expose db --port 3306 --to host-1 --probe tcp")).err).toContain("add --probe mysql://");
  expect((await run("expose both --port 80,3306 --to host-1 --probe tcp")).err).not.toContain("MySQL");
  const warningOf = async (check: string) =>
    (await run(`expose own --port 13306 --to host-1:3306 --probe ${check}`)).err;
  for (const check of ["tcp", "tcp://:3306"]) expect(await warningOf(check)).toContain("add --probe mysql://");
  expect(await warningOf("tcp://:13306")).not.toContain("MySQL");
  expect((await run("expose moved --port 3306 --to host-1:3307 --probe tcp")).err).toMatch(/--probe mysql:\/\/$/m);
  expect((await run("expose web --port 80 --to host-1 --probe tcp://:3306")).err).toContain("--probe mysql://:3306");
});

test("expose checks a member's own port 3306 with a login, and advises that for a pool without a check", async () => {
  const { run, ok } = await begin("mysql-default");
  await run("expose own --port 53/udp,13306 --to host-1:3306");
  const pool = await ok("get pool own -o yaml");
  expect(pool).toContain("protocol: mysql");
  expect(pool, "the check's port").not.toContain("port: 13306");
  await run("expose bare --port 3306 --to host-1 --probe none");
  expect((await run("expose bare --port 3306")).err).toContain("goes unnoticed; add --probe mysql://");
});

test("describe shows a pool's login, expected text and lease", async () => {
  const { site, ok } = await begin("describe", { managers: 3 });
  const probe = { protocol: "redis", login: "cache", expectText: "role:master" };
  await site.apply(poolObject("cache", DIPS, { probe, singleActive: "fenced", leaseSeconds: 10 }));
  expect(await ok("describe pool cache")).toMatch(
    /redis with login cache for "role:master" every 5 s\n[^]*Lease: +10 s/,
  );
});
