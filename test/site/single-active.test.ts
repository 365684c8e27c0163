/** Pools with one active member (docs/concepts/failover.md#one-active-member). */
import { afterEach, describe, expect, it } from "vitest";
import { HOLD_MS } from "../../agent/dataplane/tables/member-gates.js";
import { LEASE_MS } from "../../lib/core/lease-time.js";
import { OPERATOR_APPLY } from "../../manager/api/methods.js";
import { provokeAll } from "../manager/messages/document.js";
import { DatabaseSite, DIPS, PORT_CHECK, PRIMARY_ONLY, Session, VIP } from "./database-site.js";
import { poolObject, ruleObject, vipObject, type WholeSiteOptions } from "./whole-site.js";

/** MUXes of the built-in network are patient with a silent host for 4 s, and probe it at least once a second. */
const AVOIDED_MS = 5_500;

let dbs: DatabaseSite;
let stopped: DatabaseSite | undefined;
afterEach(async () => {
  if (stopped !== dbs) await (stopped = dbs).stop();
});

async function start(singleActive: string, pool: Record<string, unknown> = { probe: PORT_CHECK }): Promise<void> {
  dbs = await DatabaseSite.start(expect.getState().currentTestName ?? "");
  await dbs.expose({ singleActive, ...pool });
  await dbs.site.advance(1_500);
  expect(await dbs.reached()).toEqual(["db1"]);
}

async function expectAfter(ms: number, ...reached: readonly string[]): Promise<void> {
  await dbs.site.advance(ms);
  expect(await dbs.reached()).toEqual(reached);
}

const expectReset = (sessions: readonly Session[]): void =>
  expect(sessions.map(({ end }) => end)).toEqual(sessions.map(() => "reset"));

const expectOpen = (sessions: readonly Session[]): void =>
  expect(sessions.map(({ end }) => end)).toEqual(sessions.map(() => null));

const activeLine = async (): Promise<string> => /^.*active.*$/m.exec((await dbs.ananta("pool health db")).out)![0];

describe.each(["available", "fenced"])("a pool that is %s", (promise) => {
  it("fails over, and traffic does not return by itself", async () => {
    await start(promise);
    dbs.db(1).stop();
    await expectAfter(1_500, "db2");
    dbs.db(1).start();
    await expectAfter(10_000, "db2");
    expect(await activeLine()).toMatch(/10\.0\.2\.1 +host-2 +up +active, epoch 2$/);
    expect((await dbs.ananta("pool health db")).code).toBe(0);
  });

  it("resets the idle connections of the former member at both ends before the next one serves", async () => {
    await start(promise);
    const sessions = await dbs.sessions();
    let openAtFirstWrite: number | null = null;
    dbs.site.add({
      tick: () => {
        if (dbs.db(3).writes > 0) openAtFirstWrite ??= dbs.db(1).connections.size;
      },
    });
    const { code, out } = await dbs.ananta("pool switch db host-3");
    expect({ code, out }).toEqual({ code: 0, out: "backendpool/db switched to host-3 (10.0.3.1), epoch 2\n" });
    expectReset(sessions);
    await expectAfter(50, "db3");
    expect(openAtFirstWrite).toBe(0);
    expect((await dbs.ananta("history")).out).toMatch(/switched .*db/);
  });

  it("resets the clients of a dead host at their next segment", async () => {
    await start(promise);
    const sessions = await dbs.sessions();
    dbs.site.killHost(1);
    await expectAfter(4_000, "db2");
    for (const session of sessions) session.write();
    await dbs.site.advance(100);
    expectReset(sessions);
    await dbs.site.bootHost(1);
    await expectAfter(3_000, "db2");
  });

  it("resets them also while no other member is up, whether or not their MUX knows the flow", async () => {
    await start(promise, PRIMARY_ONLY);
    const sessions = await dbs.sessions(24);
    dbs.site.killHost(1);
    dbs.site.killMux(1);
    await expectAfter(10_000, "refused");
    for (const session of sessions) session.write();
    await dbs.site.advance(100);
    expectReset(sessions);
  });

  it("follows the role of a database", async () => {
    await start(promise, PRIMARY_ONLY);
    const sessions = await dbs.sessions();
    dbs.promote(0);
    await expectAfter(1_200, "refused");
    expectReset(sessions);
    dbs.promote(3);
    await expectAfter(1_200, "db3");
  });

  it("leaves a member that is drained, and one that leaves the pool", async () => {
    await start(promise, {});
    expect((await dbs.ananta("host drain host-1 --reason reboot")).code).toBe(0);
    await expectAfter(200, "db2");
    const sessions = await dbs.sessions();
    expect((await dbs.ananta("pool remove db host-2")).code).toBe(0);
    await expectAfter(200, "db3");
    expectReset(sessions);
  });

  it("keeps its member over a restart of all Managers and of the member's agent", async () => {
    await start(promise);
    await dbs.ananta("pool switch db");
    dbs.killManagers();
    await dbs.restartManagers();
    await dbs.site.restartAgent(2);
    await expectAfter(5_000, "db2");
  });
});

