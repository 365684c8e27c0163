/** Clients with affinity stay at their backend while its pool changes (docs/concepts/choosing-a-backend.md). */
import { afterEach, describe, expect, it } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { STICKY_CLIENTS_MAX } from "../../mux/dataplane/stick-table.js";
import type { MuxTables } from "../../mux/dataplane/tables.js";
import type { Endpoint, TcpHandle } from "../../sandbox/endpoints/endpoint.js";
import { line } from "../../sandbox/endpoints/identity-server.js";
import { tcp } from "../packet/packet-kit.js";
import { Call } from "./call.js";
import { type EverydaySite, everydaySite } from "./everyday-site.js";
import { address, destination, poolObject, ruleObject, vipObject, type WholeSiteOptions } from "./whole-site.js";

const VIP = "203.0.113.10";
const CLIENTS = 40;
const [A, B, C, D] = ["10.244.1.1", "10.244.2.1", "10.244.1.2", "10.244.2.2"] as const;
const PORTS = [7_000, 7_001] as const;

const LAYOUTS: Readonly<Record<string, WholeSiteOptions["hosts"]>> = {
  "servers of their own": [[A], [B], [C], [D]],
  "pods of two nodes": [
    [A, C].map((dip) => ({ dip, locator: "10.0.0.1" })),
    [B, D].map((dip) => ({ dip, locator: "10.0.0.2" })),
  ],
};

let made: EverydaySite;
afterEach(() => made.site.stop());

type Spec = NonNullable<Parameters<typeof poolObject>[2]>;
const pool = (dips: readonly string[], spec: Spec = {}) =>
  made.site.apply(poolObject("shop", dips, { affinitySeconds: 600, ...spec }));

/** Each backend answers connections and datagrams with its address. */
async function start(hosts: WholeSiteOptions["hosts"], options: Partial<WholeSiteOptions> = {}): Promise<void> {
  made = await everydaySite(expect.getState().currentTestName!, { hosts, clients: 2 * CLIENTS, ...options });
  for (const [host, backends] of hosts.entries())
    for (const at of backends.keys()) serve(made.site.backend(host + 1, at + 1));
}

function listen(backend: Endpoint, port: number): void {
  const received = (connection: TcpHandle): void => void connection.send(line(backend.address));
  backend.listen(port as Port, { received, peerClosed: (one) => one.close(), ended: () => undefined });
}

function serve(backend: Endpoint): void {
  for (const port of PORTS) {
    listen(backend, port);
    backend.listenUdp(port as Port, (_, __, reply) => reply(line(backend.address)));
  }
}

async function startShop(hosts: WholeSiteOptions["hosts"], rule: string, more = {}, spec: Spec = {}): Promise<void> {
  await start(hosts);
  await pool([A, B], spec);
  await made.site.apply(vipObject("shop", VIP, { rules: [ruleObject(rule, { distribution: "clientIp", ...more })] }));
  await made.site.advance(1_000);
}

const known = (): readonly Endpoint[] => made.site.clients.slice(0, CLIENTS);
const newcomers = (): readonly Endpoint[] => made.site.clients.slice(CLIENTS);

/** Returns the backend that answers a new connection of each client. */
async function overTcp(clients = known(), port: number = PORTS[0]): Promise<readonly string[]> {
  const calls = clients.map((client) => new Call(made.site, client, destination(VIP, port)));
  await made.site.advance(400);
  return calls.map(({ text }) => text.trim());
}

/** The same for three datagrams from a new port. A client whose answers differ gets them all. */
async function overUdp(clients = known()): Promise<readonly string[]> {
  const flows = clients.map((client) => {
    const [sourcePort, answers] = [client.freeUdpPort(), new Set<string>()];
    client.listenUdp(sourcePort, (payload) => void answers.add(new TextDecoder().decode(payload).trim()));
    const ends = { source: client.address, sourcePort, destination: address(VIP), destinationPort: PORTS[0] as Port };
    return { answers, send: () => client.sendUdp(ends, line("who")) };
  });
  for (const pauseMs of [20, 150, 300]) {
    for (const { send } of flows) send();
    await made.site.advance(pauseMs);
  }
  return flows.map(({ answers }) => [...answers].join());
}

