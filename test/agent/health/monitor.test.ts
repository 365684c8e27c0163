// Times of checks and evaluation of their results. There are no packets: the tests end the attempts.
import { describe, expect, it } from "vitest";
import { HealthMonitor, type HealthCheckOutcome } from "../../../agent/health/monitor.js";
import type { DipId } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { HealthCheckItem } from "../../../lib/dataplane/host-items.js";
import { SEED } from "../../packet/packet-kit.js";
import { healthCheckItem } from "./check-kit.js";

const OK: HealthCheckOutcome = { ok: true };
const REFUSED: HealthCheckOutcome = { ok: false, reason: "connection refused", port: "closed" };
const UP = { poolId: 1, dipId: 1, healthy: true, verdict: "passing", reason: "" };

/** Lets `seconds` pass in steps of 50 ms. Every attempt ends at once with `outcome`, or never when it is null. */
function run(monitor: HealthMonitor, fromMs: number, seconds: number, outcome: HealthCheckOutcome | null): number[] {
  const startedMs: number[] = [];
  for (let nowMs = fromMs; nowMs < fromMs + seconds * 1_000; nowMs += 50) {
    for (const { check, attempt } of monitor.due(nowMs)) {
      startedMs.push(nowMs);
      if (outcome !== null) monitor.finished(check, attempt, outcome);
    }
  }
  return startedMs;
}

let laterMs = 0;
/** Ends one check of the only member with each outcome, and returns its verdict after each. */
const verdictsAfter = (monitor: HealthMonitor, ...outcomes: readonly HealthCheckOutcome[]) =>
  outcomes.map((outcome) => {
    for (const { check, attempt } of monitor.due((laterMs += 60_000))) monitor.finished(check, attempt, outcome);
    return monitor.states()[0]?.verdict ?? null;
  });

const newMonitor = (...checks: readonly HealthCheckItem[]): HealthMonitor => {
  const monitor = new HealthMonitor(createRandom(SEED));
  monitor.setChecks(checks, 0);
  return monitor;
};

describe("the health monitor", () => {
  it("starts the first check at once, the second up to a second early, and later ones an interval apart", () => {
    const [first, ...later] = run(newMonitor(healthCheckItem()), 0, 59, OK);
    expect(first).toBe(0);
    expect(later[0]).toBeGreaterThanOrEqual(4_000);
    expect(later[0]).toBeLessThanOrEqual(5_000);
    for (let i = 1; i < later.length; i++) expect(later[i]! - later[i - 1]!).toBe(5_000);
  });

  it.each([
    ["says no", { ...REFUSED, port: "open" }, 1, 40],
    ["says no, and needs two successes", { ...REFUSED, port: "open" }, 2, 1],
    ["is closed", REFUSED, 1, 1],
    ["says yes", OK, 1, 1],
  ] as const)(
    "asks a new member again soon only if one answer may bring it up: it %s",
    (_, outcome, healthyThreshold, count) => {
      expect(run(newMonitor(healthCheckItem({ protocol: "http", healthyThreshold })), 0, 4, outcome)).toHaveLength(
        count,
      );
    },
  );

  it("starts the first checks of many members in several turns", () => {
    const monitor = newMonitor(
      ...Array.from({ length: 100 }, (_, at) => healthCheckItem({ dipId: (at + 1) as DipId })),
    );
    expect([0, 20, 40].map((nowMs) => monitor.due(nowMs).length)).toEqual([64, 36, 0]);
  });

  it("reports the first success at once, and no later one", () => {
    const monitor = newMonitor(healthCheckItem());
    run(monitor, 0, 1, OK);
    expect(monitor.changes()).toEqual([UP]);
    run(monitor, 1_000, 60, OK);
    expect(monitor.changes()).toEqual([]);
  });

  it("reports unhealthy with a reason after its threshold, and healthy again after the other one", () => {
    const monitor = newMonitor(healthCheckItem());
    expect(verdictsAfter(monitor, OK, REFUSED, REFUSED)).toEqual(["passing", "passing", "passing"]);
    expect(verdictsAfter(monitor, REFUSED)).toEqual(["closed"]);
    expect(monitor.states()).toEqual([{ ...UP, healthy: false, verdict: "closed", reason: "connection refused" }]);
    expect(verdictsAfter(monitor, OK, OK)).toEqual(["closed", "passing"]);
  });

  it.each([
    ["new", null, ["closed", "closed", "closed"]],
    ["booted", "pending", ["closed", "closed", "closed"]],
    ["inherited", null, [null, null, "closed"]],
  ] as const)("judges the first failures of a member that is %s", (origin, before, after) => {
    const monitor = new HealthMonitor(createRandom(SEED));
    monitor.setChecks([healthCheckItem()], 0, origin);
    expect(monitor.states()[0]?.verdict ?? null).toBe(before);
    expect(verdictsAfter(monitor, REFUSED, REFUSED, REFUSED)).toEqual(after);
  });

  it("changes what it knows about a port only after as many equal results as take a member out", () => {
    const wrong: HealthCheckOutcome = { ok: false, reason: "status 503", port: "open" };
    const verdicts = verdictsAfter(newMonitor(healthCheckItem()), wrong, REFUSED, wrong, REFUSED, REFUSED, REFUSED);
    expect(verdicts).toEqual(["failing", "failing", "failing", "failing", "failing", "closed"]);
  });

  // A known mistake of other systems: failures counted over a lifetime finally mark a healthy member as down.
  it("counts only consecutive failures: one in three, forever, changes nothing", () => {
    const monitor = newMonitor(healthCheckItem());
    run(monitor, 0, 10, OK);
    expect(monitor.changes()).toHaveLength(1);
    let nowMs = 10_000;
    for (let round = 0; round < 20; round++) {
      run(monitor, nowMs, 5, REFUSED);
      run(monitor, nowMs + 5_000, 10, OK);
      nowMs += 15_000;
    }
    expect(monitor.changes()).toEqual([]);
  });

  it("ends an attempt at its timeout, and ignores a later answer", () => {
    const monitor = newMonitor(healthCheckItem({ unhealthyThreshold: 1, healthyThreshold: 1 }));
    const [{ check, attempt }] = monitor.due(1_000) as [{ check: HealthCheckItem; attempt: number }];
    monitor.due(3_000);
    monitor.finished(check, attempt, OK);
    expect(monitor.changes()).toEqual([{ ...UP, healthy: false, verdict: "unanswered", reason: "timed out" }]);
  });

  it("does not repeat missed checks after a pause of the process", () => {
    const monitor = newMonitor(healthCheckItem());
    run(monitor, 0, 10, OK);
    expect(run(monitor, 600_000, 11, OK)).toHaveLength(3);
  });

  it("restarts a changed check, drops a removed one, and does not change the others", () => {
    const monitor = newMonitor(healthCheckItem(), healthCheckItem({ dipId: 2 as DipId }));
    run(monitor, 0, 10, OK);
    expect(monitor.changes()).toHaveLength(2);
    const changed = healthCheckItem({ port: 9_000, unhealthyThreshold: 1 });
    monitor.setChecks([changed], 10_000);
    expect(monitor.states()).toEqual([UP]);
    expect(monitor.due(10_000).map(({ check }) => check.port)).toEqual([9_000]);
  });
});