describe("an available pool", () => {
  it("fails over without Managers, and the higher epoch wins when they return", async () => {
    await start("available");
    const sessions = await dbs.sessions();
    dbs.killManagers();
    await dbs.site.advance(3_000);
    dbs.db(1).stop();
    await expectAfter(1_500, "db2");
    expectReset(sessions);
    dbs.db(1).start();
    await expectAfter(3_000, "db2");
    await dbs.restartManagers();
    for (let round = 0; round < 50; round++) await expectAfter(100, "db2");
    expect(await activeLine()).toMatch(/host-2 +up +active, epoch 2$/);
  });

  it("keeps an epoch of the MUXes over a restart of every process", async () => {
    await start("available");
    dbs.killManagers();
    dbs.site.killHost(1);
    await expectAfter(AVOIDED_MS, "db2");
    for (const mux of [1, 2, 3]) dbs.site.killMux(mux);
    for (const host of [1, 2, 3]) await dbs.site.bootHost(host);
    await dbs.restartManagers();
    for (const mux of [1, 2, 3]) await dbs.site.restartMux(mux);
    await expectAfter(10_000, "db2");
  });

  it.each([0, 250, 500, 750])("keeps the majority's member when a server that was cut off returns (%i)", async (ms) => {
    let isDivided = false;
    // The router drops the tunnel packets between server 1, with a host and a MUX, and the others.
    const firewall: WholeSiteOptions["firewall"] = (packet, port) => {
      const isFromFirst = [DIPS[0], dbs.site.plan.muxes[0]?.address].includes(packet.subarray(12, 16).join("."));
      return packet[9] !== 6 && isFromFirst !== port.name.endsWith("-1");
    };
    dbs = await DatabaseSite.start("divided", { firewall: (packet, port) => isDivided && firewall(packet, port) });
    await dbs.expose({ singleActive: "available", probe: PORT_CHECK });
    await dbs.ananta("pool switch db host-3");
    await dbs.ananta("pool switch db host-1");
    isDivided = true;
    for (const name of ["host-1", "mux-1"]) dbs.cutFromManagers(name);
    await dbs.site.advance(9_000 + ms);
    await dbs.ananta("pool switch db host-3");
    const before = await activeLine();
    isDivided = false;
    await dbs.site.advance(3_000);
    dbs.site.world.heal();
    await expectAfter(6_000, "db3");
    expect(await activeLine()).toBe(before);
  });

  it("switches although the former member's host does not hear the Managers", async () => {
    await start("available");
    const sessions = await dbs.sessions();
    dbs.cutFromManagers("host-1");
    expect((await dbs.ananta("pool switch db")).code).toBe(0);
    expectReset(sessions); // the MUXes have told that host
    await expectAfter(0, "db2");
  });
});

it.each([1, 2, 3])(
  "follows a new primary at once, although its host has lost replica %i without a word",
  async (id) => {
    await start("available", PRIMARY_ONLY);
    dbs.site.world.cut("host-2", `manager-${id}`);
    dbs.promote(2);
    await expectAfter(1_800, "db2");
  },
);