const distinct = (backends: readonly string[]): readonly string[] => [...new Set(backends)].sort();
const entries = (): readonly number[] =>
  made.site.liveMuxes.map(({ dataplane }) => dataplane.telemetry.gauges().entries["sticky-clients"] ?? NaN);

/** The router drops the hosts' reports of clients while `isLost` says so. They have their kind as four letters. */
async function startLossyShop(hosts: WholeSiteOptions["hosts"]): Promise<{ isLost: (mux: string) => boolean }> {
  const network = { isLost: (_mux: string) => false };
  await start(hosts, { firewall: (packet, { name }) => Buffer.from(packet).includes("ASC1") && network.isLost(name) });
  await pool([A, B]);
  const rules = [ruleObject("tcp/7000 -> shop:7000", { distribution: "clientIp" })];
  await made.site.apply(vipObject("shop", VIP, { rules }));
  await made.site.advance(10_000);
  return network;
}

/** Gives each MUX clients of the pool's first member, by default more than it has room for. */
function fillTables(length = STICKY_CLIENTS_MAX): void {
  const clients = Array.from({ length }, (_, n) => ({
    hash: Math.imul(n + 1, 0x9e3779b1),
    ageMs: 0,
    isUdp: false,
  }));
  for (const { dataplane } of made.site.liveMuxes) {
    const { sticky, members } = dataplane.tables as MuxTables;
    sticky.put({ poolId: members.poolId(0), dipId: members.dipId(0), clients }, made.site.nowMs | 0);
  }
}

describe.each(Object.entries(LAYOUTS))("backends on %s", (_, hosts) => {
  it.each([
    ["TCP", "tcp/7000 -> shop:7000", {}, overTcp],
    ["TCP without redispatch", "tcp/7000 -> shop:7000", { redispatch: false }, overTcp],
    ["UDP", "udp/7000 -> shop:7000", {}, overUdp],
  ])("keep their clients of %s when the pool doubles, and share the new ones", async (_, rule, spec, ask) => {
    await startShop(hosts, rule, {}, spec);
    const before = await ask();
    expect(distinct(before)).toEqual([A, B]);
    await pool([A, B, C, D], spec);
    expect(await ask()).toEqual(before);
    expect(distinct(await ask(newcomers()))).toEqual([A, C, B, D]);
    expect(entries()).toEqual([2 * CLIENTS, 2 * CLIENTS]);
  });

  it("keep them for the other ports and protocols of a range, also when the hash table grows", async () => {
    await startShop(hosts, "tcp_udp/7000 -> shop:0", { endPort: PORTS[1] });
    const before = await overTcp();
    await pool([A, B, C, D], { maxMembers: 200 });
    expect([await overTcp(known(), PORTS[1]), await overUdp()]).toEqual([before, before]);
  });

  it("keep idle clients while every agent and then every MUX restarts", async () => {
    await startShop(hosts, "tcp/7000 -> shop:7000");
    const { site } = made;
    const before = await overTcp();
    await pool([A, B, C, D]);
    for (let host = 1; host <= hosts.length; host++) await site.restartAgent(host);
    await site.advance(3_000);
    for (const mux of [1, 2]) {
      site.killMux(mux);
      await site.restartMux(mux);
      await site.advance(6_000);
    }
    expect(await overTcp()).toEqual(before);
  });
});

