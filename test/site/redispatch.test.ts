/**
 * Redispatch, slow start and limits as clients see them (docs/concepts/choosing-a-backend.md).
 * `everyday-balancing.test.ts` has what operators see, and `services.test.ts` has a service that stays closed.
 */
import { afterEach, describe, expect, it, vi } from "vitest";
import { LAST_TRY, readBackendTag, TAG_BITS } from "../../lib/packet/backend-tag.js";
import { createPacketHeader } from "../../lib/packet/header.js";
import { parseIpHeader } from "../../lib/packet/parse.js";
import { muxMetrics } from "../../mux/metrics.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { IdentityServer, parseAnswer } from "../../sandbox/endpoints/identity-server.js";
import { BACKEND_PORT, BULK_PORT } from "../../sandbox/site.js";
import { Call } from "./call.js";
import { ananta } from "./desk.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

type PoolSpec = NonNullable<ApiObject["backendPool"]>;
type VipSpec = NonNullable<ApiObject["vip"]>;

const VIP = "203.0.113.10";
const [FIRST, SECOND] = ["10.0.1.1", "10.0.2.1"] as const;
const WEB = { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] };
const ALL_PROTOCOLS = 257;
const SHAPE = { hosts: [[FIRST], [SECOND]], muxes: 2, managers: 1, clientsIpv6: 1 };

let site: WholeSite;
afterEach(() => site.stop());

const web = (pool: PoolSpec): ApiObject => poolObject("web", [FIRST, SECOND], pool);

async function start(pool: PoolSpec = {}, vip: VipSpec = WEB, ...more: readonly ApiObject[]): Promise<void> {
  const name = expect.getState().currentTestName ?? "";
  site = await WholeSite.start({ name, ...SHAPE }, ...more, web(pool), vipObject("web", VIP, vip));
}

const close = (host: number): void => site.backend(host).unlisten(BACKEND_PORT);
const open = (host: number): void => site.backend(host).listen(BACKEND_PORT, new IdentityServer());
const callAll = (port = 80): Call[] => site.clients.map((client) => new Call(site, client, destination(VIP, port)));

/** Numbers of calls by their result: the DIP that has answered, "reset" or "waiting". */
function results(calls: readonly Call[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const { text, end } of calls) {
    const result = parseAnswer(text.trim())?.by ?? end ?? "waiting";
    counts[result] = (counts[result] ?? 0) + 1;
  }
  return counts;
}

/** Calls from each of the 20 clients. The results are those before any client has repeated its SYN. */
async function reached(port = 80): Promise<Record<string, number>> {
  const calls = callAll(port);
  await site.advance(100);
  return results(calls);
}

const SOME = expect.any(Number) as number;
const BOTH = { [FIRST]: SOME, [SECOND]: SOME };

function redispatched(): number {
  const metrics = site.muxes.flatMap(muxMetrics).filter(({ name }) => name === "ananta_mux_redispatched_total");
  return metrics.flatMap((metric) => metric.read()).reduce((sum, { value }) => sum + value, 0);
}

/** A call that keeps its connection after the answer. */
class LongCall extends Call {
  close = (): void => undefined;

  override received(...[connection, payload]: Parameters<Call["received"]>): void {
    this.text += new TextDecoder().decode(payload);
    this.close = () => connection.close();
  }
}

async function hold(count: number): Promise<readonly LongCall[]> {
  const calls = site.clients.slice(0, count).map((client) => new LongCall(site, client, destination(VIP, 80)));
  await site.advance(100);
  return calls;
}

