/** A restore does not give a pool back to the member that was active at the time of the backup. */
import { afterEach, describe, expect, it, vi } from "vitest";
import { FEATURE_LEVEL_MAX, LEVEL_OF } from "../../lib/core/feature-level.js";
import { LEASE_MS } from "../../lib/core/lease-time.js";
import { fenceMsOf } from "../../lib/dataplane/member-facts.js";
import { EPOCH_SETTLES_MS } from "../../manager/state/cluster-epoch.js";
import { provokeAll } from "../manager/messages/document.js";
import { DatabaseSite, DIPS, PORT_CHECK, PRIMARY_ONLY, Session } from "./database-site.js";
import { type Backup, backUp, restore } from "./restored-site.js";
import { poolObject } from "./whole-site.js";

/** Time in ms in which MUXes and hosts find restored Managers, and a fenced pool serves again. */
const BACK_MS = 8_000;
const LEVELS = [LEVEL_OF.singleActive, FEATURE_LEVEL_MAX];

let dbs: DatabaseSite;
let stopped: DatabaseSite | undefined;
afterEach(async () => {
  if (stopped !== dbs) await (stopped = dbs).stop();
});

/** Starts a site in which db1 is active, and returns its backup. */
async function start(
  singleActive: string,
  featureLevel: number,
  pool: object = { probe: PORT_CHECK },
): Promise<Backup> {
  dbs = await DatabaseSite.start(expect.getState().currentTestName ?? "", { featureLevel, muxes: 2 });
  await dbs.expose({ singleActive, ...pool });
  await expectAfter(1_500, "db1");
  return backUp(dbs.site);
}

async function expectAfter(ms: number, reached: string): Promise<void> {
  await dbs.site.advance(ms);
  expect(await dbs.reached()).toEqual([reached]);
}

async function switchTo(...hosts: readonly number[]): Promise<void> {
  for (const n of hosts) expect(await dbs.ananta(`pool switch db host-${n}`)).toMatchObject({ code: 0 });
  await expectAfter(1_500, `db${hosts.at(-1)}`); // hosts write their rules after 1 s
}

/** Opens a connection every 50 ms, while `action` runs. Returns the databases that got a write. */
async function writtenDuring(action: () => Promise<unknown>): Promise<readonly string[]> {
  const before = dbs.databases.map(({ writes }) => writes);
  let dueMs = 0;
  dbs.site.add({
    tick(nowMs) {
      if (nowMs < dueMs) return;
      dueMs = nowMs + 50;
      new Session(dbs.site);
    },
  });
  await action();
  dueMs = Infinity;
  return dbs.databases.flatMap(({ writes }, at) => (writes > before[at]! ? `db${at + 1}` : []));
}

/** Restores the backup. Only `active` may get clients, and it must have them at the end. */
async function expectKept(
  active: string,
  backup: Backup,
  { meanwhile, ...options }: Parameters<typeof restore>[2] & { meanwhile?: () => Promise<unknown> } = {},
): Promise<void> {
  const written = await writtenDuring(async () => {
    await restore(dbs.site, backup, options);
    await meanwhile?.();
    await dbs.site.advance(BACK_MS);
  });
  expect(written).toEqual([active]);
  await expectAfter(0, active);
}

async function healAfter(ms: number): Promise<void> {
  await dbs.site.advance(ms);
  dbs.site.world.heal();
}

/** Lets the pool fail over to host n while the others are cut off, and kills the Managers before these hear of it. */
async function failOverInSecretTo(n: number): Promise<void> {
  const { site } = dbs;
  const others = [1, 2, 3].filter((other) => other !== n);
  const known = () => others.map((other) => site.agents[other - 1]!.dataplane.gates.terms);
  const before = known();
  for (const other of others) dbs.cutFromManagers(`host-${other}`);
  await expectAfter(8_000, `db${n}`);
  dbs.killManagers();
  // A link that is mended would still deliver what the Managers have sent.
  for (const other of others)
    for (const { nodeId } of site.managers.replicas) site.world.breakConnections(`host-${other}`, `manager-${nodeId}`);
  site.world.heal();
  await site.advance(500);
  expect(known()).toEqual(before);
}

async function changeLeaderAfter(ms: number): Promise<void> {
  await dbs.site.advance(ms);
  dbs.site.managers.kill(dbs.site.managers.leader()!);
  await dbs.site.advance(2_000);
}

