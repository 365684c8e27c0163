/** Traffic by VIP, member and client on a whole site: `ananta top`, `describe` and the leader's metrics. */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { TrafficAnswers } from "../../agent/control/traffic-answers.js";
import type { TcpApplication, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import type { TrafficReport } from "../../cli/traffic/traffic-report.js";
import type { Port } from "../../lib/core/brands.js";
import { parseIdentity } from "../../lib/core/identity.js";
import { IPV4_PROTOCOL, PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { operator } from "../../manager/api/methods.js";
import { trafficMetrics } from "../../manager/traffic-metrics.js";
import { ananta } from "./desk.js";
import { address, destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const BANK_VIP = "203.0.113.20";
const DIPS = ["10.0.1.1", "10.0.2.1"];
const BANK_DIP = "10.0.2.2";
const PORT = 9_100 as Port;
const rules = (pool: string) => [ruleObject(`tcp/80 -> ${pool}:${PORT}`), ruleObject(`tcp/82 -> ${pool}:9999`)];
const HELLO = new TextEncoder().encode("hello");
const quiet: TcpApplication = { received: () => {}, ended: () => {} };

let site: WholeSite;

beforeEach(async () => {
  site = await WholeSite.start(
    { name: "traffic", hosts: [[DIPS[0]!], [DIPS[1]!, { dip: BANK_DIP, tenant: "bank" }]], muxes: 2 },
    poolObject("web", DIPS),
    vipObject("web", VIP, { rules: rules("web"), outbound: { pools: ["web"] } }),
    poolObject("secret", [BANK_DIP], {}, "bank"),
    vipObject("secret", BANK_VIP, { rules: rules("secret") }, "bank"),
  );
  const echo: TcpApplication = { received: (connection, payload) => void connection.send(payload), ended: () => {} };
  for (const backend of [site.backend(1), site.backend(2), site.backend(2, 2)]) backend.listen(PORT, echo);
});
afterEach(async () => {
  vi.restoreAllMocks();
  await site.stop();
});

const run = (words: string) => ananta(site, site.clients[0]!, words);
const top = async (words = "web"): Promise<TrafficReport> =>
  JSON.parse((await run(`top ${words} --interval 1s -o json`)).out) as TrafficReport;
const inbound = <Row extends { readonly flows: string }>(rows: readonly Row[]): readonly Row[] =>
  rows.filter(({ flows }) => flows === "inbound");

/** Opens connections from one client. Each sends "hello" and gets it back. */
async function connect(count: number, { client = 0, vip = VIP, port = 80 } = {}): Promise<readonly TcpHandle[]> {
  const connections = Array.from({ length: count }, () =>
    site.clients[client]!.connect(address(vip), port as Port, quiet, site.nowMs),
  );
  await site.advance(100);
  if (port === 80) for (const connection of connections) connection.send(HELLO);
  await site.advance(500);
  return connections;
}

/** Samples of a metric of the replica whose labels include these. */
async function scrape(name: string, labels: Record<string, string>, nodeId = site.managers.leader()!) {
  const metric = trafficMetrics(site.managers.manager(nodeId)).find((one) => one.name === name)!;
  await site.advance(1_000);
  await site.world.run(metric.prepare!());
  const matches = (own: Record<string, string> = {}) => Object.entries(labels).every(([key, one]) => own[key] === one);
  return metric.read().flatMap((sample) => (matches(sample.labels) ? [sample.value] : []));
}

test("totals equal the packets that the router has seen, in both directions, at every replica", async () => {
  const seen = { packetsIn: 0, bytesIn: 0, packetsOut: 0, bytesOut: 0 };
  site.tap((packet, port) => {
    if (packet[IPV4_PROTOCOL] !== PROTOCOL_TCP) return; // tunnels, and messages between MUXes
    seen[port.kind === "mux" ? "packetsIn" : "packetsOut"]++;
    seen[port.kind === "mux" ? "bytesIn" : "bytesOut"] += packet.length;
  });
  const [first] = await connect(20);
  await connect(3, { port: 82 });
  first!.abort();
  await site.advance(500);
  // Both members return each of the three refused SYNs, of 44 bytes, before one of them gets it for the last try.
  const withReturned = { ...seen, packetsIn: seen.packetsIn + 6, bytesIn: seen.bytesIn + 6 * 44, redispatched: 6 };
  const total = { ...withReturned, connections: 23, resetsByRemote: 1, resetsByMember: 3, resetsByHost: 0 };
  for (const endpoint of site.managers.apiAddresses) {
    const { vips, members } = await top(`web --endpoints ${endpoint}`);
    expect(inbound(vips)).toMatchObject([{ open: 19, total, members: { up: 2 }, missingHosts: 0 }]);
    expect(inbound(members).reduce((sum, member) => sum + member.total!.bytesOut, 0)).toBe(seen.bytesOut);
  }
  await run("flow reset --vip web");
  const { out } = await run("describe vip web");
  expect(out).toMatch(/\n {2}all +0 +23 .* 1 by remote, 3 by member, 19 by host +6 +\d{4}-/);
  expect((await run("describe pool web")).out).toMatch(/\n {2}10\.0\.1\.1 +web +0 /);
});

test("rates and clients cover the window alone, with flows that begin and end in it", async () => {
  const [old] = await connect(5, { client: 1 });
  const { clock } = site.world.env("fabric");
  clock.setTimer(500, () => {
    old!.send(new Uint8Array(1_000));
    for (let n = 0; n < 4; n++) site.clients[2]!.connect(address(VIP), 82 as Port, quiet, site.nowMs);
  });
  const { vips, clients } = await top("web --sort new");
  expect(inbound(vips)[0]!.perSecond).toMatchObject({ connections: 4, resetsByMember: 4 });
  expect(clients).toMatchObject([
    {
      remote: site.clients[2]!.address,
      open: 0,
      perSecond: { connections: 4, packetsIn: 12, redispatched: 8, resetsByMember: 4 },
    },
    { remote: site.clients[1]!.address, open: 5, perSecond: { connections: 0 } },
  ]);
  expect(clients[0]!.perSecond!.bytesIn + clients[1]!.perSecond!.bytesIn).toBe(inbound(vips)[0]!.perSecond!.bytesIn);
  expect(await top("web --limit 1")).toMatchObject({ hasMore: true, members: [{}] });
});

test("connections of members to the outside have rows of their own", async () => {
  const to = destination(site.servers[0]!.address, 443);
  await site.untilOpen(
    site.flows({ direction: "outbound", flows: 6, sources: [site.backend(1)], destinations: [to] }),
    6,
  );
  const { vips, clients } = await top();
  expect(vips).toMatchObject([
    { flows: "outbound", open: 6, total: { connections: 6 } },
    { flows: "inbound", open: 0, total: { packetsIn: 0 } },
  ]);
  expect(clients).toMatchObject([{ flows: "outbound", remote: to.address, open: 6 }]);
  expect((await run("top --once")).out).toMatch(/^VIP +UP +OPEN .*\nweb \(outbound\) +2\/2 +6 /);
});

test("a member that has left is listed while it has flows", async () => {
  await connect(20);
  await site.apply(poolObject("web", [DIPS[0]!]));
  const { vips, members } = await top();
  expect(inbound(vips)[0]!.open).toBe(20);
  expect(inbound(members).find(({ dip }) => dip === DIPS[1])).toMatchObject({ host: "host-2", health: "left" });
});

test("a tenant sees only its own, also on a shared host", async () => {
  await connect(4);
  await connect(2, { client: 3, vip: BANK_VIP });
  const env = site.world.env("tom", { identity: parseIdentity("spiffe://site/tenant/bank/tom")! });
  const channel = env.network.connect(site.managers.apiAddresses[0]!);
  const ask = (request: object) =>
    site.world.run(
      channel.call(operator.getTraffic, { members: true, clients: true, ...request }, { deadlineMs: 5_000 }),
    );
  const own = await ask({});
  expect(own).toMatchObject({
    vips: [{ vip: "secret", open: 2 }],
    members: [{ dip: BANK_DIP }],
    clients: [{ open: 2 }],
  });
  await expect(ask({ tenant: "default" })).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await expect(ask({ vip: "web" })).rejects.toMatchObject({ code: "NOT_FOUND" });
  channel.close();
  expect((await top("-A")).vips.map(({ vip }) => vip).sort()).toEqual(["secret", "web", "web"]);
});

test("a host that does not answer is named, and its members have no numbers", async () => {
  await connect(20);
  site.killHost(2);
  const { code, out, err } = await run("top web --once");
  expect({ code, err }).toEqual({ code: 3, err: "no numbers from host-2: it answered no replica in time\n" });
  expect(out).toMatch(/\nweb +\d\/2 +\d+\+ /);
  expect(out).toMatch(/\n10\.0\.2\.1 +host-2 +\w+( +\?){7}\n/);
  expect((await run("describe vip web")).out).toContain("  no numbers from host-2");
  expect(await scrape("ananta_vip_missing_hosts", { vip: "web", flows: "inbound" })).toEqual([1]);
  expect(await scrape("ananta_vip_open_connections", { vip: "secret" })).toEqual([]);
});

test("an older agent, which answers without numbers, is named", async () => {
  vi.spyOn(TrafficAnswers.prototype, "answer").mockImplementation((_query, send) => send(null as never));
  for (const endpoint of site.managers.apiAddresses)
    expect(await top(`web --endpoints ${endpoint}`)).toMatchObject({
      vips: [{ open: null, total: null, missingHosts: 2 }, {}],
      missingHosts: [{ host: "host-1", cause: "older-agent" }, { host: "host-2" }],
    });
});

test("metrics go on counting when an agent restarts, and totals say since when they count", async () => {
  const connections = () => scrape("ananta_vip_connections_total", { tenant: "default", vip: "web", flows: "inbound" });
  await connect(2);
  expect(await connections(), "they count from the first scrape").toEqual([0]);
  await connect(20);
  expect(await connections()).toEqual([20]);
  const before = inbound((await top()).vips)[0]!;
  await site.advance(3_000); // the copy of the flows is on disk
  await site.restartAgent(1);
  await site.advance(5_000);
  await connect(10);
  expect(await connections()).toEqual([30]);
  const after = inbound((await top()).vips)[0]!;
  expect(after.open).toBe(32);
  expect(after.total!.connections).toBeLessThan(32);
  expect(after.since! > before.since!).toBe(true);
  expect(await scrape("ananta_member_up", { vip: "web", flows: "inbound" })).toEqual([1, 1]);
  const follower = site.managers.replicas.find(({ nodeId }) => nodeId !== site.managers.leader())!.nodeId;
  expect(await scrape("ananta_vip_connections_total", {}, follower), "only the leader has them").toEqual([]);
});
