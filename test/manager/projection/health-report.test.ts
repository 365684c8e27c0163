/** Reports of probes: only differences from the replicated state enter the log. */
import { expect, test } from "vitest";
import type { DipId, HostId, PoolId } from "../../../lib/core/brands.js";
import { healthCommand } from "../../../manager/projection/health-report.js";
import { silentText } from "../../../manager/stages/host-watch.js";

const host = { hostId: 1 as HostId, incarnation: 2 };
/** Member 7 of pool 3 is down. */
const state = {
  memberHealth: (pool: PoolId, dip: DipId) =>
    pool === 3 && dip === 7 ? { poolId: pool, dipId: dip, reason: "timed out", sinceMs: 0, index: 1 as never } : null,
};

test("a complete report without changes adds nothing to the log", () => {
  const members = [
    { poolId: 3, dipId: 7, healthy: false, reason: "timed out" },
    { poolId: 3, dipId: 8, healthy: true, reason: "" },
  ];
  expect(healthCommand(state, host, { whole: true, members })).toBeNull();
});

test("differences become changes, with reasons of limited length", () => {
  const members = [
    { poolId: 3, dipId: 7, healthy: true, reason: "ignored" },
    { poolId: 3, dipId: 8, healthy: false, reason: "x".repeat(500) },
  ];
  expect(healthCommand(state, host, { whole: false, members })).toEqual({
    kind: "report-health",
    hostId: 1,
    incarnation: 2,
    transitions: [
      { poolId: 3, dipId: 7, healthy: true, reason: "" },
      { poolId: 3, dipId: 8, healthy: false, reason: "x".repeat(128) },
    ],
  });
});

test("a member whose host was silent gets the reason for which its probes fail now", () => {
  const down = { poolId: 3 as PoolId, dipId: 7 as DipId, reason: silentText(0), sinceMs: 0, index: 1 as never };
  const members = [{ poolId: 3, dipId: 7, healthy: false, reason: "connection refused" }];
  expect(healthCommand({ memberHealth: () => down }, host, { whole: false, members })?.transitions).toEqual([
    { poolId: 3, dipId: 7, healthy: false, reason: "connection refused" },
  ]);
});

test("invalid ids are refused", () => {
  const members = [{ poolId: 0, dipId: 7, healthy: true, reason: "" }];
  expect(() => healthCommand(state, host, { whole: false, members })).toThrow("health.members[0]: ids count from 1");
});