const epoch = async (): Promise<number> =>
  Number(/active, epoch (\d+)/.exec((await dbs.ananta("pool health db")).out)![1]);

describe.each([["available", LEVEL_OF.singleActive] as const, ...LEVELS.map((level) => ["fenced", level] as const)])(
  "a restored pool that is %s, at level %i,",
  (promise, level) => {
    it("keeps the successor of a primary that failed and returned", async () => {
      const backup = await start(promise, level);
      dbs.db(1).stop();
      await expectAfter(1_500, "db2");
      dbs.db(1).start();
      await expectAfter(2_000, "db2");
      await expectKept("db2", backup, { count: 1 });
    });

    it("keeps a successor that the backup knows as a standby, beside a former primary that claims the role", async () => {
      const backup = await start(promise, level, PRIMARY_ONLY);
      dbs.promote(3);
      await expectAfter(1_500, "db3");
      dbs.db(1).isPrimary = true;
      await expectAfter(2_000, "db3");
      await expectKept("db3", backup);
    });

    it("keeps a successor whose host was dead at the time of the backup", async () => {
      await start(promise, level);
      dbs.site.killHost(2);
      await dbs.site.advance(4_000);
      const backup = await backUp(dbs.site);
      await dbs.site.bootHost(2);
      await dbs.site.advance(3_000);
      await switchTo(2);
      await expectKept("db2", backup);
    });

    it("follows the last of several switches, although a host with an earlier one registers last", async () => {
      const backup = await start(promise, level);
      await switchTo(2, 1, 3);
      dbs.cutFromManagers("host-3");
      await switchTo(2);
      await expectKept("db2", backup, { meanwhile: () => healAfter(5_000) });
    });

    it("keeps its member when the state comes from a replica that lags", async () => {
      await start(promise, level);
      const { managers } = dbs.site;
      const lagging = (managers.leader()! % 3) + 1;
      managers.kill(lagging);
      await dbs.site.advance(1_000);
      await switchTo(3);
      dbs.killManagers();
      await managers.restart(lagging);
      const backup = await backUp(dbs.site, lagging);
      await expectKept("db3", backup, { count: 1 });
    });

    it("keeps its member although the MUXes start only after the hosts have registered", async () => {
      const backup = await start(promise, level);
      await switchTo(2);
      dbs.killManagers();
      for (const n of [1, 2]) dbs.site.killMux(n);
      const meanwhile = async (): Promise<void> => {
        await dbs.site.advance(BACK_MS);
        for (const n of [1, 2]) await dbs.site.restartMux(n);
      };
      await expectKept("db2", backup, { meanwhile });
    });

    it("keeps its member over a second restore, and over a restart of all agents and MUXes", async () => {
      const backup = await start(promise, level);
      await switchTo(2);
      await expectKept("db2", backup);
      await switchTo(3);
      dbs.killManagers();
      for (const n of [1, 2, 3]) await dbs.site.restartAgent(n);
      for (const n of [1, 2]) await dbs.site.restartMux(n);
      await expectKept("db3", backup, { clusterEpoch: 3 });
    });
  },
);