describe("a fenced pool", () => {
  it("keeps its connections over a change of the leader", async () => {
    await start("fenced");
    const sessions = await dbs.sessions();
    dbs.site.managers.kill(dbs.site.managers.leader()!);
    await expectAfter(5_000, "db1");
    expectOpen(sessions);
  });

  it.each([3_000, 8_000, 20_000])("holds its connections while the Managers are away for %i ms", async (awayMs) => {
    await start("fenced");
    const sessions = await dbs.sessions();
    dbs.killManagers();
    await expectAfter(LEASE_MS + 100, "refused");
    const { writes } = dbs.db(1);
    for (const session of sessions) session.write();
    await dbs.site.advance(awayMs - LEASE_MS);
    expect(dbs.db(1).writes).toBe(writes);
    await dbs.restartManagers();
    await dbs.site.advance(awayMs + 5_000); // the clients' retransmissions have backed off
    expect(dbs.db(1).writes).toBe(writes + sessions.length);
    expectOpen(sessions);
    await expectAfter(0, "db1");
  });

  it("holds its connections from a restart of its agent until the first lease", async () => {
    await start("fenced");
    const sessions = await dbs.sessions();
    dbs.killManagers();
    await dbs.site.restartAgent(1);
    const { writes } = dbs.db(1);
    for (const session of sessions) session.write();
    await expectAfter(3_000, "refused");
    expect(dbs.db(1).writes).toBe(writes);
    await dbs.restartManagers();
    await dbs.site.advance(10_000);
    expectOpen(sessions);
    expect(dbs.db(1).writes).toBe(writes + sessions.length);
  });

  it("resets them a minute after a restart of its agent, if no lease comes", async () => {
    await start("fenced");
    const sessions = await dbs.sessions();
    for (let round = 0; round < 4; round++) {
      for (const session of sessions) session.write(); // a kernel takes their flows over
      await dbs.site.advance(500);
    }
    dbs.killManagers();
    await dbs.site.restartAgent(1);
    const { writes } = dbs.db(1);
    await dbs.site.advance(HOLD_MS + 500);
    for (const session of sessions) session.write();
    await dbs.site.advance(500);
    expect(dbs.db(1).writes).toBe(writes);
    expectReset(sessions);
  });

  it("holds connections that bypass the MUXes by FastPath, too", async () => {
    await start("fenced");
    const outbound = { pools: ["callers"], maxPorts: 1_024 };
    await dbs.site.apply(poolObject("callers", DIPS.slice(2)), vipObject("caller", "203.0.113.20", { outbound }));
    const session = new Session(dbs.site, dbs.site.backend(3));
    for (let round = 0; round < 4; round++) {
      await dbs.site.advance(500);
      session.write();
    }
    await dbs.site.advance(100);
    expect(dbs.site.agents[2]!.dataplane.fastpath().sent).toBeGreaterThan(0);
    dbs.killManagers();
    await expectAfter(LEASE_MS + 100, "refused");
    const { writes } = dbs.db(1);
    session.write();
    await dbs.site.advance(1_000);
    expect(dbs.db(1).writes).toBe(writes);
    await dbs.restartManagers();
    await dbs.site.advance(8_000);
    expect([dbs.db(1).writes, session.end]).toEqual([writes + 1, null]);
  });

  it.each([5_432, 5_430])("holds connections whose rule has become a range of ports from %i", async (port) => {
    await start("fenced");
    const sessions = await dbs.sessions();
    const rules = [ruleObject(`tcp/${port} -> db:${port}`, { endPort: 5_440 })];
    await dbs.site.apply(vipObject("db", VIP, { rules }));
    dbs.killManagers();
    await expectAfter(LEASE_MS + 100, "refused");
    const { writes } = dbs.db(1);
    for (const session of sessions) session.write();
    await dbs.site.advance(1_000);
    expect(dbs.db(1).writes).toBe(writes);
    await dbs.restartManagers();
    await dbs.site.advance(8_000);
    expect(dbs.db(1).writes).toBe(writes + sessions.length);
  });

  it("resets them after a minute without a majority, and goes on with it", async () => {
    await start("fenced");
    const sessions = await dbs.sessions();
    dbs.killManagers();
    await expectAfter(LEASE_MS + HOLD_MS + 500, "refused");
    expectReset(sessions);
    await dbs.restartManagers();
    await expectAfter(5_000, "db1");
  });

  it("keeps its member and its connections while the Managers restart in turn, and hand over", async () => {
    await start("fenced");
    const sessions = await dbs.sessions();
    const { managers } = dbs.site;
    for (const { nodeId } of managers.replicas) {
      expect(await dbs.ananta(`cluster transfer ${nodeId}`)).toMatchObject({ code: 0 });
      managers.kill(nodeId);
      await expectAfter(3_000, "db1");
      await managers.restart(nodeId);
      await expectAfter(1_000, "db1");
    }
    expectOpen(sessions);
  });

  it("serves for its `leaseSeconds` without the Managers", async () => {
    await start("fenced", { probe: PORT_CHECK, leaseSeconds: 10 });
    dbs.killManagers();
    await expectAfter(9_000, "db1");
    await expectAfter(1_000, "refused");
  });

  it("lets the next member wait for a long lease, also if that time has just been lowered", async () => {
    await start("fenced", { probe: PORT_CHECK, leaseSeconds: 8 });
    dbs.cutFromManagers("host-1");
    const fromMs = dbs.site.nowMs;
    const objects = [poolObject("db", DIPS, { singleActive: "fenced", probe: PORT_CHECK })];
    const origin = { session: "1".repeat(32), sequence: 1 };
    await dbs.site.managers.call(1, OPERATOR_APPLY, { origin, objects }, 1_000).catch(() => undefined);
    expect((await dbs.ananta("pool switch db --timeout 20s")).code).toBe(0);
    expect(dbs.site.nowMs - fromMs).toBeGreaterThan(8_000);
    await expectAfter(50, "db2");
  });

  it("lets the next member wait for the lease of a host that the Managers do not hear", async () => {
    await start("fenced");
    dbs.cutFromManagers("host-1");
    const fromMs = dbs.site.nowMs;
    expect((await dbs.ananta("pool switch db")).code).toBe(0);
    expect(dbs.site.nowMs - fromMs).toBeGreaterThan(LEASE_MS);
    await expectAfter(50, "db2");
  });

  it("fails over when its member's host gets no lease, although the MUXes reach it", async () => {
    await start("fenced");
    dbs.cutFromManagers("host-1");
    await expectAfter(8_000, "db2");
  });

  it("is a fault in status while its only member that is up gets no lease", async () => {
    await start("fenced", PRIMARY_ONLY);
    dbs.cutFromManagers("host-1");
    await expectAfter(4_000, "refused");
    const { code, out } = await dbs.ananta("status");
    expect(out.replace(/\s+/g, " ")).toContain(
      "pool db is fenced, and the host of its active member reaches no Manager",
    );
    expect(code).toBe(3);
  });

  it("gives the backend of a hung agent no data after its lease", async () => {
    await start("fenced");
    const sessions = await dbs.sessions();
    dbs.site.world.pause("host-1");
    await dbs.site.advance(LEASE_MS);
    const { writes } = dbs.db(1);
    for (const session of sessions) session.write();
    await expectAfter(dbs.site.kernelAnswersMs + 5_000 - LEASE_MS, "db2");
    dbs.site.world.resume("host-1");
    await expectAfter(3_000, "db2");
    expect(dbs.db(1).writes).toBe(writes);
  });

  it("gives a frozen server none of the data that has waited for it", async () => {
    await start("fenced");
    const sessions = await dbs.sessions();
    dbs.site.world.freeze("host-1");
    for (const session of sessions) session.write();
    await expectAfter(5_000, "db2");
    const { writes } = dbs.db(1);
    dbs.site.world.resume("host-1");
    await expectAfter(3_000, "db2");
    expect(dbs.db(1).writes).toBe(writes);
  });
});

