/** Reports of probes: only differences from the replicated state enter the log. */
import { expect, test } from "vitest";
import type { DipId, HostId, PoolId } from "../../../lib/core/brands.js";
import { healthCommand, HealthReports } from "../../../manager/projection/health-report.js";
import { silentText } from "../../../manager/stages/host-watch.js";
import type { CommandOf } from "../../../manager/state/commands/commands.js";
import type { CommandResult } from "../../../manager/state/commands/results.js";
import { ananta } from "../../../proto/gen/wire.js";
import { decoded } from "../../kit/decoded.js";
import { VirtualClock } from "../../kit/virtual-clock.js";

const host = { hostId: 1 as HostId, incarnation: 2 };
/** Member 7 of pool 3 is down. */
const state = {
  has: () => true,
  activeMember: () => null,
  lastRun: () => undefined,
  memberHealth: (pool: PoolId, dip: DipId) =>
    pool === 3 && dip === 7 ? { poolId: pool, dipId: dip, reason: "timed out", sinceMs: 0, index: 1 as never } : null,
};

test("a complete report without changes adds nothing to the log", () => {
  const members = [
    { poolId: 3, dipId: 7, healthy: false, reason: "timed out" },
    { poolId: 3, dipId: 8, healthy: true, reason: "" },
  ];
  expect(healthCommand(state, host, decoded(ananta.v1.HealthReport, { whole: true, members }))).toBeNull();
});

test("differences become changes, with reasons of limited length", () => {
  const members = [
    { poolId: 3, dipId: 7, healthy: true, reason: "ignored" },
    { poolId: 3, dipId: 8, healthy: false, reason: "x".repeat(500) },
  ];
  expect(healthCommand(state, host, decoded(ananta.v1.HealthReport, { whole: false, members }))).toEqual({
    kind: "report-health",
    hostId: 1,
    incarnation: 2,
    transitions: [
      { poolId: 3, dipId: 7, healthy: true, reason: "" },
      { poolId: 3, dipId: 8, healthy: false, reason: "x".repeat(128) },
    ],
  });
});

test("a member whose host was silent gets the reason for which its health checks fail now", () => {
  const down = { poolId: 3 as PoolId, dipId: 7 as DipId, reason: silentText(0), sinceMs: 0, index: 1 as never };
  const members = [{ poolId: 3, dipId: 7, healthy: false, reason: "connection refused" }];
  expect(
    healthCommand(
      { ...state, memberHealth: () => down },
      host,
      decoded(ananta.v1.HealthReport, { whole: false, members }),
    )?.transitions,
  ).toEqual([{ poolId: 3, dipId: 7, healthy: false, reason: "connection refused" }]);
});

test("invalid ids are refused", () => {
  const members = [{ poolId: 0, dipId: 7, healthy: true, reason: "" }];
  expect(() => healthCommand(state, host, decoded(ananta.v1.HealthReport, { whole: false, members }))).toThrow(
    "health.members[0]: ids count from 1",
  );
});

/** Reports to a replica whose state never changes, and whose commands end when the test says so. */
function stream() {
  const clock = new VirtualClock();
  const time = { ms: 0 };
  const submitted: (boolean | undefined)[] = [];
  const [results, applied] = [[] as ((result: CommandResult) => void)[], [] as (() => void)[]];
  const reports = new HealthReports({
    state,
    env: { log: { warn: () => undefined }, clock: { nowMs: () => time.ms } },
    submit({ command }) {
      submitted.push((command as CommandOf<"report-health">).transitions[0]?.healthy);
      return new Promise((resolve) => results.push(resolve));
    },
    whenApplied: () => new Promise((resolve) => applied.push(resolve)),
  });
  return {
    time,
    submitted,
    report: (dipId: number, healthy: boolean, reason = "") =>
      reports.receive(
        host,
        decoded(ananta.v1.HealthReport, { whole: false, members: [{ poolId: 3, dipId, healthy, reason }] }),
      ),
    end(ok: boolean): Promise<void> {
      results.shift()?.({ ok } as CommandResult);
      return clock.settle();
    },
    apply(): Promise<void> {
      applied.shift()?.();
      return clock.settle();
    },
  };
}

test.each([
  { member: "is up", dipId: 8, changes: [false, true] },
  { member: "is down", dipId: 7, changes: [true, false] },
])("a report takes back one that is not committed yet, about a member that $member", ({ dipId, changes }) => {
  const { submitted, report } = stream();
  for (const healthy of changes.flatMap((change) => [change, change])) report(dipId, healthy);
  expect(submitted).toEqual(changes);
});

test("another reason of a member that stays down enters the log, but not more often than every 15 s", () => {
  const { time, submitted, report } = stream();
  const entriesAfter = (ms: number, reason: string): number => {
    time.ms += ms;
    report(8, false, reason);
    return submitted.length;
  };
  expect([entriesAfter(0, "status 404"), entriesAfter(1_000, "status 401")]).toEqual([1, 2]);
  expect([entriesAfter(14_000, "lag of 7 s"), entriesAfter(1_000, "lag of 8 s")]).toEqual([2, 3]);
  expect(entriesAfter(60_000, "lag of 8 s")).toBe(3);
});

test("a report takes back one that is committed, and not yet applied at this replica", async () => {
  const { submitted, report, end } = stream();
  report(8, false);
  await end(true);
  report(8, true);
  expect(submitted).toEqual([false, true]);
});

test("the state counts again when a report is refused or applied", async () => {
  const { submitted, report, end, apply } = stream();
  report(8, false);
  await end(false);
  report(8, false);
  await end(true);
  await apply();
  report(8, false);
  expect(submitted).toEqual([false, false, false]);
});