describe.each(LEVELS)("a restored fenced pool at level %i", (level) => {
  it("waits for the only host that knows the successor, and says so", async () => {
    const backup = await start("fenced", level);
    await failOverInSecretTo(2);
    dbs.cutFromManagers("host-2");
    const meanwhile = async (): Promise<void> => {
      await expectAfter(BACK_MS, "refused");
      const { out } = await dbs.ananta("status");
      expect(out.replace(/\s+/g, " ")).toContain("waits up to 2 minutes after the restore for host-2;");
      dbs.site.world.heal();
    };
    await expectKept("db2", backup, { meanwhile });
  });

  it("waits for a successor whose server boots only after the restore", async () => {
    const backup = await start("fenced", level);
    await switchTo(2);
    dbs.killManagers();
    dbs.site.killHost(2);
    const meanwhile = async (): Promise<void> => {
      await dbs.site.advance(BACK_MS);
      await dbs.site.bootHost(2);
    };
    await expectKept("db2", backup, { meanwhile });
  });

  it("keeps the successor over a change of the leader while it waits", async () => {
    const backup = await start("fenced", level);
    await switchTo(3);
    dbs.killManagers();
    dbs.cutFromManagers("host-3");
    const meanwhile = async (): Promise<void> => {
      await changeLeaderAfter(BACK_MS);
      dbs.site.world.heal();
    };
    await expectKept("db3", backup, { meanwhile });
  });

  it("keeps a successor that others have declared, and whose own host registers last and late", async () => {
    const backup = await start("fenced", level);
    await switchTo(3); // the next in the order of succession is db1
    dbs.killManagers();
    dbs.cutFromManagers("host-3");
    await expectKept("db3", backup, { meanwhile: () => healAfter(BACK_MS) });
  });

  it("ignores that the former primary has become the active member of a new pool", async () => {
    const backup = await start("fenced", level);
    await switchTo(2);
    await dbs.expose({ singleActive: "fenced", probe: PORT_CHECK }, DIPS.slice(1));
    await dbs.site.apply(poolObject("staging", DIPS.slice(0, 1), { singleActive: "fenced" }));
    await expectAfter(1_500, "db2");
    await expectKept("db2", backup);
  });

  it("ignores a declared epoch that has no successor", async () => {
    const backup = await start("fenced", level);
    const { gates } = dbs.site.agents[0]!.dataplane;
    const terms = gates.terms.map((term) => ({ ...term, epoch: 2 ** 32 - 1 }));
    await switchTo(2);
    vi.spyOn(gates, "terms", "get").mockReturnValue(terms);
    await expectKept("db2", backup);
    await switchTo(3);
  });

  it("fails over at once when the operator fences the successor's host", async () => {
    const backup = await start("fenced", level);
    await switchTo(2);
    dbs.killManagers();
    dbs.site.killHost(2);
    await restore(dbs.site, backup);
    // Only a living host refuses, and at level 10 the member of the dead one is still the active one.
    await expectAfter(BACK_MS, level < LEVEL_OF.restoredTerms ? "refused" : "nothing");
    expect((await dbs.ananta("host fence host-2 --reason burnt")).code).toBe(0);
    await expectAfter(3_000, "db1");
  });
});

describe("a fenced pool whose Managers change their leader during the wait", () => {
  it("keeps a declared successor whose server still boots", async () => {
    const backup = await start("fenced", FEATURE_LEVEL_MAX);
    await switchTo(2);
    dbs.killManagers();
    dbs.site.killHost(2);
    const meanwhile = (): Promise<unknown> => changeLeaderAfter(BACK_MS).then(() => dbs.site.bootHost(2));
    await expectKept("db2", backup, { meanwhile });
  });

  it("takes a late term, although the member that was declared before has failed", async () => {
    const backup = await start("fenced", FEATURE_LEVEL_MAX);
    await switchTo(2);
    await failOverInSecretTo(3);
    dbs.db(2).stop();
    dbs.cutFromManagers("host-3");
    await expectKept("db3", backup, { meanwhile: () => changeLeaderAfter(BACK_MS).then(() => healAfter(0)) });
  });

  it("ignores a late term that is older than the declared one", async () => {
    const backup = await start("fenced", FEATURE_LEVEL_MAX);
    await switchTo(3, 2);
    dbs.cutFromManagers("host-1");
    await switchTo(3);
    await expectKept("db3", backup, { meanwhile: () => changeLeaderAfter(BACK_MS).then(() => healAfter(0)) });
  });
});

it("a fenced pool replaces a member that has failed during the wait as soon as the last host registers", async () => {
  const backup = await start("fenced", FEATURE_LEVEL_MAX);
  await switchTo(2);
  dbs.killManagers();
  dbs.db(2).stop();
  dbs.cutFromManagers("host-3");
  await expectKept("db1", backup, { meanwhile: () => healAfter(BACK_MS) });
});

it("a fenced pool replaces a declared member whose host is still missing after two minutes", async () => {
  const backup = await start("fenced", FEATURE_LEVEL_MAX);
  await switchTo(2);
  dbs.killManagers();
  dbs.site.killHost(2);
  await restore(dbs.site, backup, { count: 1 });
  await expectAfter(EPOCH_SETTLES_MS - 1_000, "nothing");
  await expectAfter(1_000 + fenceMsOf(LEASE_MS) + 1_500, "db1");
});

it("a fenced pool serves after two minutes without a host, which then cannot take the role back", async () => {
  const backup = await start("fenced", FEATURE_LEVEL_MAX);
  await failOverInSecretTo(2);
  dbs.site.killHost(2);
  await restore(dbs.site, backup, { count: 1 });
  await expectAfter(EPOCH_SETTLES_MS - 1_000, "refused");
  await expectAfter(3_000, "db1");
  expect(await writtenDuring(() => dbs.site.bootHost(2).then(() => dbs.site.advance(3_000)))).toEqual(["db1"]);
});