it.each([[{ probe: PORT_CHECK }], [PRIMARY_ONLY]])("scope finds no fault in standbys (%j)", async (pool) => {
  await start("available", pool);
  const { code, out } = await dbs.ananta("scope tcp db 5432");
  expect(out).not.toContain("Also noticed");
  expect(code).toBe(0);
});

it("the first active member is the first primary in the list, whichever host reports first", async () => {
  dbs = await DatabaseSite.start("order");
  const members = [{ dip: DIPS[0], role: "backup" }, { dip: DIPS[2] }, { dip: DIPS[1] }];
  await dbs.expose({ singleActive: "available", probe: PORT_CHECK, members });
  await expectAfter(0, "db3");
});

it("a pool gets an active member, and loses it, under traffic", async () => {
  dbs = await DatabaseSite.start("change");
  await dbs.expose({ probe: PORT_CHECK });
  const sessions = await dbs.sessions(12);
  await dbs.expose({ probe: PORT_CHECK, singleActive: "available" });
  await expectAfter(200, "db1");
  expect(sessions.map(({ end }) => end)).toEqual(sessions.map(({ answer }) => (answer === "db1" ? null : "reset")));
  await dbs.ananta("edit pool db", { edit: (text) => text.replace(/ *singleActive.*\n/, ""), isTty: true });
  await expectAfter(200, "db1", "db2", "db3");
});

