import { describe, expect, it } from "vitest";
import {
  PortReserve,
  RESERVE_POLICY,
  type IdleRange,
  type ReserveDemand,
} from "../../../agent/control/port-reserve.js";
import { OpenRequests } from "../../../agent/control/open-requests.js";
import type { DipId } from "../../../lib/core/brands.js";
import { createRandom } from "../../../lib/core/random.js";

const dip = 1 as DipId;
const reserve = () => new PortReserve({ ...RESERVE_POLICY, aheadMs: 4_000 }, createRandom(1));
const demand = (portsFree: number, newFlowsPerSecond = 0, waiting = 0, used = 0): ReserveDemand => ({
  dipId: dip,
  protocol: 6,
  portsOwned: portsFree + used,
  portsFree,
  newFlowsPerSecond,
  waiting,
});
const idle = (count: number): IdleRange[] =>
  Array.from({ length: count }, (_, n) => ({ vip: "203.0.113.10", protocol: 6, range: 200 + n, dipId: dip }));

describe("the reserve of one DIP", () => {
  it.each([
    { given: demand(0), asks: 32, why: "a DIP without any port asks for twice the base of 16" },
    { given: demand(15), asks: 24, why: "one port less than the base: as many as make it 32" },
    { given: demand(16), asks: null, why: "16 free ports are enough" },
    { given: demand(399, 100), asks: 408, why: "100 flows/s need 400 ports for 4 s" },
    { given: demand(400, 100), asks: null, why: "400 free ports are enough for 4 s" },
    { given: demand(49, 0, 0, 100), asks: 56, why: "for bursts, half as many ports are free as are in use" },
    { given: demand(50, 0, 0, 100), asks: null, why: "50 free ports are enough with 100 in use" },
    { given: demand(128, 0, 0, 5_000), asks: null, why: "at most 128 ports are kept for bursts" },
    { given: demand(0, 0, 10), asks: 56, why: "waiting flows need ports in addition" },
    { given: demand(0, 10_000), asks: 4_096, why: "one request has a limit" },
  ])("requests $asks ports: $why", ({ given, asks }) => {
    const [action] = reserve().step([given], [], 0);
    expect(action?.kind === "allocate" ? action.ports : null).toBe(asks);
  });

  it("releases nothing of a new DIP before it has heard the size of its reserve", () => {
    const policy = reserve();
    policy.setReserveSizes([]);
    expect(policy.step([demand(512)], idle(100), 0)).toEqual([]);
    policy.setReserveSizes([]);
    expect(policy.step([demand(512)], idle(100), 0)).toMatchObject([{ kind: "release" }]);
  });

  it("keeps between half and all of its standing reserve free", () => {
    const action = (portsFree: number) => {
      const policy = reserve();
      policy.setReserveSizes([{ dipId: dip, protocol: 6, ports: 512 }]);
      return policy.step([demand(portsFree)], idle(100), 0)[0];
    };
    expect([action(256), action(512)]).toEqual([undefined, undefined]);
    expect(action(248)).toMatchObject({ kind: "allocate", ports: 264 });
    expect(action(528)).toMatchObject({ kind: "release", ranges: idle(2) });
  });

  it("has one open request at a time, and sends the next one only after its answer", () => {
    const policy = reserve();
    expect(policy.step([demand(0)], [], 0)).toHaveLength(1);
    expect(policy.step([demand(0, 1_000)], [], 100)).toEqual([]);
    policy.succeeded(dip, 6, "allocate");
    expect(policy.step([demand(0)], [], 200)).toHaveLength(1);
    policy.abandoned(dip, 6);
    expect(policy.step([demand(0)], [], 300)).toHaveLength(1);
  });

  it("returns recalled ranges first, however low the reserve is, also for a DIP without outbound", () => {
    const policy = reserve();
    const own = { vip: "203.0.113.10", protocol: 6 as const, range: 1_290, dipId: dip };
    const stranger = { ...own, range: 1_291, dipId: (dip + 1) as DipId };
    const actions = policy.step([demand(0)], [], 0, [own, stranger]);
    expect(actions).toEqual([
      { kind: "release", dipId: dip, protocol: 6, ranges: [own] },
      { kind: "release", dipId: stranger.dipId, protocol: 6, ranges: [stranger] },
    ]);
    policy.succeeded(dip, 6, "release");
    expect(policy.step([demand(0)], [], 25)).toMatchObject([{ kind: "allocate" }]);
  });

  it("separates protocols and DIPs", () => {
    const policy = reserve();
    const others: ReserveDemand[] = [demand(0), { ...demand(0), protocol: 17 }, { ...demand(0), dipId: 2 as DipId }];
    expect(policy.step(others, [], 0)).toHaveLength(3);
  });

  it("repeats a refused request at the retry time, and without one at growing intervals up to 30 s", () => {
    const policy = reserve();
    policy.step([demand(0)], [], 0);
    policy.refused(dip, 6, "allocate", { retryAfterMs: 5_000, nowMs: 0 });
    expect(policy.step([demand(0)], [], 4_999)).toEqual([]);
    expect(policy.step([demand(0)], [], 6_250)).toHaveLength(1);
    let nowMs = 6_250;
    let longest = 0;
    for (let refusal = 0; refusal < 12; refusal++) {
      policy.refused(dip, 6, "allocate", { retryAfterMs: 0, nowMs });
      const sinceMs = nowMs;
      while (policy.step([demand(0)], [], nowMs).length === 0) nowMs += 10;
      longest = Math.max(longest, nowMs - sinceMs);
    }
    expect(longest).toBeGreaterThan(15_000);
    expect(longest).toBeLessThanOrEqual(30_000);
    policy.succeeded(dip, 6, "allocate");
    policy.step([demand(0)], [], nowMs);
    policy.refused(dip, 6, "allocate", { retryAfterMs: 0, nowMs });
    expect(policy.step([demand(0)], [], nowMs + 400)).toHaveLength(1); // a grant has reset the pauses
  });

  it("spreads retries of requests that were refused together, and sends none before the retry time", () => {
    const policy = reserve();
    const demands = Array.from({ length: 100 }, (_, at) => ({ ...demand(0), dipId: (at + 1) as DipId }));
    policy.step(demands, [], 0);
    for (const { dipId } of demands) policy.refused(dipId, 6, "allocate", { retryAfterMs: 1_000, nowMs: 0 });
    expect(policy.step(demands, [], 999)).toEqual([]);
    const back = [1_063, 1_125, 1_188, 1_250].map((nowMs) => policy.step(demands, [], nowMs).length);
    expect(back.reduce((sum, one) => sum + one, 0)).toBe(100);
    for (const count of back) expect(count).toBeGreaterThan(10);
  });

  it("returns unused ranges only while twice its need stays free", () => {
    const released = (given: ReserveDemand, ranges: number): number => {
      const [action] = reserve().step([given], idle(ranges), 0);
      return action?.kind === "release" ? action.ranges.length : 0;
    };
    expect(released(demand(32), 4)).toBe(0);
    expect(released(demand(39), 4)).toBe(0);
    expect(released(demand(40), 4)).toBe(1);
    expect(released(demand(96), 4)).toBe(4);
    expect(released(demand(96), 20)).toBe(8);
    expect(released(demand(96, 12), 20)).toBe(0); // it uses 48 in 4 s
  });

  it("requests ports although a release was refused, and repeats the release at growing intervals", () => {
    const policy = reserve();
    expect(policy.step([demand(96)], idle(4), 0)).toMatchObject([{ kind: "release" }]);
    policy.refused(dip, 6, "release", { retryAfterMs: 60_000, nowMs: 0 });
    expect(policy.step([demand(0)], [], 1)).toMatchObject([{ kind: "allocate" }]);
    policy.succeeded(dip, 6, "allocate");
    expect(policy.step([demand(96)], idle(4), 59_999)).toEqual([]);
    let nowMs = 60_000;
    let attempts = 0;
    for (; nowMs < 360_000; nowMs += 1_000) {
      if (policy.step([demand(96)], idle(4), nowMs).length === 0) continue;
      attempts++;
      policy.refused(dip, 6, "release", { retryAfterMs: 50, nowMs });
    }
    expect(attempts).toBeGreaterThan(10);
    expect(attempts).toBeLessThan(30);
  });

  it("requests ports of one group while another pauses, and releases for a group only its own ranges", () => {
    const policy = reserve();
    const groups = [demand(0), { ...demand(0), groupId: 7 }];
    expect(policy.step(groups, [], 0)).toEqual([{ kind: "allocate", dipId: dip, protocol: 6, ports: 32 }]);
    policy.refused(dip, 6, "allocate", { retryAfterMs: 60_000, nowMs: 0 });
    expect(policy.step(groups, [], 1)).toMatchObject([{ kind: "allocate", groupId: 7 }]);
    policy.succeeded(dip, 6, "allocate");
    const ranges = [1, 7].map((vipId) => ({ vip: "", vipId, protocol: 6 as const, range: 200, dipId: dip }));
    const rich = { ...demand(512), groupId: 7, otherVips: [1] };
    expect(policy.step([demand(0), rich], ranges, 2)).toMatchObject([{ kind: "release", ranges: [{ vipId: 7 }] }]);
  });

  it("returns ranges although a request for ports was refused", () => {
    const policy = reserve();
    policy.step([demand(0)], [], 0);
    policy.refused(dip, 6, "allocate", { retryAfterMs: 60_000, nowMs: 0 });
    expect(policy.step([demand(96)], idle(4), 1)).toMatchObject([{ kind: "release" }]);
  });

  it("returns the ranges that were unused longest", () => {
    const [action] = reserve().step([demand(48)], idle(5), 0);
    expect(action?.kind === "release" ? action.ranges.map(({ range }) => range) : []).toEqual([200, 201]);
  });
});