describe("a sticky client", () => {
  const hosts = LAYOUTS["servers of their own"]!;

  it("is one of many that outlast the restarts of every agent and then every MUX", async () => {
    await startShop(hosts, "tcp/7000 -> shop:7000");
    const { site } = made;
    fillTables(300); // two full messages and a part
    for (let host = 1; host <= hosts.length; host++) await site.restartAgent(host);
    await site.advance(3_000);
    for (const mux of [1, 2]) {
      site.killMux(mux);
      await site.restartMux(mux);
      await site.advance(6_000);
    }
    expect(entries()).toEqual([300, 300]);
  });

  it("lets its agent become idle if the affinity ends during a report of all clients", async () => {
    await startShop(hosts, "tcp/7000 -> shop:7000");
    const { site } = made;
    fillTables(3_000);
    await site.restartAgent(1);
    await site.advance(3_500);
    const agent = site.agents.at(-1)!;
    const { dataplane } = agent;
    expect(dataplane.needsTicks()).toBe(false);
    await site.world.runUntil(() => dataplane.needsTicks(), 5_000, "the next report");
    // A change through the Managers would arrive too late. They must not repair this one either.
    for (const { nodeId } of site.managers.replicas) site.managers.kill(nodeId);
    const items = [...dataplane.tables.items()].filter(({ kind }) => kind !== "rule");
    expect(dataplane.tables.apply({ kind: "snapshot", items }, agent.status().inForce.index)).toBe("in-force");
    await site.advance(1_000);
    expect(dataplane.needsTicks()).toBe(false);
  });

  it("moves after its time without a new connection, and not before", async () => {
    await startShop(hosts, "tcp/7000 -> shop:7000", {}, { affinitySeconds: 20 });
    const before = await overTcp();
    await pool([A, B, C, D], { affinitySeconds: 20 });
    for (const idleMs of [3_000, 19_000, 19_000]) {
      await made.site.advance(idleMs);
      expect(await overTcp()).toEqual(before);
    }
    await made.site.advance(28_000);
    expect(entries()).toEqual([0, 0]);
    expect(distinct(await overTcp())).toEqual([A, C, B, D]);
  });

  it("leaves a backend that drains or refuses, and then stays at its new one", async () => {
    await startShop(hosts, "tcp/7000 -> shop:7000");
    const first = await overTcp();
    await pool([], { members: [{ dip: A, weight: 0 }, { dip: B }, { dip: C }] });
    const second = await overTcp();
    expect(second.filter((dip, at) => dip !== first[at])).toHaveLength(first.filter((dip) => dip === A).length);
    await pool([A, B, C]);
    expect(await overTcp()).toEqual(second);

    made.site.backend(2).unlisten(PORTS[0] as Port);
    const third = await overTcp();
    expect(distinct(third)).toEqual([A, C]);
    listen(made.site.backend(2), PORTS[0]);
    await made.site.advance(70_000); // the former hosts have reported all their clients again
    expect(await overTcp()).toEqual(third);
  });

  it("gets its backend during that one's slow start", async () => {
    await startShop(hosts, "tcp/7000 -> shop:7000", {}, { slowStartSeconds: 600 });
    const before = await overTcp();
    for (const dips of [[B], [A, B]]) await pool(dips, { slowStartSeconds: 600 });
    await made.site.advance(3_000);
    expect(await overTcp()).toEqual(before);
  });

  it("stays while all agents and MUXes stall, if the kernels forward", async () => {
    await startShop(LAYOUTS["pods of two nodes"]!, "tcp_udp/7000 -> shop:7000");
    const { world, kernels } = made.site;
    const before = await overTcp();
    await pool([A, B, C, D]);
    await made.site.advance(1_000);
    const stalled = kernels === null ? [] : ["mux-1", "mux-2", "host-1", "host-2"];
    for (const name of stalled) world.pause(name);
    expect([await overTcp(), await overUdp()]).toEqual([before, before]);
    for (const name of stalled) world.resume(name);
    await made.site.advance(3_000);
  });

  it("stays while a MUX starts and an agent is slow to fill its table", async () => {
    await startShop(hosts, "tcp/7000 -> shop:7000");
    const { site } = made;
    const before = await overTcp();
    await pool([A, B, C, D]);
    site.killMux(1);
    await site.advance(10_000);
    site.world.pause("host-2");
    await site.restartMux(1);
    await overTcp();
    site.world.resume("host-2");
    await site.advance(5_000);
    expect(await overTcp()).toEqual(before);
  });

  it("is known to the MUXes after 0.15 s, also if its host was quiet", async () => {
    await startLossyShop(hosts);
    for (const [at, client] of known().slice(0, 4).entries()) {
      await made.site.advance(3_950);
      const call = new Call(made.site, client, destination(VIP, PORTS[0]));
      await made.site.advance(150);
      expect([call.text.length > 0, ...entries()]).toEqual([true, at + 1, at + 1]);
    }
  });

  it("stays if its first report is lost", async () => {
    const network = await startLossyShop(hosts);
    let firstMs: number | undefined;
    network.isLost = () => made.site.nowMs - (firstMs ??= made.site.nowMs) < 50;
    const before = await overTcp();
    expect(firstMs).toBeDefined();
    await pool([A, B, C, D]);
    expect(await overTcp()).toEqual(before);
  });

  it("is known within a minute if all its reports are lost", async () => {
    const network = await startLossyShop(hosts);
    network.isLost = () => true;
    const before = await overTcp();
    expect(entries()).toEqual([0, 0]);
    network.isLost = () => false;
    await made.site.advance(60_000);
    await pool([A, B, C, D]);
    expect(await overTcp()).toEqual(before);
  });

  it("stays when a MUX returns that was cut off while it came", async () => {
    const network = await startLossyShop(hosts);
    const { world, managers, muxes } = made.site;
    const membership = (): string => muxes[1]!.status().membership;
    network.isLost = (mux) => mux === "mux-2";
    for (const { nodeId } of managers.replicas) world.cut("mux-2", `manager-${nodeId}`);
    await made.site.advance(15_000);
    const before = await overTcp();
    await pool([A, B, C, D]);
    await world.runUntil(() => membership() !== "announcing", 10_000, "the withdrawal");
    expect(entries()).toEqual([CLIENTS, 0]);
    network.isLost = () => false;
    world.heal();
    await world.runUntil(() => membership() === "announcing", 20_000, "the return");
    expect(entries()).toEqual([CLIENTS, CLIENTS]);
    expect(await overTcp()).toEqual(before);
  });

  it("stays when the table is full, while new clients follow the hash and status warns", async () => {
    await startShop(hosts, "tcp/7000 -> shop:7000");
    const before = await overTcp();
    fillTables();
    await pool([A, B, C, D]);
    expect(await overTcp()).toEqual(before);
    expect(distinct(await overTcp(newcomers()))).toEqual([A, C, B, D]);
    expect(entries()).toEqual([STICKY_CLIENTS_MAX / 2, STICKY_CLIENTS_MAX / 2]);
    await made.site.advance(3_000);
    expect((await made.run("status")).out).toContain("has used its share of the stick table");
  });

  it.each([[[A]], [[A, B]]])("shares the table of %j with no forged source", async (dips) => {
    await startShop(hosts, "tcp/7000 -> shop:7000");
    await pool(dips);
    const before = await overTcp();
    for (const flags of ["S", "A", "A", "FA"]) {
      const numbers = { sequence: flags === "S" ? 1 : 2, acknowledgement: 12_345 };
      for (let n = 1; n <= 200; n++) await made.site.inject(tcp(`100.64.0.${n}:40000`, `${VIP}:7000`, flags, numbers));
      await made.site.advance(300);
    }
    await pool([A, B, C, D]);
    expect(entries()).toEqual([CLIENTS, CLIENTS]);
    expect(await overTcp()).toEqual(before);
  });

  it("is the default of expose --affinity, which can also turn it off", async () => {
    await start(hosts);
    const expose = `expose shop --address ${VIP} --port 7000`;
    await made.ok(`${expose} --to ${A},${B} --affinity`);
    expect(await made.ok("describe pool shop")).toMatch(/Affinity: +10800 s/);
    const before = await overTcp();
    for (const dip of [C, D]) await made.ok(`pool add shop ${dip}`);
    expect(await overTcp()).toEqual(before);
    const explained = await made.ok(`flow explain tcp ${known()[0]!.address}:50000 ${VIP}:7000`);
    expect(explained).toContain("in the last 10800 s stays there");
    await made.ok(`${expose} --affinity-timeout 0`);
    expect(distinct(await overTcp())).toEqual([A, C, B, D]);
    await made.site.advance(3_000);
    expect(entries()).toEqual([0, 0]);
    expect((await made.run(`${expose} --affinity-timeout 2d`)).err).toContain("up to 24h");
    expect((await made.run(`${expose} --affinity-timeout 1h --no-affinity`)).err).toContain("needs affinity");
  });
});