provokeAll(
  "One active member",
  {
    "BackendPool default/shared has no active member; set spec.singleActive": "pool switch shared",
    "10.9.9.9 is no member of BackendPool default/db": "pool switch db 10.9.9.9",
    'member 10.0.2.1 of BackendPool default/db is not up; "ananta pool health" says why': "pool switch db host-2",
    'no other member of BackendPool default/db is up; "ananta pool health" says why': "pool switch db",
    "fenced needs 3 voting Managers, and this site has 1; use available": "apply -f fenced.yaml",
  },
  async (words) => {
    dbs = await DatabaseSite.start(words, { managers: 1 });
    await dbs.site.apply(poolObject("shared", DIPS));
    await dbs.expose({ singleActive: "available", ...PRIMARY_ONLY });
    const fenced = "{apiVersion: ananta/v1, kind: BackendPool, metadata: {name: db}, spec: {singleActive: fenced}}";
    const { code, err } = await dbs.ananta(words, { files: { "fenced.yaml": fenced } });
    expect(code).toBe(1);
    await expectAfter(100, "db1");
    return err.split("\n").map((one) => one.replace(/^(error|.*singleActive): /, "").replace(/ \([A-Z_]+\)$/, ""));
  },
);

it("members that are up behind the active one stand by, and a switch answers in the words of the operator", async () => {
  await start("available");
  const health = await dbs.ananta("pool health db");
  expect([health.code, health.out.match(/ up +stands by\n/g)?.length]).toEqual([0, 2]);
  for (const kind of ["pool", "vip"])
    expect((await dbs.ananta(`describe ${kind} db`)).out).toMatch(/host-2 +up: stands by\n/);
  expect((await dbs.ananta("pool switch db host-1")).out).toContain("has host-1 (10.0.1.1) active already");
  expect((await dbs.ananta("pool switch db 10.0.2.1")).out).toContain("switched to 10.0.2.1,");
});

it("top tells standbys from members that are down", async () => {
  await start("available", PRIMARY_ONLY);
  const top = async (words = ""): Promise<string> => (await dbs.ananta(`top db --once ${words}`)).out;
  expect(await top()).toMatch(/^db +1\+2\/3 [^]*host-2 +standby /m);
  dbs.db(2).stop();
  await dbs.site.advance(2_000);
  expect(await top()).toMatch(/^db +1\+1\/3 [^]*host-2 +down [^]*host-3 +standby /m);
  expect((await dbs.ananta("get pool db -o yaml")).out.match(/standby: true/g)).toHaveLength(1);
  expect(JSON.parse(await top("-o json"))).toMatchObject({
    vips: [{ members: { up: 1, down: 2 }, standbys: 1 }],
    members: expect.arrayContaining([
      expect.objectContaining({ host: "host-3", health: "down", standby: true }),
    ]) as unknown,
  });
});

it("members that fail their health check are no standbys in a pool that fails open", async () => {
  await start("available", { probe: PRIMARY_ONLY.probe });
  await dbs.site.advance(2_000);
  const { code, out } = await dbs.ananta("pool health db");
  expect([code, out.match(/ down /g)?.length]).toEqual([3, 2]);
});
