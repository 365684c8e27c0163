/** Each fault of operation-faults.ts alone, in a small site: it must have an effect, and break no invariant. */
import { expect, test } from "vitest";
import { type Fault, OPERATION_KINDS } from "./fault-script.js";
import { fault, QUIET } from "./quiet-world.js";
import { runWorld, type WorldReport } from "./run-world.js";
import { MIXES, SHORT_LOG, type WorldPlan } from "./world-plan.js";

const WATCHED: WorldPlan = {
  ...QUIET,
  hasWatchers: true,
  clients: { ...QUIET.clients, objects: 1, operatorPauseMs: 100 },
};

/** Returns the trace from the moment at which the first fault has struck. */
async function run(faults: readonly Fault[], plan: Partial<WorldPlan> = {}): Promise<WorldReport & { trace: string }> {
  const lines: string[] = [];
  const report = await runWorld({ ...WATCHED, ...plan, faults }, (line) => lines.push(line));
  expect(report.violation).toBeNull();
  expect(report.faults).toEqual({ [faults[0]!.kind]: faults.length });
  return { ...report, trace: lines.slice(lines.findIndex((line) => line.includes("has struck")) - 3).join("\n") };
}

test.each([
  ["crash in a change of voters", /crash manager-\d\n.*has struck/],
  ["cut in a change of voters", /cut manager-\d <-> manager-\d\n.*has struck/],
] as const)("%s: a replica is hit in the joint phase", async (kind, effect) => {
  expect((await run([fault(kind, 0, 1_000)])).trace).toMatch(effect);
});

test.each(["snapshot's sender killed", "snapshot's receiver killed"] as const)("%s: it arrives later", async (kind) => {
  const { trace } = await run([fault(kind, 0, 0)], { raft: { ...QUIET.raft, ...SHORT_LOG } });
  expect(trace).toMatch(/crash manager-\d\n.*has struck[^]*state restored from a snapshot/);
});

test.each([fault("large packets lost", 0, 10_000, 3, [2, 1]), fault("port closed", 0, 10_000, 2, [1, 1])])(
  "$kind: the leader is replaced within the promised 10 s",
  async (one) => {
    const { trace } = await run([one], { faultMs: 10_000, clients: QUIET.clients });
    expect(trace).toMatch(/role=leader[^]*> heal/);
  },
);

test("restore: each begins an epoch, and watchers list again", async () => {
  const restores = [fault("restore", 300, 700), fault("restore", 4_500, 300)];
  const { trace, expiredWatches } = await run(restores, { faultMs: 9_000 });
  expect(trace).toMatch(/a new cluster epoch epoch=2[^]*a new cluster epoch epoch=3/);
  expect(expiredWatches).toBeGreaterThanOrEqual(3);
});

test("rotation of keys: connections break, and the log gets a key", async () => {
  const lines: string[] = [];
  const plan = { ...WATCHED, faultMs: 4_000, faults: [fault("rotation of keys", 0, 0)] };
  const { violation, faults } = await runWorld(plan, (line) => lines.push(line));
  expect([violation, faults]).toEqual([null, { "rotation of keys": 1 }]);
  expect(lines.join("\n")).toContain("the connection was reset");
});

test("the default mix has each kind, and restores of pools", () => {
  const plans = Array.from({ length: 100 }, (_, seed) => MIXES["both"]!(seed));
  const kindsOf = (some: readonly WorldPlan[]) => some.flatMap(({ faults }) => faults.map(({ kind }) => kind));
  expect(kindsOf(plans)).toEqual(expect.arrayContaining([...OPERATION_KINDS]));
  expect(kindsOf(plans.filter(({ pools }) => pools !== undefined))).toContain("restore");
});
