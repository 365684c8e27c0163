import { describe, expect, test } from "vitest";
import type { IpAddress, LogIndex, MuxId } from "../../../lib/core/brands.js";
import { configOf, managerSettings } from "../../../manager/settings.js";
import { MUX_TIMINGS, MuxPoolManagement } from "../../../manager/stages/mux-pool-management.js";
import type { Mux } from "../../../manager/state/hosts-and-muxes.js";
import { virtualTime } from "../../kit/virtual-time.js";
import { silentLog } from "../../kit/silent-log.js";

const at = (index: number): LogIndex => index as LogIndex;
/** Time in ms after which the leader declares a MUX lost: lease + withdrawal + margin. */
const PATIENCE_MS = 3_500;

function mux(id: number, options: Partial<Mux> = {}): Mux {
  return {
    muxId: id as MuxId,
    name: `mux-${id}`,
    incarnation: 1,
    bootId: `boot-${id}`,
    formerBootIds: [],
    address: `10.255.0.${id}` as IpAddress,
    capacity: { rules: 1, snatRanges: 1 },
    state: "live",
    joinedIndex: at(1),
    ...options,
  };
}

function scene(muxes: Mux[], timings = MUX_TIMINGS) {
  const { time, clock } = virtualTime();
  const state = { appliedIndex: at(100), muxes: () => muxes };
  const lost: string[] = [];
  const pool = new MuxPoolManagement({
    clock,
    log: silentLog,
    state,
    timings,
    lose: (muxId, incarnation) => lost.push(`${muxId}/${incarnation}`),
  });
  const report = (
    id: number,
    index: number,
    options: { readonly bootId?: string; readonly renewal?: number } = {},
  ): void =>
    pool.report({
      name: `mux-${id}`,
      bootId: options.bootId ?? `boot-${id}`,
      index: at(index),
      renewal: options.renewal ?? 1,
    });
  /** Runs the periodic check every 100 ms, as the pipeline does; `each` runs before every check. */
  const elapse = async (ms: number, each: () => void = () => undefined): Promise<void> => {
    for (let passed = 0; passed < ms; passed += 100) {
      await time.advance(100);
      each();
      pool.check();
    }
  };
  return { time, pool, report, elapse, lost, muxes };
}

describe("muxSafeIndex", () => {
  test("is the smallest index in force over all live MUXes", () => {
    const { pool, report } = scene([mux(1), mux(2), mux(3, { state: "lost" })]);
    pool.startLeading();
    report(1, 90);
    report(2, 70);
    expect(pool.safeIndex()).toBe(70);
  });

  test("is unknown to a new leader until every live MUX has reported to it", () => {
    const { pool, report } = scene([mux(1), mux(2)]);
    pool.startLeading();
    report(1, 90);
    expect(pool.safeIndex()).toBeNull();
  });

  test("ignores what an earlier process of a MUX had in force", () => {
    const { pool, report } = scene([mux(1, { bootId: "second-boot" })]);
    pool.startLeading();
    report(1, 90, { bootId: "first-boot" });
    expect(pool.safeIndex()).toBeNull();
    report(1, 40, { bootId: "second-boot" });
    expect(pool.safeIndex()).toBe(40);
  });

  test("is never above this replica's applied index, even if a MUX connected to another replica is", () => {
    const { pool, report } = scene([mux(1)]);
    pool.startLeading();
    report(1, 120);
    expect(pool.safeIndex()).toBe(100);
  });

  test("is the applied index while no MUX is live", () => {
    const { pool } = scene([mux(1, { state: "left" })]);
    pool.startLeading();
    expect(pool.safeIndex()).toBe(100);
  });

  test("does not decrease when reports arrive out of order on two streams", () => {
    const { pool, report } = scene([mux(1)]);
    pool.startLeading();
    report(1, 90, { renewal: 7 });
    report(1, 80, { renewal: 6 });
    expect(pool.safeIndex()).toBe(90);
    expect(pool.confirmations()[0]?.renewal).toBe(7);
  });
});

