/** Commands that promote and demote the members of a pool (docs/how-to/promote-a-standby.md). */
import { afterEach, describe, expect, it } from "vitest";
import { CommandedSite } from "./commanded-site.js";
import { DIPS, PORT_CHECK, VIP } from "./database-site.js";

let made: CommandedSite;
afterEach(async () => {
  const { wrongWriters, dbs } = made;
  await dbs.stop();
  expect([...wrongWriters]).toEqual([]);
});

const begin = async (isCold = false) => (made = await CommandedSite.start(expect.getState().currentTestName!, isCold));

async function start(promise: string, isCold = false, commands: object = {}): Promise<void> {
  await begin(isCold);
  await made.expose(promise, commands);
  await expectServing(1, 3_000);
  await made.dbs.site.advance(1_000);
  expect(made.takeRuns().toSorted()).toEqual(["1 up", `2 down for ${DIPS[0]}`, `3 down for ${DIPS[0]}`]);
}

/** Clients write all the time, until this database answers them. */
async function expectServing(n: number, withinMs: number): Promise<void> {
  const { dbs } = made;
  const endMs = dbs.site.nowMs + withinMs;
  while (dbs.site.nowMs < endMs && (await dbs.reached()).join() !== `db${n}`) await dbs.site.advance(150);
  expect(await dbs.reached()).toEqual([`db${n}`]);
}

/** Time in ms from the end of the first host's first run to the start of the second host's promotion. */
function gapMs(former: number, next: number): number {
  const demotion = made.runs.find(({ host }) => host === former)!;
  return made.runs.find(({ host, command }) => host === next && command === "up")!.startMs - demotion.endMs;
}

const health = async (): Promise<string> => (await made.dbs.ananta("pool health db")).out;

describe.each(["available", "fenced"])("in a pool that is %s", (promise) => {
  it("a switch demotes, promotes, and then leads clients to the new member", async () => {
    await start(promise);
    made.behaviour.set("1 down", { ms: 7_000 }).set("2 up", { ms: 1_000 });
    const sessions = await made.dbs.sessions();
    const { code } = await made.dbs.ananta("pool switch db host-2 --timeout 20s");
    expect([code, await made.dbs.reached()]).toEqual([0, ["db2"]]);
    expect(gapMs(1, 2)).toSatisfy((ms: number) => ms >= 0 && ms < 600);
    expect(sessions.map(({ end }) => end)).toEqual(sessions.map(() => "reset"));
    expect(made.runs.find(({ host }) => host === 3)!.variables).toEqual({
      ANANTA_MEMBER_ADDRESS: DIPS[2],
      ANANTA_MEMBER_PORT: "0",
      ANANTA_MEMBER_TENANT: "default",
      ANANTA_ROLE: "standby",
      ANANTA_EPOCH: "2",
      ANANTA_ACTIVE_ADDRESS: DIPS[1],
      ANANTA_ACTIVE_PORT: "0",
    });
    expect(made.takeRuns().toSorted()).toEqual([`1 down for ${DIPS[1]}`, "2 up", `3 down for ${DIPS[1]}`]);
    expect(await health()).toMatch(
      /host-1 +up +stands by; command down succeeded in 7\.0 s\n.*host-2 +up +active, epoch 2; command up succeeded in 1\.0 s/,
    );
    const { items } = JSON.parse((await made.dbs.ananta("pool health db -o json")).out) as { items: unknown[] };
    expect(items[1]).toMatchObject({ lastRun: { command: "up", role: "active", epoch: 2, reason: "" } });
    const { out } = await made.dbs.ananta("history");
    expect(out.match(/(pro|de)moted/g)).toHaveLength(6);
    expect(out).toMatch(/host\/host-2 +promoted +.*db.* 10\.0\.2\.1, epoch 2: command up succeeded/);
  });

  it("a failed member is demoted before the next one is promoted, and again when it is back", async () => {
    await start(promise);
    made.behaviour.set("1 down", { ms: 3_000 });
    made.dbs.db(1).stop();
    await expectServing(2, 6_000);
    expect(gapMs(1, 2)).toBeGreaterThanOrEqual(0);
    expect(made.takeRuns(1, 2)).toEqual(["1 down for nobody", "2 up"]);
    made.dbs.db(1).start();
    await made.dbs.site.advance(20_000);
    expect(made.takeRuns()).toEqual([`1 down for ${DIPS[1]}`]);
  });

  it("a dead host is not waited for, and is demoted after its boot", async () => {
    await start(promise);
    made.dbs.site.killHost(1);
    await expectServing(2, 9_000);
    made.takeRuns();
    await made.dbs.site.bootHost(1);
    await made.dbs.site.advance(10_000);
    expect(made.takeRuns().at(-1)).toBe(`1 down for ${DIPS[1]}`);
    expect(made.dbs.databases.map(({ isPrimary }) => isPrimary)).toEqual([false, true, false]);
  });

  it("a member whose promotion fails gets no client, is demoted, and says why", async () => {
    await start(promise);
    made.behaviour.set("2 up", { ms: 100, error: "disk is outdated" });
    expect((await made.dbs.ananta("pool switch db host-2")).code).toBe(3);
    await expectServing(1, 3_000);
    expect(made.takeRuns(2)).toEqual(["2 up", "2 down for nobody", `2 down for ${DIPS[0]}`]);
    expect(await health()).toMatch(/host-2 +down +command up failed: disk is outdated/);
    expect((await made.dbs.ananta("history")).out).toContain("not promoted");
    await made.dbs.site.advance(6_000);
    expect((await made.dbs.ananta("pool health db")).code).toBe(0);
  });

  it("a member whose promotion fails is replaced after a slow demotion, too", async () => {
    await start(promise);
    made.behaviour.set("2 up", { ms: 100, error: "disk is outdated" }).set("2 down", { ms: 8_000 });
    await made.dbs.ananta("pool switch db host-2 --timeout 2s");
    await expectServing(1, 9_000);
    expect(made.takeRuns(2)).toEqual(["2 up", "2 down for nobody", `2 down for ${DIPS[0]}`]);
  });
});