it("the status says that a fenced pool waits for earlier leases to expire", async () => {
  const backup = await start("fenced", FEATURE_LEVEL_MAX, { probe: PORT_CHECK, leaseSeconds: 30 });
  await restore(dbs.site, backup);
  await dbs.site.advance(15_000);
  const { out } = await dbs.ananta("status");
  expect(out.replace(/\s+/g, " ")).toContain("pool db is fenced, and waits after the restore until earlier leases");
  await expectAfter(25_000, "db1");
  expect((await dbs.ananta("status")).out).not.toContain("is fenced");
});

it("a fenced pool waits for the lease of a successor that is no member in the backup", async () => {
  dbs = await DatabaseSite.start("new member", { muxes: 2 });
  const pool = { singleActive: "fenced", probe: PORT_CHECK };
  await dbs.expose(pool, DIPS.slice(0, 1));
  const backup = await backUp(dbs.site);
  await dbs.expose(pool);
  await dbs.site.advance(1_500);
  await switchTo(2);
  dbs.killManagers();
  dbs.cutFromManagers("host-2");
  await dbs.site.restartAgent(1); // it connects at once
  const isOpen = (n: number): boolean =>
    dbs.site.agents.some(({ dataplane: { gates } }) =>
      gates
        .wantedLeases()
        .some(({ poolId, dipId }) => dipId === n && gates.openUntilMs(poolId, dipId) > dbs.site.nowMs),
    );
  expect(isOpen(2)).toBe(true);
  await restore(dbs.site, backup, { count: 1 });
  await dbs.site.world.runUntil(() => isOpen(1), BACK_MS, "the lease of db1");
  expect(isOpen(2)).toBe(false);
});

it.each(["available", "fenced"])(
  "the epochs of a pool that is %s go on, so a newer backup can follow",
  async (promise) => {
    const older = await start(promise, FEATURE_LEVEL_MAX);
    await switchTo(2, 1);
    const newer = await backUp(dbs.site);
    await switchTo(3);
    await expectKept("db3", older);
    expect(await epoch()).toBe(4);
    await expectKept("db3", newer, { clusterEpoch: 3 });
  },
);

it.each(["available", "fenced"])(
  "a pool that is %s and was created again gets the backup's member",
  async (promise) => {
    await start(promise, FEATURE_LEVEL_MAX);
    await switchTo(2);
    const backup = await backUp(dbs.site);
    for (const kind of ["vip", "pool"]) expect((await dbs.ananta(`delete ${kind} db`)).code).toBe(0);
    await dbs.expose({ singleActive: promise, probe: PORT_CHECK }, [DIPS[2]!, DIPS[0]!]);
    await expectAfter(1_500, "db3");
    await restore(dbs.site, backup);
    await expectAfter(BACK_MS, "db2");
  },
);

it("a pool that is created after the restore ignores the terms of a lost pool with its id", async () => {
  dbs = await DatabaseSite.start("same id", { muxes: 2 });
  const backup = await backUp(dbs.site);
  await dbs.expose({ singleActive: "fenced", probe: PORT_CHECK });
  await dbs.site.advance(1_500);
  await switchTo(3);
  dbs.killManagers();
  dbs.cutFromManagers("host-3");
  await restore(dbs.site, backup);
  await dbs.site.advance(BACK_MS);
  await dbs.expose({ singleActive: "fenced", probe: PORT_CHECK });
  await expectAfter(1_500, "db1");
  expect(await writtenDuring(() => healAfter(0).then(() => dbs.site.advance(BACK_MS)))).toEqual(["db1"]);
});

provokeAll(
  "After a restore",
  {
    "pool db is fenced, and waits up to 2 minutes after the restore for host-2; if a host is off for good: ananta host fence NAME --reason TEXT":
      "pool switch db host-3",
  },
  async (words) => {
    const backup = await start("fenced", FEATURE_LEVEL_MAX);
    dbs.site.killHost(2);
    await restore(dbs.site, backup);
    await dbs.site.advance(BACK_MS);
    const { err } = await dbs.ananta(words);
    return err.split("\n").map((line) => line.replace(/^error: /, "").replace(/ \([A-Z_]+\)$/, ""));
  },
);
