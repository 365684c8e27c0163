/** A pool with several members on one server, each with its own port (docs/reference/configuration.md). */
import { afterEach, expect, test, vi } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { PacketFramer } from "../../lib/dataplane/fabric-frame.js";
import { trafficMetrics } from "../../manager/traffic-metrics.js";
import type { TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { line } from "../../sandbox/endpoints/identity-server.js";
import { packetOf, toHex } from "../packet/fixtures/notation.js";
import { Call } from "./call.js";
import { DATA_PORT, Session, VIP } from "./database-site.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { address, destination, poolObject, ruleObject, vipObject } from "./whole-site.js";

const [A, B] = ["10.0.0.11", "10.0.0.12"] as const;
const EXPOSE = `expose web --address ${VIP} --port ${DATA_PORT} --balance hash`;

let made: EverydaySite;
afterEach(() => made.site.stop());

/** Both servers answer on the ports 7001 to 7003 with their number and the port, as in "1:7001". */
async function begin(to: string, more = "", featureLevel = 10): Promise<void> {
  made = await everydaySite(expect.getState().currentTestName!, { hosts: [[A], [B]], managers: 3, featureLevel });
  for (const host of [1, 2]) for (const port of [7_001, 7_002, 7_003]) listen(host, port);
  await made.ok(`${EXPOSE} --to ${to}${more}`);
}

function listen(host: number, port: number): void {
  const received = (connection: TcpHandle): void => void connection.send(line(`${host}:${port}`));
  made.site.backend(host).listen(port as Port, { received, peerClosed: (one) => one.close(), ended: () => undefined });
}

/** Opens 120 connections, and counts their answers. */
async function spread(): Promise<Record<string, number>> {
  const { site } = made;
  const calls = Array.from({ length: 120 }, () => new Call(site, site.clients[0]!, destination(VIP, DATA_PORT)));
  await site.advance(300);
  const counts: Record<string, number> = {};
  for (const answer of calls.map(({ text }) => text.trim() || "failed").sort())
    counts[answer] = (counts[answer] ?? 0) + 1;
  return counts;
}

const reached = async (): Promise<readonly string[]> => Object.keys(await spread());

/** Opens connections. The result checks that each is still answered by its first server and port. */
async function lasting(): Promise<() => Promise<void>> {
  const sessions = Array.from({ length: 30 }, () => new Session(made.site));
  await made.site.advance(1_500);
  const first = sessions.map(({ answer }) => [answer, null]);
  return async () => {
    for (const session of sessions) session.answer = "";
    for (const session of sessions) session.write();
    await made.site.advance(1_500);
    expect(sessions.map(({ answer, end }) => [answer, end])).toEqual(first);
  };
}

test("each port has its own weight, health and traffic", async () => {
  await begin("host-1:7001,host-1:7002,host-2:7001");
  const { ok, run, site } = made;
  expect(await ok(`${EXPOSE} --to host-1,host-2`)).toContain("served by 3 of 3");
  await ok("pool weight web host-1:7002 400");
  const counts = await spread();
  expect(Object.keys(counts)).toEqual(["1:7001", "1:7002", "2:7001"]);
  expect(counts["1:7002"]).toBeGreaterThan(2 * counts["1:7001"]!);
  const leader = site.managers.manager(site.managers.leader()!);
  const metric = trafficMetrics(leader).find(({ name }) => name === "ananta_member_up")!;
  await site.world.run(metric.prepare!());
  expect(metric.read().map(({ labels }) => labels?.["member"])).toEqual([`${A}:7001`, `${A}:7002`, B]);

  site.backend(1).unlisten(7_002 as Port);
  expect(await reached(), "redispatch comes before the check").toEqual(["1:7001", "2:7001"]);
  await site.advance(4_000);
  expect((await run("pool health web")).out).toMatch(
    /10\.0\.0\.11:7001 +host-1 +up.*\n.*10\.0\.0\.11:7002 +host-1 +down/,
  );
  expect((await run(EXPOSE)).out).toMatch(/2 of 3 [^]*10\.0\.0\.11:7002 on host-1: connection refused/);
  listen(1, 7_002);
  await site.advance(4_000);
  expect(await reached()).toEqual(["1:7001", "1:7002", "2:7001"]);
});

test("connections go on while a server's members come and go, and while its agent restarts", async () => {
  await begin("host-1:7001");
  const checks = [await lasting()];
  const steps = [
    ["add web host-1:7002", "1:7001", "1:7002"],
    ["add web host-1:7003", "1:7001", "1:7002", "1:7003"],
    ["remove web host-1:7001", "1:7002", "1:7003"],
    ["remove web host-1:7003", "1:7002"],
    ["add web host-1:7001", "1:7001", "1:7002"],
  ];
  for (const [words, ...expected] of steps) {
    await made.ok(`pool ${words!}`);
    expect(await reached(), words).toEqual(expected);
    checks.push(await lasting());
  }
  for (const check of checks) await check();
  await made.site.restartAgent(1);
  await made.site.advance(2_000);
  for (const check of checks) await check();
});

test("a member that returns within its drain keeps its connections", async () => {
  await begin("host-1:7001");
  const check = await lasting();
  const apply = (...ports: readonly number[]) =>
    made.site.apply(
      poolObject("web", [], { members: ports.map((port) => ({ dip: A, port })), drainTimeoutSeconds: 5 }),
    );
  for (const ports of [[7_001, 7_002], [7_002], [7_002, 7_001]]) await apply(...ports);
  await made.site.advance(8_000);
  await check();
});

test("both ports answer datagrams in fragments", async () => {
  await begin("host-1:7001,host-1:7002");
  const { site, ok } = made;
  const [client, host] = [site.clients[0]!, site.plan.hosts[0]!];
  const fragments = (from: string, to: number, ttl = 64): Uint8Array[] =>
    ["frag=0+ cut=1480", "frag=185+ cut=1480", "frag=370 cut=1048"].map((part) =>
      packetOf(`udp ${from} > ${client.address}:${to} data=4000 id=${to} ttl=${ttl} df=0 ${part}`),
    );
  // A simulated endpoint neither fragments nor reassembles, so the test does its part on both sides.
  const kernel = site.world.kernelOf(site.world.env("fragmenter"));
  const answering = new Set<number>();
  for (const port of [7_001, 7_002])
    site.backend(1).listenUdp(port as Port, (_, { sourcePort }) => {
      answering.add(port);
      for (const fragment of fragments(`${A}:${port}`, sourcePort))
        kernel.send(new PacketFramer().frame(fragment), host.backends[0]!.nic, host.vmListen);
    });
  const arrived: string[] = [];
  vi.spyOn(client, "receive").mockImplementation((packet) => void arrived.push(toHex(packet)));
  await ok("expose web --port 53/udp --probe none");
  for (let port = 30_000; port < 30_020; port++) {
    const ends = { source: client.address, sourcePort: port as Port, destination: address(VIP) };
    client.sendUdp({ ...ends, destinationPort: 53 as Port }, line("ask"));
    await site.advance(50);
    expect(arrived.splice(0).sort()).toEqual(fragments(`${VIP}:53`, port, 63).map(toHex).sort()); // one router
  }
  expect(answering).toEqual(new Set([7_001, 7_002]));
});

test("a drain names one port or the whole server, and flow reset ends the connections of all", async () => {
  await begin("host-1:7001,host-1:7002,host-2:7001");
  const { ok, run, site } = made;
  await ok("pool weight web host-1:7001 50");
  await ok("pool drain web host-1:7001 --wait");
  expect(await reached()).toEqual(["1:7002", "2:7001"]);
  await ok("pool drain web host-1");
  expect(await reached()).toEqual(["2:7001"]);
  await ok("pool undrain web host-1");
  expect(await ok("describe pool web")).toMatch(/7001 +50 .*\n.*7002 +100 /);
  await ok("pool drain web host-2");
  expect((await run("pool drain web host-1")).err).toContain("the last member");
  const sessions = Array.from({ length: 20 }, () => new Session(site));
  await site.advance(500);
  expect((await run("pool drain web host-1:7002 --within 2s")).err).toMatch(/connections are still open/);
  const flows = await ok(`flow list --dip ${A}`);
  for (const port of sessions.map(({ tuple }) => tuple.sourcePort)) expect(flows).toContain(`:${port}`);
  await ok(`flow reset --dip ${A}`);
  await site.advance(500);
  expect(new Set(sessions.map(({ end }) => end))).toEqual(new Set(["reset"]));
});

test.each(["available", "fenced"])("one of two instances on a server is the active member: %s", async (promise) => {
  await begin("host-1:7001,host-1:7002", ` --primary ${promise}`);
  expect(await reached()).toEqual(["1:7001"]);
  await made.ok("pool switch web host-1:7002");
  expect(await reached()).toEqual(["1:7002"]);
  const check = await lasting();
  await made.ok("pool remove web host-1:7001");
  await check();
  await made.ok("pool add web host-1:7003");
  made.site.backend(1).unlisten(7_002 as Port);
  await made.site.advance(3_000);
  expect(await reached()).toEqual(["1:7003"]);
});

test("the server keeps its outbound address, its inbound NAT and its security groups", async () => {
  await begin("host-1:7001,host-1:7002", " --outbound");
  const { site } = made;
  site.clients[0]!.listen(9_000 as Port, { received: (one) => void one.send(line("out")), ended: () => undefined });
  const call = new Call(site, site.backend(1), destination(site.clients[0]!.address, 9_000));
  const members = [7_001, 7_002].map((port) => ({ dip: A, port }));
  const inboundNat = [{ name: "admin", protocol: "tcp", ports: "2200-2209", pool: "web", backendPort: 7_003 }];
  const rules = [ruleObject(`tcp/${DATA_PORT} -> web:1`)];
  await site.advance(500);
  await site.apply(vipObject("web", VIP, { rules, inboundNat }));
  const admin = new Call(site, site.clients[0]!, destination(VIP, 2_200));
  await site.advance(500);
  expect([call.text.trim(), admin.text.trim()]).toEqual(["out", "1:7003"]);
  const allowed = {
    direction: "in",
    priority: 100,
    action: "allow",
    protocol: "tcp",
    ports: ["7001"],
    peer: "0.0.0.0/0",
  };
  await site.apply(
    { metadata: { name: "one" }, securityGroup: { rules: [allowed] } },
    poolObject("web", [], { members, securityGroups: ["one"], redispatch: false }),
  );
  expect(await reached()).toEqual(["1:7001", "failed"]);
});

test("the same port twice is refused, and so is a second member below feature level 10", async () => {
  await begin("host-1:7001", "", 9);
  expect((await made.run("pool add web host-1:7002")).err).toContain(`${A} in several members needs feature level 10`);
  expect((await made.run("pool add web host-1:x")).err).toContain("the port of host-1:x");
  const members = [7_001, 7_001].map((port) => ({ dip: A, port }));
  await expect(made.site.apply(poolObject("web", [], { members }))).rejects.toThrow(
    `${A}:7001 is spec.members[0] already`,
  );
});