it("a demotion that hangs delays the promotion until its timeout, and is repeated", async () => {
  await start("available", false, { timeoutSeconds: 4 });
  made.behaviour.set("1 down", { ms: 100_000 });
  await made.dbs.ananta("pool switch db host-2");
  await expectServing(2, 1_000);
  const { startMs, endMs } = made.runs.find(({ host }) => host === 1)!;
  expect([Math.round((endMs - startMs) / 100), gapMs(1, 2) >= 0]).toEqual([40, true]);
  expect(await health()).toMatch(/host-1 +down +command down timed out/);
  made.behaviour.clear();
  await made.dbs.site.advance(6_000);
  expect([made.dbs.db(1).isPrimary, (await made.dbs.ananta("pool health db")).code]).toEqual([false, 0]);
});

it("the runs of a rebuilt server count, although it numbers them from 1 again", async () => {
  await start("available");
  const { dbs } = made;
  for (const n of [2, 1, 2, 1]) expect((await dbs.ananta(`pool switch db host-${n}`)).code).toBe(0);
  dbs.site.killHost(2);
  await dbs.site.advance(30_000);
  for (const words of ["host fence host-2 --reason rebuilt", "host remove host-2"])
    expect(await dbs.ananta(words)).toMatchObject({ code: 0 });
  await dbs.site.bootHost(2);
  await dbs.site.advance(10_000);
  expect(await dbs.ananta("pool switch db host-2")).toMatchObject({ code: 0 });
  expect(await health()).toMatch(/host-2 +up +active, epoch 6; command up succeeded/);
});

it("a switch during a promotion ends it, and demotes that member first", async () => {
  await start("available");
  made.behaviour.set("2 up", { ms: 20_000 }).set("2 down", { ms: 2_000 });
  expect((await made.dbs.ananta("pool switch db host-2 --timeout 2s")).code).not.toBe(0);
  expect(await health()).toMatch(/host-2 +pending +command up runs/);
  made.takeRuns();
  expect((await made.dbs.ananta("pool switch db host-3")).code).toBe(0);
  expect(gapMs(2, 3)).toBeGreaterThanOrEqual(0);
  expect(made.dbs.databases.map(({ isPrimary }) => isPrimary)).toEqual([false, false, true]);
});

it("keeps the order without Managers, and reports the runs afterwards", async () => {
  await start("available");
  made.dbs.killManagers();
  await made.dbs.site.advance(15_000);
  made.behaviour.set("1 down", { ms: 3_000 });
  made.dbs.db(1).stop();
  await expectServing(2, 8_000);
  expect(gapMs(1, 2)).toBeGreaterThanOrEqual(0);
  expect(made.takeRuns(2, 3).toSorted()).toEqual(["2 up", `3 down for ${DIPS[1]}`]);
  await made.dbs.restartManagers();
  await made.dbs.site.advance(15_000);
  expect([made.takeRuns(), await made.dbs.reached()]).toEqual([[], ["db2"]]);
  expect(await health()).toMatch(/host-2 +up +active, epoch 2; command up succeeded/);
});

