/** Backends without an agent: the settings of their pools hold as for other members. */
import { afterEach, expect, test } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { IdentityServer, parseAnswer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { DATA_PORT, Session, VIP } from "./database-site.js";
import { ananta } from "./desk.js";
import { poolObject, ruleObject, serverAddresses, vipObject, WholeSite, type WholeSiteOptions } from "./whole-site.js";

const [A, B, C] = ["10.9.0.1", "10.9.0.2", "10.9.0.3"] as const;
const HOSTED = "10.0.1.1";
const HEALTH_CHECK = { protocol: "tcp", intervalSeconds: 1, timeoutSeconds: 1, unhealthyThreshold: 1 };
const carrier = (n: number): string => serverAddresses(n)[0];

let site: WholeSite;
afterEach(() => site.stop());

const carried = (dip: string, more = {}) => ({ dip, agentless: true, ...more });
const pool = (members: readonly object[], more = {}): ApiObject => ({
  metadata: { name: "web", tenant: "default" },
  backendPool: { members: [...members], probe: HEALTH_CHECK, ...more },
});
const vip = (ofRule = {}) =>
  vipObject("web", VIP, { rules: [ruleObject(`tcp/${DATA_PORT} -> web:${BACKEND_PORT}`, ofRule)] });

async function begin(objects: readonly ApiObject[], options: Partial<WholeSiteOptions> = {}): Promise<void> {
  const shape = { hosts: [[HOSTED], [], []], muxes: 2, agentless: [A, B, C], ...options };
  site = await WholeSite.start({ name: expect.getState().currentTestName!, ...shape }, ...objects);
  await site.advance(2_000);
}

async function ok(words: string): Promise<string> {
  const { code, out, err } = await ananta(site, site.clients[0]!, words);
  expect(code, `${words}\n${out}${err}`).toBe(0);
  return out;
}

/** Opens connections from all clients in turn, `pauseMs` apart. */
async function open(count: number, pauseMs = 0): Promise<Session[]> {
  const sessions: Session[] = [];
  for (let n = 0; n < count; n++) {
    sessions.push(new Session(site, site.clients[n % site.clients.length]));
    if (pauseMs > 0) await site.advance(pauseMs);
  }
  await site.advance(300);
  return sessions;
}

const backendOf = ({ answer }: Session): string => parseAnswer(answer)?.by ?? "nobody";
const sourceOf = ({ answer }: Session): string => parseAnswer(answer)?.saw.replace(/:\d+$/, "") ?? "";
const distinct = (texts: readonly string[]): string[] => [...new Set(texts)].sort();
const countAt = (sessions: readonly Session[], dip: string): number =>
  sessions.filter((one) => backendOf(one) === dip).length;

/** Writes on each connection, and returns those that answer as before. */
async function surviving(sessions: readonly Session[]): Promise<Session[]> {
  const before = sessions.map(({ answer }) => answer);
  const alive = sessions.filter(({ end }) => end === null);
  for (const session of sessions) session.answer = "";
  for (const session of alive) session.write();
  await site.advance(200);
  const same = sessions.filter(({ answer }, at) => answer !== "" && answer === before[at]);
  sessions.forEach((session, at) => (session.answer = before[at]!));
  return same;
}

test("weights are exact in a mixed pool, whatever number of carriers works", async () => {
  await begin([pool([{ dip: HOSTED }, carried(A), carried(B, { weight: 200 })]), vip()]);
  for (const _ of ["three carriers", "two"]) {
    const sessions = await open(600);
    const shares = [HOSTED, A, B].map((dip) => countAt(sessions, dip) / sessions.length);
    expect(shares).toEqual([0.25, 0.25, 0.5].map((share) => expect.closeTo(share, 0.9) as unknown));
    expect(sessions.every((one) => (backendOf(one) === HOSTED) === (sourceOf(one) === one.tuple.source))).toBe(true);
    site.killHost(3);
    await site.advance(2_500);
  }
});

test.for(["with", "without"] as const)("clients keep their backends when a carrier dies, %s Managers", async (how) => {
  await begin(
    [
      pool(
        [A, B, C].map((dip) => carried(dip)),
        { slowStartSeconds: 30 },
      ),
      vip({ distribution: "clientIp" }),
    ],
    { clients: 100 },
  );
  const before = (await open(100)).map(backendOf);
  expect(distinct(before)).toEqual([A, B, C]);
  if (how === "without") for (const n of [1, 2, 3]) site.world.pause(`manager-${n}`);
  site.killHost(2);
  await site.advance(5_000);
  expect((await open(100)).map(backendOf)).toEqual(before);
  for (const n of [1, 2, 3]) site.world.resume(`manager-${n}`);
  await site.advance(3_000);
  await site.bootHost(2);
  await site.advance(4_000);
  const after = await open(100);
  expect([after.map(backendOf), distinct(after.map(sourceOf))]).toEqual([before, [1, 2, 3].map(carrier)]);
});

test("least connections fills a new member up, and counts its carriers as one", async () => {
  const balance = { balance: "leastConnections" };
  await begin([pool([{ dip: HOSTED }], balance), vip()]);
  const first = await open(60);
  await site.apply(pool([{ dip: HOSTED }, carried(A)], balance));
  await site.advance(1_000);
  const all = [...first, ...(await open(120, 20))];
  expect(countAt(all, A)).toBeGreaterThan(80);
  expect(countAt(all, A)).toBeLessThan(100);
});

test.for([2, 10])("maxConnections %i holds for all carriers together", async (maxConnections) => {
  await begin([pool([carried(A, { maxConnections }), carried(B)]), vip()]);
  const sessions = await open(120, 10);
  expect([countAt(sessions, A), countAt(sessions, B)]).toEqual([maxConnections, 120 - maxConnections]);
});

test("a drained member, a drained host and a former carrier keep their connections, and get no new ones", async () => {
  await begin([pool([carried(A), carried(B)]), vip()]);
  const sessions = await open(60);
  await ok(`pool drain web ${A}`);
  const count = sessions.filter((one) => sourceOf(one) === carrier(1)).length;
  await site.advance(1_000);
  expect(await ok("host drain host-1")).toContain(`${count} connections are still open`);
  await site.apply(pool([carried(A, { weight: 0 }), carried(B)], { carriers: ["host-1", "host-2"] }));
  const later = await open(40);
  expect([distinct(later.map(backendOf)), distinct(later.map(sourceOf))]).toEqual([[B], [carrier(2)]]);
  const waited = await ananta(site, site.clients[0]!, `pool drain web ${A} --within 2s`);
  expect(waited.err).toContain(`${countAt(sessions, A)} connections are still open`);
  await ok(`pool remove web ${A}`);
  site.killMux(1);
  await site.advance(5_000);
  expect(await surviving(sessions)).toHaveLength(60);
});

test("one active member stays through a carrier's death, switches, and fails over without Managers", async () => {
  await begin([
    pool(
      [A, B, C].map((dip) => carried(dip)),
      { singleActive: "available", allDown: "reject" },
    ),
    vip(),
  ]);
  const first = await open(30);
  expect([distinct(first.map(backendOf)), distinct(first.map(sourceOf))]).toEqual([[A], [1, 2, 3].map(carrier)]);
  site.killHost(1);
  await site.advance(3_000);
  expect(distinct((await open(30)).map(backendOf))).toEqual([A]);
  expect(await surviving(first)).toEqual(first.filter((one) => sourceOf(one) !== carrier(1)));
  expect(await ok("pool health web")).toMatch(/10.9.0.1 .* up +active, epoch 1; silent via host-1/);
  await ok(`pool switch web ${B}`);
  expect([await surviving(first), distinct((await open(30)).map(backendOf))]).toEqual([[], [B]]);
  for (const n of [1, 2, 3]) site.world.pause(`manager-${n}`);
  await site.advance(5_000);
  site.agentless(B).unlisten(BACKEND_PORT);
  await site.advance(3_000);
  expect(distinct((await open(30)).map(backendOf))).toEqual([A]);
  for (const n of [1, 2, 3]) site.world.resume(`manager-${n}`);
  await site.advance(5_000);
  expect((await ananta(site, site.clients[0]!, "pool health web")).out).toMatch(/10.9.0.1 .* up +active, epoch 3/);
});

test.for([{}, { singleActive: "available" }])(
  "a backend that gets an agent sees its clients, and open connections go on: %j",
  async (more) => {
    const hosts = [[], [], [{ dip: A, locator: "10.0.3.9" }]];
    const objects = [pool([carried(A), carried(B)], more), vip({ distribution: "clientIp" })];
    await begin(objects, { hosts, hostsAtStart: 2 });
    const before = await open(40);
    await site.startHost(3);
    await site.advance(2_000);
    const after = await open(40);
    expect(after.map(backendOf)).toEqual(before.map(backendOf));
    expect(after.filter((one) => sourceOf(one) === one.tuple.source)).toHaveLength(countAt(before, A));
    expect(await surviving(before)).toHaveLength(40);
    site.killHost(3);
    await ok("host fence host-3 --reason gone");
    await site.advance(1_000);
    if (!("singleActive" in more)) expect((await open(40)).map(backendOf)).toEqual(before.map(backendOf));
  },
);

test("one backend is two members with different ports, and a range keeps its ports", async () => {
  const other = (BACKEND_PORT + 1) as Port;
  await begin([pool([carried(A, { port: BACKEND_PORT }), carried(A, { port: other })]), vip()]);
  site.agentless(A).listen(other, new IdentityServer());
  await site.advance(4_000);
  await ok("pool health web");
  expect(distinct((await open(40)).map(backendOf))).toEqual([A]);
  site.agentless(A).unlisten(BACKEND_PORT);
  await site.advance(2_500);
  expect(distinct((await open(40)).map(backendOf))).toEqual([A]);
  site.agentless(B).listen(DATA_PORT, new IdentityServer());
  await ok("delete vip web");
  await ok(`expose range --address ${VIP} --port ${DATA_PORT - 2}-${DATA_PORT + 2} --to ${B} --agentless`);
  expect(distinct((await open(20)).map(backendOf))).toEqual([B]);
});

test("a site that is upgraded has carriers without a restart of its agents", async () => {
  await begin([poolObject("unused", [])], { featureLevel: LEVEL_OF.agentlessMembers - 1 });
  await expect(site.apply(pool([carried(A)]))).rejects.toThrow("feature level 10");
  await ok("cluster upgrade");
  await site.apply(pool([carried(A)]), vip());
  await site.advance(3_000);
  expect(distinct((await open(30)).map(sourceOf))).toEqual([1, 2, 3].map(carrier));
});
