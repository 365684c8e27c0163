/** New connections reach only members that work, by one rule, with and without Managers (docs/concepts/failover.md). */
import { afterEach, describe, expect, it } from "vitest";
import { DATA_PORT, DatabaseSite, DIPS, PORT_CHECK, PRIMARY_ONLY, ROLE_PORT, ROLE_CHECK } from "./database-site.js";
import type { WholeSiteOptions } from "./whole-site.js";

/** MUXes of the built-in network are patient with a silent host for 4 s, and probe it at least once a second. */
const AVOIDED_MS = 5_500;

let dbs: DatabaseSite;
afterEach(() => dbs.stop());

async function start(pool: Record<string, unknown>, dips = DIPS, options: Partial<WholeSiteOptions> = {}) {
  dbs = await DatabaseSite.start(expect.getState().currentTestName ?? "", options);
  await dbs.expose(pool, dips);
  await dbs.site.advance(1_500);
}

/** Opens connections for this time, and returns their different results. */
async function reachedDuring(ms: number): Promise<readonly string[]> {
  const seen = new Set<string>();
  for (let left = ms; left > 0; left -= 100) for (const result of await dbs.reached()) seen.add(result);
  return [...seen].sort();
}

describe("without Managers, MUXes put a member in on the report of its host", () => {
  it("when the primary's host dies, and a replica is promoted", async () => {
    await start(PRIMARY_ONLY);
    const sessions = await dbs.sessions();
    dbs.killManagers();
    dbs.site.killHost(1);
    await dbs.site.advance(AVOIDED_MS);
    expect(await dbs.reached()).toEqual(["refused"]);
    dbs.promote(2);
    await dbs.site.advance(1_300);
    expect(await dbs.reached()).toEqual(["db2"]);
    for (const session of sessions) session.write();
    await dbs.site.advance(100);
    expect(sessions.map(({ end }) => end)).toEqual(sessions.map(() => "reset"));
  });

  it("when the role moves, and the Managers change nothing when they return", async () => {
    await start(PRIMARY_ONLY);
    dbs.killManagers();
    dbs.promote(3);
    await dbs.site.advance(3_000);
    expect(await dbs.reached()).toEqual(["db3"]);
    await dbs.restartManagers();
    expect(await reachedDuring(10_000)).toEqual(["db3"]);
  });

  it("when a host returns that the Managers had taken out", async () => {
    await start({ probe: PORT_CHECK });
    dbs.site.killHost(2);
    await dbs.site.advance(3_000);
    dbs.killManagers();
    await dbs.site.advance(3_000);
    expect(await dbs.reached()).toEqual(["db1", "db3"]);
    await dbs.site.bootHost(2);
    await dbs.site.advance(3_000);
    expect(await dbs.reached()).toEqual(["db1", "db2", "db3"]);
  });

  it("but never against an operator's order", async () => {
    const members = [{ dip: DIPS[0], adminState: "down" }, { dip: DIPS[1], adminState: "up" }, { dip: DIPS[2] }];
    await start({ probe: ROLE_CHECK, members });
    dbs.killManagers();
    await dbs.site.advance(4_000);
    expect(await dbs.reached()).toEqual(["db2"]);
  });
});

it("MUXes follow a host that only the Managers cannot hear", async () => {
  await start({ probe: PORT_CHECK });
  dbs.cutFromManagers("host-1");
  dbs.db(1).stop();
  await dbs.site.advance(15_000);
  expect(await dbs.reached()).toEqual(["db2", "db3"]);
});

describe("a member that has not been checked is not up", () => {
  const SLOW = { ...PRIMARY_ONLY, probe: { protocol: "http", port: ROLE_PORT, path: "/primary" } };

  it("in a pool that it has joined", async () => {
    await start(SLOW, DIPS.slice(0, 1));
    dbs.db(2).tellsRole = false;
    await dbs.expose(SLOW);
    expect((await dbs.ananta("pool health db")).out).toMatch(/10\.0\.2\.1 +host-2 +pending +not probed yet/);
    expect(await reachedDuring(6_000)).toEqual(["db1"]);
  });

  it("in a new pool, whose healthy members serve as soon as it is in force", async () => {
    dbs = await DatabaseSite.start("new pool");
    await dbs.expose(SLOW);
    expect(await reachedDuring(2_000)).toEqual(["db1"]);
  });

  it.each([true, false])("on a host that has booted (Managers run: %s)", async (haveManagers) => {
    await start(SLOW);
    await dbs.site.stopHost(1); // its farewell keeps it in the pool
    if (!haveManagers) dbs.killManagers();
    dbs.db(1).tellsRole = false;
    await dbs.site.advance(2_000);
    await dbs.site.bootHost(1);
    await dbs.site.advance(1_100); // one round of probes of every MUX
    expect(await reachedDuring(4_000)).toEqual(["refused"]);
  });

  it("but a change that replaces all members leaves no gap", async () => {
    await start({ probe: { protocol: "tcp" }, allDown: "reject" }, DIPS.slice(0, 1));
    await dbs.expose({ probe: { protocol: "tcp" }, allDown: "reject" }, DIPS.slice(1));
    expect(await dbs.reached()).toEqual(["db2", "db3"]);
  });
});