it.each([
  ["", false, false],
  [", to a cold standby", true, false],
  [", and the former member's agent", false, true],
])("finishes a switch during which the Managers die%s", async (_, isCold, losesAgent) => {
  await start("available", isCold, { timeoutSeconds: 5 });
  made.behaviour.set("1 down", { ms: 4_000 });
  await made.dbs.ananta("pool switch db host-2 --timeout 1s");
  made.dbs.killManagers();
  await expectServing(2, 18_000);
  expect(gapMs(1, 2)).toBeGreaterThanOrEqual(0);
  const sessions = await made.dbs.sessions();
  if (losesAgent) made.dbs.site.killAgent(1);
  await made.dbs.restartManagers();
  let missed = 0;
  for (let looks = 0; looks < 100; looks++) missed += Number((await made.dbs.reached()).join() !== "db2");
  expect(missed, "tenths of a second without service").toBe(0);
  expect(sessions.map(({ end }) => end)).toEqual(sessions.map(() => null));
});

it("a successor that is cut off while it waits does not displace the one that follows it", async () => {
  await start("available", false, { timeoutSeconds: 3 });
  await made.dbs.ananta("pool switch db host-2");
  made.behaviour.set("2 down", { ms: 2_500 });
  await made.dbs.ananta("pool switch db host-1 --timeout 1s");
  made.dbs.cutFromManagers("host-1");
  made.dbs.site.world.cut("host-1", "fabric");
  await made.dbs.site.advance(20_000);
  const chosen = await made.dbs.reached();
  made.dbs.site.world.heal();
  await made.dbs.site.advance(15_000);
  expect([await made.dbs.reached(), made.dbs.db(1).isPrimary]).toEqual([chosen, false]);
});

it("a host that dies during its demotion is not waited for until the timeout", async () => {
  await start("available");
  made.behaviour.set("1 down", { ms: 100_000 });
  await made.dbs.ananta("pool switch db host-2 --timeout 1s");
  made.dbs.site.killHost(1);
  await expectServing(2, 10_000);
});

it("a host that only the Managers reach is waited for", async () => {
  await start("available");
  made.behaviour.set("1 down", { ms: 12_000 });
  made.dbs.site.world.cut("host-1", "fabric");
  await expectServing(2, 25_000);
  expect(gapMs(1, 2)).toBeGreaterThanOrEqual(0);
});

it("nobody waits for the demotion of a backend that has left its host", async () => {
  await start("available");
  made.dbs.site.agents[0]!.setDips([]);
  await expectServing(2, 2_000);
});

it("without Managers, a member whose agent dies during its promotion is replaced", async () => {
  await start("available");
  made.dbs.killManagers();
  await made.dbs.site.advance(15_000);
  made.behaviour.set("2 up", { ms: 20_000 });
  made.dbs.db(1).stop();
  await made.dbs.site.advance(4_000);
  made.dbs.site.killAgent(2);
  await expectServing(3, 15_000);
});

it("a command that restarts its service a moment later is repeated only once", async () => {
  await start("available");
  for (let restarts = 0; restarts < 2; restarts++) {
    made.dbs.db(2).stop();
    await made.dbs.site.advance(1_500);
    made.dbs.db(2).start();
    await made.dbs.site.advance(2_000);
  }
  expect(made.takeRuns()).toEqual([`2 down for ${DIPS[0]}`]);
});

it("a restart of the agents repeats no command, and keeps the connections", async () => {
  await start("available");
  const sessions = await made.dbs.sessions();
  await made.dbs.site.advance(2_000);
  for (const host of [1, 2]) await made.dbs.site.restartAgent(host);
  await made.dbs.site.advance(8_000);
  expect([made.takeRuns(), await made.dbs.reached()]).toEqual([[], ["db1"]]);
  expect(sessions.map(({ end }) => end)).toEqual(sessions.map(() => null));
});

it("a member that is removed is demoted first, and a deleted pool runs nothing", async () => {
  await start("available");
  made.behaviour.set("1 down", { ms: 2_000 });
  await made.dbs.ananta("pool remove db host-1");
  await expectServing(2, 4_000);
  expect(gapMs(1, 2)).toBeGreaterThanOrEqual(0);
  made.takeRuns();
  for (const kind of ["vip", "pool"]) expect((await made.dbs.ananta(`delete ${kind} db`)).code).toBe(0);
  await made.dbs.site.advance(2_000);
  expect(made.takeRuns()).toEqual([]);
});

it("a pool that serves gets its commands without a reset", async () => {
  await begin();
  made.dbs.promote(1);
  await made.dbs.expose({ singleActive: "available", probe: PORT_CHECK, allDown: "reject" });
  await expectServing(1, 3_000);
  const sessions = await made.dbs.sessions();
  await made.expose("available");
  await made.dbs.site.advance(2_000);
  expect([made.takeRuns(1), sessions.map(({ end }) => end)]).toEqual([["1 up"], sessions.map(() => null)]);
});

