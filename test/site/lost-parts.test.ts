/**
 * Parts of a site die, alone and together. A client opens ten connections per second to a VIP and allows each of them
 * one second for an answer, as a monitoring system does.
 */
import { expect, it } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { SERVER_PORT } from "../../sandbox/site.js";
import { line } from "../../sandbox/endpoints/identity-server.js";
import { OPERATOR_APPLY } from "../../manager/api/methods.js";
import { address, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const HOSTS = [["10.0.1.1"], ["10.0.2.1"], ["10.0.3.1"]];
const INTERVAL_MS = 100;
const TIMEOUT_MS = 1_000;

const start = (name: string): Promise<WholeSite> =>
  WholeSite.start(
    { name, hosts: HOSTS, muxes: 4, managers: 5, clientsIpv6: 0 },
    poolObject("web", HOSTS.flat()),
    vipObject("web", VIP, { rules: [ruleObject("tcp/80 -> web:8080")], outbound: { pools: ["web"], maxPorts: 1_024 } }),
  );

/** Opens a connection every 100 ms, and notes when one begins that gets no answer within a second. */
class Monitor {
  readonly failedAtMs: number[] = [];
  count = 0;
  readonly #site: WholeSite;
  #nextMs = 0;
  #open: { readonly sinceMs: number; isAnswered: boolean }[] = [];

  constructor(site: WholeSite) {
    this.#site = site;
    this.#nextMs = site.nowMs;
    site.add(this);
  }

  tick(nowMs: number): void {
    this.#open = this.#open.filter((one) => {
      if (!one.isAnswered && nowMs - one.sinceMs < TIMEOUT_MS) return true;
      if (!one.isAnswered) this.failedAtMs.push(one.sinceMs);
      return false;
    });
    for (; this.#nextMs <= nowMs; this.#nextMs += INTERVAL_MS) {
      const one = { sinceMs: nowMs, isAnswered: false };
      this.#open.push(one);
      const { clients } = this.#site;
      clients[this.count++ % clients.length]!.connect(
        address(VIP),
        80 as Port,
        {
          connected: (connection) => void connection.send(line("up?")),
          received: (connection) => {
            one.isAnswered = true;
            connection.close();
          },
          ended: () => undefined,
        },
        nowMs,
      );
    }
  }
}

it("a MUX, two Managers with the leader, and a host die at once: the VIP is up for 99.9 % of an hour", async () => {
  const site = await start("many at once");
  const { managers } = site;
  await site.advance(3_000);
  const monitor = new Monitor(site);
  await site.advance(10_000);
  expect(monitor.failedAtMs).toEqual([]);
  const leader = managers.leader() ?? 0;
  const diedMs = site.nowMs;
  site.killMux(1);
  managers.kill(leader);
  managers.kill((leader % 5) + 1);
  site.killHost(2);
  await site.advance(30_000);
  // Connections fail only in the first 2 s. An hour has no more failures than this half minute.
  for (const failedMs of monitor.failedAtMs) expect(failedMs - diedMs).toBeLessThanOrEqual(2_000);
  expect(monitor.failedAtMs.length).toBeLessThanOrEqual((0.001 * 3_600_000) / INTERVAL_MS);
  await site.stop();
});

it("the leader dies, then a second Manager and a third: ports, objects and traffic remain", async () => {
  const site = await start("Managers, one after the other");
  const { managers, world } = site;
  const calls = site.flows({
    direction: "outbound",
    flows: 20,
    requestIntervalMs: 1_000,
    sources: HOSTS.map((_, host) => site.backend(host + 1)),
    destinations: site.servers.map((server) => ({ address: server.address, port: SERVER_PORT })),
  });
  await site.untilOpen(calls, 20);
  const monitor = new Monitor(site);
  const before = managers.manager(managers.leader() ?? 0).state;
  const owned = before.snatBlocks({});
  const objects = before.objects("Vip", null);
  expect(owned.length).toBeGreaterThan(0);

  const leader = managers.leader() ?? 0;
  managers.kill(leader);
  expect(await world.runUntil(() => managers.leader() !== null, 5_000, "another leader")).toBeLessThan(1_000);
  const { state } = managers.manager(managers.leader() ?? 0);
  expect([state.snatBlocks({}), state.objects("Vip", null)]).toEqual([owned, objects]);

  const [second = 0, third = 0] = managers.replicas.map(({ nodeId }) => nodeId).filter((id) => id !== leader);
  managers.kill(second);
  await world.runUntil(() => managers.leader() !== null, 5_000, "a leader of three");
  await site.apply(poolObject("more", ["10.0.1.1"]));

  managers.kill(third);
  await site.advance(5_000);
  const request = { origin: { session: "5e55".padEnd(32, "0"), sequence: 1 }, objects: [poolObject("none", [])] };
  const refusal = await managers.refusal(managers.running[0]!.raftStatus().id, OPERATOR_APPLY, request, 2_000);
  expect(["DEADLINE_EXCEEDED", "UNAVAILABLE"]).toContain(refusal.code);
  await site.advance(20_000);
  expect(monitor.failedAtMs).toEqual([]);
  expect(calls.statistics()).toMatchObject({ open: 20, brokenCount: 0 });
  await managers.restart(second);
  await managers.restart(third);
  await world.runUntil(() => managers.leader() !== null, 5_000, "a leader again");
  await site.stop();
});
