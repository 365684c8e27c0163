// Times of probes and evaluation of their results. There are no packets: the tests end the attempts.
import { describe, expect, it } from "vitest";
import { HealthMonitor, type ProbeOutcome } from "../../../agent/health/monitor.js";
import type { DipId } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";
import type { HostProbeItem } from "../../../lib/dataplane/host-items.js";
import { SEED } from "../../packet/packet-kit.js";
import { probeItem } from "./probe-kit.js";

const OK: ProbeOutcome = { ok: true };
const REFUSED: ProbeOutcome = { ok: false, reason: "connection refused" };

/** Lets `seconds` pass in steps of 50 ms. Every attempt ends at once with `outcome`, or never when it is null. */
function run(monitor: HealthMonitor, fromMs: number, seconds: number, outcome: ProbeOutcome | null): number[] {
  const startedMs: number[] = [];
  for (let nowMs = fromMs; nowMs < fromMs + seconds * 1_000; nowMs += 50) {
    for (const { probe, attempt } of monitor.due(nowMs)) {
      startedMs.push(nowMs);
      if (outcome !== null) monitor.finished(probe, attempt, outcome);
    }
  }
  return startedMs;
}

const newMonitor = (...probes: readonly HostProbeItem[]): HealthMonitor => {
  const monitor = new HealthMonitor(createRandom(SEED));
  monitor.setProbes(probes, 0);
  return monitor;
};

describe("the health monitor", () => {
  it("starts probes exactly one interval apart, the first within a second", () => {
    const started = run(newMonitor(probeItem()), 0, 60, OK);
    expect(started[0]).toBeLessThanOrEqual(1_000);
    expect(started).toHaveLength(12);
    for (let i = 1; i < started.length; i++) expect(started[i]! - started[i - 1]!).toBeCloseTo(5_000, -2);
  });

  it("reports nothing before the first threshold is reached, then healthy once", () => {
    const monitor = newMonitor(probeItem());
    run(monitor, 0, 5, OK);
    expect(monitor.changes()).toEqual([]);
    run(monitor, 5_000, 5, OK);
    expect(monitor.changes()).toEqual([{ poolId: 1, dipId: 1, healthy: true, reason: "" }]);
    run(monitor, 10_000, 60, OK);
    expect(monitor.changes()).toEqual([]);
  });

  it("reports unhealthy with a reason within threshold x interval, and healthy again after its threshold", () => {
    const monitor = newMonitor(probeItem());
    run(monitor, 0, 10, OK);
    monitor.changes();
    run(monitor, 10_000, 10, REFUSED);
    expect(monitor.changes(), "two failures of three").toEqual([]);
    run(monitor, 20_000, 5, REFUSED);
    expect(monitor.changes()).toEqual([{ poolId: 1, dipId: 1, healthy: false, reason: "connection refused" }]);
    run(monitor, 25_000, 10, OK);
    expect(monitor.changes()).toEqual([{ poolId: 1, dipId: 1, healthy: true, reason: "" }]);
  });

  // A known mistake of other systems: failures counted over a lifetime finally mark a healthy member as down.
  it("counts only consecutive failures: one in three, forever, changes nothing", () => {
    const monitor = newMonitor(probeItem());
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
    const monitor = newMonitor(probeItem({ unhealthyThreshold: 1, healthyThreshold: 1 }));
    const [{ probe, attempt }] = monitor.due(1_000) as [{ probe: HostProbeItem; attempt: number }];
    monitor.due(3_000);
    monitor.finished(probe, attempt, OK);
    expect(monitor.changes()).toEqual([{ poolId: 1, dipId: 1, healthy: false, reason: "timed out" }]);
  });

  it("does not repeat missed probes after a pause of the process", () => {
    const monitor = newMonitor(probeItem());
    run(monitor, 0, 10, OK);
    expect(run(monitor, 600_000, 11, OK)).toHaveLength(3);
  });

  it("restarts a changed probe, drops a removed one, and does not change the others", () => {
    const monitor = newMonitor(probeItem(), probeItem({ dipId: 2 as DipId }));
    run(monitor, 0, 10, OK);
    expect(monitor.changes()).toHaveLength(2);
    const changed = probeItem({ port: 9_000, unhealthyThreshold: 1 });
    monitor.setProbes([changed], 10_000);
    expect(monitor.states()).toEqual([{ poolId: 1, dipId: 1, healthy: true, reason: "" }]);
    expect(monitor.due(10_000).map(({ probe }) => probe.port)).toEqual([9_000]);
  });
});