describe("cold standbys", () => {
  it("are healthy without a service, for expose, pool health and status", async () => {
    const { dbs } = await begin(true);
    const to = "--port 5432 --to host-1,host-2,host-3";
    const { code, out } = await dbs.ananta(
      `expose db --address ${VIP} ${to} --promote up --demote down --cold-standby`,
    );
    expect([code, out]).toEqual([0, expect.stringMatching(/served by 1 of 3 [^]*host-2: stands by\n/)]);
    for (const line of ["pool health db", "status"]) expect((await dbs.ananta(line)).code, line).toBe(0);
    expect((await dbs.ananta("describe pool db")).out).toMatch(/Commands: +promote up, demote down, 30 s each, cold/);
  });

  it("take over when the service dies, and not when it never listens", async () => {
    await start("available", true, { timeoutSeconds: 2 });
    made.behaviour.set("2 never listens", { ms: 0 });
    made.dbs.db(1).stop();
    await expectServing(3, 6_000);
    expect(await health()).toMatch(
      /host-1 +down +its check failed while it was active: connection refused.*\n.*host-2 +down +its check fails after/,
    );
  });

  it.each([{ ms: 8_000 }, { ms: 8_000, error: "killed" }])("take over after a slow demotion: %j", async (demotion) => {
    await start("available", true);
    made.behaviour.set("1 down", demotion);
    made.dbs.db(1).stop();
    await expectServing(2, 12_000);
    expect(made.takeRuns(1)).not.toContain("1 up");
    expect(await health()).toMatch(/host-1 +down +its check failed while it was active/);
  });

  it("start the service again after a boot, but not if a successor serves", async () => {
    await start("available", true);
    made.dbs.db(1).stop();
    made.dbs.promote(0);
    await made.dbs.site.bootHost(1);
    await expectServing(1, 8_000);
    made.dbs.killManagers();
    made.dbs.site.killHost(1);
    await expectServing(2, 25_000);
    made.takeRuns();
    await made.dbs.site.bootHost(1);
    await made.dbs.site.advance(10_000);
    expect(made.takeRuns()).toEqual([`1 down for ${DIPS[1]}`]);
  });
});

describe("an agent that starts with a stored term", () => {
  it("does not repeat an interrupted promotion if a successor serves", async () => {
    await start("available", true);
    made.dbs.killManagers();
    await made.dbs.site.advance(15_000);
    made.behaviour.set("2 up", { ms: 20_000 });
    made.dbs.db(1).stop();
    await made.dbs.site.advance(7_000); // until the back-off of the first member has ended
    made.dbs.site.killAgent(2);
    await expectServing(1, 15_000);
    expect(made.takeRuns(2)).toEqual(["2 up"]);
    await made.dbs.site.restartAgent(2);
    await made.dbs.site.advance(10_000);
    expect(made.takeRuns(2)).toEqual([`2 down for ${DIPS[0]}`]);
  });

  it.each(["stalls", "has no link"])("does not promote while it %s after a boot", async (fault) => {
    await start("available", true);
    const { site } = made.dbs;
    made.dbs.killManagers();
    site.killHost(1);
    await expectServing(2, 25_000);
    made.takeRuns();
    await site.bootHost(1);
    if (fault === "stalls") site.world.pause("host-1");
    else site.world.cut("host-1", "fabric");
    await site.advance(10_000);
    if (fault === "stalls") site.world.resume("host-1");
    else site.world.heal();
    await site.advance(10_000);
    expect(made.takeRuns(1)).toEqual([`1 down for ${DIPS[1]}`]);
  });

  it("promotes after a boot without Managers, if no successor serves", async () => {
    await start("available", true);
    made.dbs.killManagers();
    made.dbs.db(1).stop();
    made.dbs.promote(0);
    await made.dbs.site.bootHost(1);
    await expectServing(1, 8_000);
  });

  it("promotes at once in a later term", async () => {
    await start("available");
    await made.dbs.site.restartAgent(2);
    await made.dbs.site.advance(1_000);
    expect((await made.dbs.ananta("pool switch db host-2")).code).toBe(0);
    expect(gapMs(1, 2)).toBeLessThan(600);
  });
});

it("a host that lacks the command says so", async () => {
  await begin();
  await made.expose("available", { promote: "unknown" });
  await made.dbs.site.advance(3_000);
  expect(await health()).toMatch(/host-1 +down +command unknown: memberCommands in the settings of this host lack it/);
  expect(await made.dbs.reached()).toEqual(["refused"]);
});
