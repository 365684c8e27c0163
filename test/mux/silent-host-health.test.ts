/** What a MUX makes of hosts that it does not reach. */
import { expect, test } from "vitest";
import type { DipId, PoolId } from "../../lib/core/brands.js";
import type { HostProbeMessage } from "../../lib/dataplane/host-probe.js";
import { MEMBER_DOWN, type MuxPoolItem } from "../../lib/dataplane/mux-items.js";
import { servingMembers } from "../../lib/dataplane/serving-members.js";
import { EffectivePools, memberKey, NO_FINDINGS } from "../../mux/dataplane/effective-pools.js";
import { AVOID_MS, HostHealthCollector } from "../../mux/hosts/host-health.js";
import { ProbedHost } from "../../mux/hosts/probed-host.js";

test.each([
  ["after", AVOID_MS + 800],
  ["together with", AVOID_MS],
  ["before", AVOID_MS - 800],
])("the members of a dead host wait for its next report if the Managers are lost %s it", (_, lostMs) => {
  let health = NO_FINDINGS;
  const collector = new HostHealthCollector({
    silentAfterMs: AVOID_MS,
    use: (used) => (health = used),
    termOf: () => null,
  });
  const report = { poolId: 1 as PoolId, dipId: 1 as DipId, verdict: "passing", term: null } as const;
  const message: Partial<HostProbeMessage> = {
    hostId: 1,
    sequence: 1,
    agentMark: new Uint8Array(8),
    members: [report],
  };
  collector.membersHeard(message as HostProbeMessage, 0);
  const host = new ProbedHost(1);
  host.answered(0, "mark", 0);
  for (let nowMs = 0; nowMs <= 3_000; nowMs += 50) {
    host.startRound(nowMs);
    host.probed();
    collector.tick(new Map([[1, host]]), nowMs < lostMs, nowMs);
  }
  expect(health.reports.get(1)?.get(memberKey(1, 1))?.verdict).toBe("pending");
});

test("the last report of a host does not keep its member up once the Managers have found the host silent", () => {
  const [poolId, dipId] = [1 as PoolId, 1 as DipId];
  const member = { dipId, weight: 100, state: MEMBER_DOWN, verdict: "pending", silent: true } as const;
  const pool: MuxPoolItem = { kind: "pool", poolId, maxMembers: 8, resetOnProbeDown: true, members: [member] };
  const pools = new EffectivePools(() => 1);
  const reports = new Map([[memberKey(poolId, dipId), { poolId, dipId, verdict: "passing", term: null } as const]]);
  pools.health = { ...NO_FINDINGS, reports: new Map([[1, reports]]) };
  expect(pools.put(pool).members).toEqual([member]);
});

test("a host that sends reports but gets no packets has no member that serves", () => {
  const [poolId, dipId, other] = [1 as PoolId, 1 as DipId, 2 as DipId];
  const members = [dipId, other].map((id) => ({ dipId: id, weight: 100, verdict: "failing" }) as const);
  const pools = new EffectivePools((id) => id);
  const reports = new Map([[memberKey(poolId, dipId), { poolId, dipId, verdict: "passing", term: null } as const]]);
  pools.health = { ...NO_FINDINGS, hasManagers: false, silentHosts: new Set([1]), reports: new Map([[1, reports]]) };
  expect(servingMembers(pools.put({ kind: "pool", poolId, maxMembers: 8, members }))).toEqual([]);
});

test("a MUX waits longer each time that it hears of a later active member, until another host falls silent", () => {
  let [health, epoch, nowMs] = [NO_FINDINGS, 1, 0];
  const dipId = 1 as DipId;
  const collector = new HostHealthCollector({
    silentAfterMs: AVOID_MS,
    use: (used) => (health = used),
    termOf: () => ({ epoch: epoch - 1, dipId }),
  });
  const hosts = new Map([1, 2].map((hostId) => [hostId, new ProbedHost(hostId)]));
  const tick = (answering: readonly number[]): void => {
    nowMs += 100;
    for (const host of hosts.values()) {
      host.startRound(nowMs);
      host.probed();
      if (answering.includes(host.hostId)) host.answered(host.sequence, "mark", nowMs);
    }
    collector.tick(hosts, false, nowMs);
  };
  const waitAfterLaterTerm = (answering: readonly number[]): number => {
    const report = { poolId: 1 as PoolId, dipId, verdict: "passing", term: { epoch: ++epoch, dipId } } as const;
    const message = { hostId: 1, sequence: epoch, agentMark: new Uint8Array(8), members: [report] };
    collector.membersHeard(message as Partial<HostProbeMessage> as HostProbeMessage, nowMs);
    tick(answering);
    const sinceMs = nowMs;
    while (health.isHealing) tick(answering);
    return nowMs - sinceMs;
  };
  tick([1, 2]);
  expect([1, 2, 3, 4, 5].map(() => waitAfterLaterTerm([1, 2]))).toEqual([600, 2_400, 9_600, 30_000, 30_000]);
  expect(waitAfterLaterTerm([1])).toBe(AVOID_MS);
});
