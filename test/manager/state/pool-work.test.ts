/**
 * Cost of a change of a large pool on every replica, measured in formatted keys and compared rows. It must grow with
 * the pool, not with the pool times its hosts. Otherwise a health change in a pool of 655 members on as many hosts
 * would cost 450,000 of each.
 */
import { beforeEach, expect, test, vi } from "vitest";
import type { HostId, LogIndex, PoolId, Port } from "../../../lib/core/brands.js";
import type * as HostItems from "../../../lib/dataplane/host-items.js";
import type * as Equal from "../../../lib/core/equal.js";
import { COMMAND_FORMAT_VERSION, type Command } from "../../../manager/state/commands/commands.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { assertInvariants } from "./invariants.js";
import type { AppliedBatch } from "../../../manager/state/commands/results.js";
import { Site, pool, vip } from "./fixture.js";
import { healthCheckSpec } from "./specs.js";

const work = vi.hoisted(() => ({ keys: 0, comparisons: 0 }));
vi.mock("../../../lib/dataplane/host-items.js", async (original) => {
  const actual = await original<typeof HostItems>();
  const hostItemKey: typeof actual.hostItemKey = (item) => {
    work.keys += 1;
    return actual.hostItemKey(item);
  };
  return { ...actual, hostItemKey };
});
vi.mock("../../../lib/core/equal.js", async (original) => {
  const actual = await original<typeof Equal>();
  const isEqual: typeof actual.isEqual = (a, b) => {
    work.comparisons += 1;
    return actual.isEqual(a, b);
  };
  return { ...actual, isEqual };
});

beforeEach(() => {
  work.keys = work.comparisons = 0;
});

/** A pool with a health check and a member on each of `size` hosts, behind one rule. */
function siteOf(size: number): Site {
  const site = new Site();
  const dips = Array.from({ length: size }, (_, at) => `10.0.0.${at + 1}`);
  site.bootstrap();
  dips.forEach((dip, at) => site.register(`host-${at + 1}`, [dip]));
  site.configure(
    pool("web", dips, { maxMembers: 50, spec: { probe: healthCheckSpec({ protocol: "tcp", port: 0 as Port }) } }),
    vip("web", "198.51.100.1", { rules: ["tcp/80 -> web"] }),
  );
  return site;
}

/** Reports that the health check of the member on that host fails. */
function memberDown(site: Site, host: number): Command {
  const { hostId, incarnation, dips } = site.machine.hosts()[host]!;
  const transitions = dips.map((dipId) => ({ poolId: 1 as PoolId, dipId, healthy: false, reason: "refused" }));
  return { kind: "report-health", hostId, incarnation, transitions };
}

function measure(site: Site, ...commands: readonly Command[]): AppliedBatch & { readonly keys: number } {
  work.keys = work.comparisons = 0;
  const applied = site.machine.apply(
    {
      formatVersion: COMMAND_FORMAT_VERSION,
      clusterTimeMs: 0,
      wallMs: 0,
      muxSafeIndex: 0 as LogIndex,
      commands: commands.map((command) => ({ origin: null, command })),
    },
    ++site.index as LogIndex,
  );
  return { ...applied, keys: work.keys };
}

test.each([20, 40])(
  "a health check's report about one of %i members compares each row of the pool once, and forms its key twice, for all hosts",
  (size) => {
    const site = siteOf(size);
    const { keys, hostChanges } = measure(site, memberDown(site, 3));
    expect(hostChanges.size, "every host gets the change").toBe(size);
    const rows = size + 1 + 2; // owners, the rule, two tables
    expect(keys, "as it was and as it is").toBeLessThanOrEqual(2 * rows + 5);
    expect(work.comparisons).toBeLessThanOrEqual(rows + 5);
    assertInvariants(site.machine.inspect());
  },
);

test("all hosts share one list of changes", () => {
  const site = siteOf(20);
  const lists = new Set(measure(site, memberDown(site, 3)).hostChanges.values());
  expect(lists.size).toBe(1);
});

test("reports about many members in one entry are handled together: hosts get the final differences", () => {
  const site = siteOf(40);
  const { keys, hostChanges } = measure(site, ...[3, 5, 7, 9].map((host) => memberDown(site, host)));
  expect(keys).toBeLessThanOrEqual(2 * (40 + 1 + 5) + 10);
  expect(hostChanges.get(1 as HostId)?.map((change) => change.op)).toEqual(["upsert"]); // the table that MUXes will use
  assertInvariants(site.machine.inspect());
});

test("a new host gets all rows, and the others only the new ones", () => {
  const site = siteOf(20);
  const dips = Array.from({ length: 21 }, (_, at) => `10.0.0.${at + 1}`);
  site.configure(pool("web", dips, { maxMembers: 50 }));
  const register: Command = {
    kind: "register-host",
    name: "host-21",
    bootId: "host-21-1",
    dips: [{ tenant: "default", address: "10.0.0.21" as never, locator: "10.0.0.21" as never }],
    heldRanges: [],
  };
  const { hostChanges, keys } = measure(site, register);
  const told = (host: number): readonly string[] =>
    (hostChanges.get(host as HostId) ?? []).map((change) => (change.op === "upsert" ? change.item.kind : change.key));
  expect(told(1)).toEqual(["table", "owner"]);
  expect(told(21).filter((kind) => kind === "owner")).toHaveLength(21);
  expect(keys).toBeLessThan(3 * 21 + 20);
  assertInvariants(site.machine.inspect());
});

test("reading a snapshot creates the rows of a pool once, however many hosts see them", () => {
  const counts = [20, 40].map((size) => {
    const site = siteOf(size);
    const chunks = [...site.machine.snapshot()];
    const restored = createStateMachine();
    work.keys = 0;
    restored.restore(chunks, site.index as LogIndex);
    return work.keys;
  });
  expect(counts[1]! / counts[0]!).toBeLessThan(2.2);
});