describe("a member with a closed port", () => {
  it("leaves its clients to another one, stays up, and serves again when it listens", async () => {
    const probe = { protocol: "tcp", port: BULK_PORT, intervalSeconds: 1, timeoutSeconds: 1, unhealthyThreshold: 1 };
    await start({ probe, tcpOnDown: "reset" });
    await site.advance(2_000);
    const held = await hold(20);
    expect([results(held), redispatched()]).toEqual([BOTH, 0]);
    close(1);
    expect(await reached()).toEqual({ [SECOND]: 20 });
    const returned = redispatched();
    expect(returned).toBeGreaterThan(0);
    for (let round = 0; round < 5; round++) {
      await site.advance(400);
      expect(await reached()).toEqual({ [SECOND]: 20 });
    }
    expect(redispatched(), "both MUXes avoid it").toBe(returned);
    expect((await ananta(site, site.clients[0]!, "pool health web")).out).toMatch(/10\.0\.1\.1 +host-1 +up/);
    expect(held.filter(({ end }) => end !== null)).toEqual([]);
    open(1);
    await site.advance(300);
    expect(await reached()).toEqual(BOTH);
  });

  it("leaves its clients to another one also with a new key of the MUXes, and open connections stay", async () => {
    await start();
    const held = await hold(20);
    const keyOfMuxes = () => [...site.managers.manager(1).state.muxItems()].find(({ kind }) => kind === "site");
    const before = keyOfMuxes();
    await ananta(site, site.clients[0]!, "mux rotate-key");
    await site.advance(100);
    expect(keyOfMuxes()).not.toEqual(before);
    close(1);
    expect(await reached()).toEqual({ [SECOND]: 20 });
    for (const call of held) call.close();
    await site.advance(100);
    expect(held.filter(({ end }) => end !== "closed")).toEqual([]);
  });

  it("refuses no client during a restart of 2 s if it is the only one", async () => {
    await start({ members: [{ dip: FIRST }] });
    expect(await reached()).toEqual({ [FIRST]: 20 });
    close(1);
    const calls = callAll();
    await site.advance(2_000);
    expect(results(calls)).toEqual({ waiting: 20 });
    open(1);
    await site.advance(2_000);
    expect(results(calls)).toEqual({ [FIRST]: 20 });
  });

  it("refuses clients at once with allDown: reject, but only if it is the last one", async () => {
    await start({ allDown: "reject" });
    expect(await reached()).toEqual(BOTH);
    close(1);
    expect(await reached()).toEqual({ [SECOND]: 20 });
    close(2);
    expect(await reached()).toEqual({ reset: 20 });
  });

  it("refuses no client after its agent has restarted without Managers", async () => {
    await start();
    await site.advance(1_500); // the rules are on disk after 1 s
    site.managers.kill(1);
    for (const host of [1, 2]) await site.restartAgent(host);
    close(1);
    expect(await reached()).toEqual({ [SECOND]: 20 });
    expect(redispatched()).toBeGreaterThan(0);
  });

  it("counts as restarting if its agent has restarted, and has never seen it open", async () => {
    await start({ members: [{ dip: FIRST }] });
    await site.advance(1_500);
    close(1);
    await site.restartAgent(1);
    const calls = callAll();
    await site.advance(300);
    expect(results(calls)).toEqual({ waiting: 20 });
    open(1);
    await site.advance(500);
    expect(results(calls)).toEqual({ [FIRST]: 20 });
  });

  // The first member hangs while it shuts down, and the second one restarts.
  it("does not refuse the client at a last try, which it gets because it was silent", async () => {
    await start();
    expect(await reached()).toEqual(BOTH);
    const hanging = vi.spyOn(site.backend(1), "receive").mockReturnValue();
    for (const host of [1, 2]) close(host);
    let lastTries = 0;
    site.tap((packet, port) => {
      if (port.kind !== "host" || !isLastTry(packet)) return;
      lastTries++;
      hanging.mockRestore();
    });
    const call = new Call(site, site.clients[0]!, destination(VIP, 80));
    await site.world.runUntil(() => site.backend(1).counters.resetsSent > 0, 2_000, "the refusal");
    await site.advance(100);
    expect([lastTries, results([call])]).toEqual([1, { waiting: 1 }]);
    open(2);
    await site.advance(2_000);
    expect(results([call])).toEqual({ [SECOND]: 1 });
  });
});