const STANDBY = {};

describe("open requests", () => {
  const requests = () => {
    let sessions = 0;
    return new OpenRequests(300, () => `session-${++sessions}`);
  };
  const ask = (open: OpenRequests): void =>
    open.add({ tenant: "a", dipId: dip, protocol: 6, body: { kind: "allocate", ports: 8 } });

  it("use sequence numbers that span less than the 64 that Managers store", () => {
    const open = requests();
    for (let n = 0; n < 200; n++) ask(open);
    expect(open.due(0, STANDBY).onFirst).toHaveLength(64);
    open.settle(2);
    open.settle(3);
    expect(open.due(1, STANDBY).onFirst).toEqual([]); // 1 is still open: 65 would push it out of the window
    open.settle(1);
    expect(open.due(2, STANDBY).onFirst.map(({ sequence }) => sequence)).toEqual([65, 66, 67]);
  });

  it("are copied to the other stream once, and all sent again after a switch", () => {
    const open = requests();
    ask(open);
    expect(open.due(0, STANDBY).onFirst).toHaveLength(1);
    expect(open.due(299, STANDBY)).toEqual({ onFirst: [], onSecond: [] });
    expect(open.due(300, STANDBY).onSecond).toHaveLength(1);
    expect(open.due(301, STANDBY)).toEqual({ onFirst: [], onSecond: [] });
    open.firstChanged();
    const [again] = open.due(400, STANDBY).onFirst;
    expect(again).toMatchObject({ session: "session-1", sequence: 1 });
  });

  // The second stream closes for a moment, and returns as a stream to a third replica.
  it("are copied when a second stream is ready, and again to a stream that replaces it", () => {
    const open = requests();
    ask(open);
    open.due(0, null);
    expect(open.due(300, null).onSecond).toEqual([]);
    expect(open.longestOpenMs(4_000)).toBe(0);
    expect(open.due(4_000, STANDBY).onSecond).toHaveLength(1);
    expect(open.due(5_000, null).onSecond).toEqual([]);
    expect(open.due(5_500, STANDBY).onSecond).toEqual([]); // the same stream still has them
    const third = {};
    expect(open.due(6_000, third).onSecond).toHaveLength(1);
    expect(open.longestOpenMs(6_500)).toBe(500);
  });

  it("begin another session after five idle minutes, before a Manager drops the first", () => {
    const open = requests();
    ask(open);
    open.due(0, STANDBY);
    open.settle(1);
    ask(open);
    expect(open.due(299_999, STANDBY).onFirst[0]).toMatchObject({ session: "session-1", sequence: 2 });
    open.settle(2);
    ask(open);
    expect(open.due(599_999, STANDBY).onFirst[0]).toMatchObject({ session: "session-2", sequence: 1 });
  });

  it("all have an unknown outcome when their session has expired", () => {
    const open = requests();
    ask(open);
    ask(open);
    open.due(0, STANDBY);
    expect(open.expire()).toHaveLength(2);
    expect(open.size).toBe(0);
    ask(open);
    expect(open.due(1, STANDBY).onFirst[0]).toMatchObject({ session: "session-2", sequence: 1 });
  });
});