describe("the loss of a MUX", () => {
  test("is proposed once, and only after lease + withdrawal + margin without a message from it", async () => {
    const { pool, report, elapse, lost } = scene([mux(1), mux(2)]);
    pool.startLeading();
    await elapse(PATIENCE_MS + 1_000, () => {
      report(1, 90);
      report(2, 90);
    });
    await elapse(PATIENCE_MS - 200, () => report(1, 90));
    expect(lost).toEqual([]);
    await elapse(1_000, () => report(1, 90));
    expect(lost).toEqual(["2/1"]);
  });

  test.each([
    ["twice as late after a MUX was late", {}, [3_000], 6_000],
    ["after 10 s at the latest", {}, [3_000, 5_500, 9_000], 10_000],
    ["as early as before when MUXes have been on time again", {}, [3_000, ...Array<number>(20).fill(500)], PATIENCE_MS],
    ["after muxTimeoutMs", { muxTimeoutMs: 20_000 }, [200], 20_000],
  ])("is proposed %s", async (_when, settings, silencesMs, expectedMs) => {
    const replicas = [{ nodeId: 1, raftAddress: "a:7100", apiAddress: "a:7400" }];
    const required = { nodeId: 1, clusterId: "c".repeat(32), dataFolder: "/data", replicas };
    const config = configOf(managerSettings.parse({ ...required, ...settings }));
    const { pool, report, elapse, lost } = scene([mux(1), mux(2)], config.mux);
    pool.startLeading();
    for (const silenceMs of [100, ...silencesMs]) {
      await elapse(silenceMs, () => report(1, 90));
      report(2, 90);
    }
    await elapse(expectedMs - 100, () => report(1, 90));
    expect(lost).toEqual([]);
    await elapse(200, () => report(1, 90));
    expect(lost).toEqual(["2/1"]);
  });

  test("is not proposed by a new leader: the MUX may have sent its last renewal to the previous one", async () => {
    const { pool, report, elapse, lost } = scene([mux(1), mux(2)]);
    await elapse(10_000);
    pool.startLeading();
    await elapse(PATIENCE_MS - 200, () => report(1, 90));
    expect(lost).toEqual([]);
  });

  test("is not proposed after this process was paused, because it could not receive renewals", async () => {
    const { time, pool, report, elapse, lost } = scene([mux(1), mux(2)]);
    pool.startLeading();
    await elapse(PATIENCE_MS + 500, () => {
      report(1, 90);
      report(2, 90);
    });
    expect(pool.leadingMs()).toBe(PATIENCE_MS + 500);
    await time.advance(60_000); // paused
    expect(pool.leadingMs(), "MUXes must not take their leases for lost").toBe(0);
    pool.check();
    expect(pool.leadingMs()).toBe(0);
    await elapse(PATIENCE_MS - 200, () => report(1, 90));
    expect(lost).toEqual([]);
    await elapse(500, () => report(1, 90));
    expect(lost).toEqual(["2/1"]);
  });

  test("is not caused by a late report of the MUX's earlier process", async () => {
    const { pool, report, elapse, lost } = scene([mux(1, { bootId: "new" }), mux(2)]);
    pool.startLeading();
    await elapse(PATIENCE_MS + 1_000, () => {
      report(1, 90, { bootId: "new" });
      report(1, 95, { bootId: "old" }); // a half-open stream at some follower
      report(2, 90);
    });
    expect(lost).toEqual([]);
    expect(pool.safeIndex()).toBe(90);
  });

  test("stops the confirmation of the MUX's renewals once proposed, because it must not announce without being waited for", async () => {
    const { pool, report, elapse, lost } = scene([mux(1), mux(2)]);
    pool.startLeading();
    await elapse(PATIENCE_MS + 500, () => report(1, 90));
    expect(lost).toEqual(["2/1"]);
    report(2, 90, { renewal: 5 });
    expect(pool.confirmations().map(({ name }) => name)).toEqual(["mux-1"]);
    pool.notLost(2 as MuxId, 1);
    expect(pool.confirmations().map(({ name }) => name)).toEqual(["mux-1", "mux-2"]);
  });

  test("is not proposed for a MUX that has just joined, whose first report is still on its way", async () => {
    const { pool, report, elapse, lost, muxes } = scene([mux(1), mux(3)]);
    const others = (): void => {
      report(1, 90);
      report(3, 90);
    };
    pool.startLeading();
    await elapse(PATIENCE_MS + 1_000, others);
    muxes.push(mux(2));
    await elapse(PATIENCE_MS - 200, others);
    expect(lost).toEqual([]);
    await elapse(500, others);
    expect(lost, "it never reports").toEqual(["2/1"]);
  });

  test("is never proposed for the last one", async () => {
    const { pool, elapse, lost } = scene([mux(1), mux(2, { state: "lost" })]);
    pool.startLeading();
    await elapse(20_000);
    expect(lost).toEqual([]);
  });
});