/** True for a tunnel packet that is the last try at a silent member. */
function isLastTry(packet: Uint8Array): boolean {
  const view = new DataView(packet.buffer, packet.byteOffset, packet.length);
  const outer = createPacketHeader();
  parseIpHeader(view, 0, packet.length, outer);
  const tag = readBackendTag(view, outer);
  return (tag & LAST_TRY) !== 0 && (tag & TAG_BITS) !== 0;
}

describe("a connection goes to no other member", () => {
  const nat = { name: "direct", protocol: "tcp", ports: "50000-50001", pool: "web", backendPort: BACKEND_PORT };
  const all = { name: "all", protocol: ALL_PROTOCOLS, pool: "web" };

  it.each<[string, PoolSpec, VipSpec, number]>([
    ["with redispatch: false", { redispatch: false }, WEB, 80],
    ["in a pool with one active member", { singleActive: "available" }, WEB, 80],
    ["by inbound NAT", {}, { ...WEB, inboundNat: [nat] }, 50_000],
    ["by a rule for all ports", {}, { rules: [...WEB.rules, all] }, BACKEND_PORT],
  ])("%s: its client is refused at once", async (_, pool, vip, port) => {
    await start(pool, vip);
    expect(await reached(port)).toHaveProperty([FIRST]);
    close(1);
    const { reset = 0, [SECOND]: served = 0 } = await reached(port);
    expect(reset).toBeGreaterThan(0);
    expect([reset, served, redispatched()]).toEqual([site.backend(1).counters.resetsSent, 20 - reset, 0]);
  });

  it("if a security group denies it", async () => {
    const rules = [{ direction: "in", action: "allow", protocol: "all", priority: 1, peer: "192.0.2.0/24" }];
    const friends = { metadata: { name: "friends" }, securityGroup: { rules } };
    await start({}, { ...WEB, securityGroups: ["friends"] }, friends);
    close(1);
    const calls = callAll();
    await site.advance(1_000); // longer than a host waits for a silent member
    const syns = site.clients.reduce((sum, { counters }) => sum + counters.packetsOut, 0);
    expect([results(calls), site.hostDrops(), redispatched()]).toEqual([{ waiting: 20 }, { security_group: syns }, 0]);
  });
});

it("slow start gives a new member a share that grows to the full one", async () => {
  await start({ members: [{ dip: FIRST }], slowStartSeconds: 6 });
  await site.advance(6_000);
  await site.apply(web({ slowStartSeconds: 6 }));
  const shares: number[] = [];
  for (let round = 0; round < 3; round++) {
    if (round > 0) await site.advance(2_900);
    const calls = Array.from({ length: 15 }, () => callAll()).flat();
    await site.advance(100);
    const { [FIRST]: old = 0, [SECOND]: young = 0 } = results(calls);
    expect(old + young).toBe(calls.length);
    shares.push(young / calls.length);
  }
  // Each bound is at least three standard deviations away.
  expect(shares[0]).toBeLessThan(0.1);
  expect(shares[1]).toBeGreaterThan(0.15);
  expect(shares[1]).toBeLessThan(0.35);
  expect(shares[2]).toBeGreaterThan(0.4);
  expect(shares[2]).toBeLessThan(0.6);
});

it("maxConnections sends the excess to other members, also without redispatch, and then lets it wait", async () => {
  const limited = (first: number, second: number): PoolSpec => ({
    redispatch: false,
    members: [
      { dip: FIRST, maxConnections: first },
      { dip: SECOND, maxConnections: second },
    ],
  });
  await start(limited(2, 18));
  const held = await hold(20);
  expect(results(held)).toEqual({ [FIRST]: 2, [SECOND]: 18 });
  const late = await hold(2);
  await site.advance(400);
  expect(results(late)).toEqual({ waiting: 2 });
  held.find(({ text }) => text.includes(FIRST))!.close();
  await site.advance(1_000);
  expect(results(late)).toEqual({ [FIRST]: 1, waiting: 1 });
  await site.apply(web(limited(1, 1)));
  await site.advance(500);
  expect(
    [...held, ...late].filter(({ end }) => end !== null),
    "a lower limit ends none",
  ).toMatchObject([{ end: "closed" }]);
});