describe("the last verdict holds until the first result", () => {
  it("after a restart of the agent", async () => {
    await start({ ...PRIMARY_ONLY, probe: { ...ROLE_CHECK, intervalSeconds: 5, timeoutSeconds: 3 } });
    for (const database of dbs.databases) database.tellsRole = false;
    for (const host of [1, 2]) await dbs.site.restartAgent(host);
    expect(await reachedDuring(2_000)).toEqual(["db1"]);
  });

  it("after a change of the health check", async () => {
    await start(PRIMARY_ONLY);
    for (const database of dbs.databases) database.tellsRole = false;
    await dbs.expose({ ...PRIMARY_ONLY, probe: { ...ROLE_CHECK, intervalSeconds: 5, timeoutSeconds: 3 } });
    expect(await reachedDuring(2_000)).toEqual(["db1"]);
  });
});

describe("failing open uses no member that is known to be worse", () => {
  async function startFailing(): Promise<void> {
    await start({ probe: ROLE_CHECK });
    dbs.promote(0);
    await dbs.site.advance(2_000);
    expect(await dbs.reached()).toEqual(["db1", "db2", "db3"]);
  }

  it.each([true, false])("a dead host (Managers run: %s)", async (haveManagers) => {
    await startFailing();
    if (!haveManagers) dbs.killManagers();
    dbs.site.killHost(2);
    await dbs.site.advance(haveManagers ? 2_000 : AVOIDED_MS);
    expect(await dbs.reached()).toEqual(["db1", "db3"]);
  });

  it("a drained host", async () => {
    await startFailing();
    expect((await dbs.ananta("host drain host-3 --reason test")).code).toBe(0);
    expect(await dbs.reached()).toEqual(["db1", "db2"]);
  });

  it("a member whose port is closed while others are open", async () => {
    await startFailing();
    dbs.db(1).stop();
    await dbs.site.advance(2_000);
    expect(await dbs.reached()).toEqual(["db2", "db3"]);
  });

  it("a member with adminState down", async () => {
    await startFailing();
    await dbs.expose({ probe: ROLE_CHECK, members: [{ dip: DIPS[0] }, { dip: DIPS[1], adminState: "down" }] });
    expect(await dbs.reached()).toEqual(["db1"]);
  });
});

describe("status", () => {
  it.each([
    [ROLE_PORT, "the service runs, so check what the health check asks and expects"],
    [DATA_PORT + 1, "nothing listens on the checked port"],
  ])("names a pool that fails open, with the likely cause (port %i)", async (port, cause) => {
    await start({ probe: { ...ROLE_CHECK, port } });
    dbs.promote(0);
    await dbs.site.advance(2_000);
    const { code, out } = await dbs.ananta("status");
    expect(out.replace(/\s+/g, " ")).toContain(`it fails open, to 3 of 3 members: ${cause}`);
    expect(code).toBe(3);
  });

  it("calls a pool healthy in which only the primary is up, until a replica stops", async () => {
    await start(PRIMARY_ONLY);
    expect((await dbs.ananta("status")).code).toBe(0);
    const health = await dbs.ananta("pool health db");
    expect(health.out).toMatch(/10\.0\.2\.1 +host-2 +standby +status 503/);
    expect(health.out, "a member without a reason").toMatch(/host-1 +up\n/);
    expect(health.code).toBe(0);
    const { out } = await dbs.ananta("describe pool db");
    expect(out).toMatch(new RegExp(`Health check: +http at port ${ROLE_PORT} /primary every 1 s\n`));
    expect(out).toMatch(/All down: +reject\n[^]*10\.0\.2\.1 .* standby: status 503/);
    expect((await dbs.ananta("describe vip db")).out).toMatch(/10\.0\.2\.1 .* standby: status 503/);
    dbs.db(2).stop();
    await dbs.site.advance(2_000);
    expect((await dbs.ananta("pool health db")).code).toBe(3);
  });
});

it("a connection to a dead primary is reset, although the MUX that knew it has died, too", async () => {
  await start(PRIMARY_ONLY);
  const sessions = await dbs.sessions(12);
  dbs.site.killHost(1);
  await dbs.site.stopMux(1);
  dbs.promote(2);
  await dbs.site.advance(4_000);
  for (const session of sessions) session.write();
  await dbs.site.advance(1_500); // second chance withholds the first reset
  expect(sessions.map(({ end }) => end)).toEqual(sessions.map(() => "reset"));
});

it("a site at level 8 has the whole rule after its upgrade", async () => {
  await start(PRIMARY_ONLY, DIPS, { featureLevel: 8 });
  await dbs.site.advance(2_000);
  expect(await dbs.reached()).toEqual(["db1"]);
  expect((await dbs.ananta("cluster upgrade")).code).toBe(0);
  dbs.killManagers();
  dbs.promote(2);
  await dbs.site.advance(3_000);
  expect(await dbs.reached()).toEqual(["db2"]);
});
