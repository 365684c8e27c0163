/** What a MUX makes of hosts that it does not reach. */
import { expect, test } from "vitest";
import type { DipId, PoolId } from "../../lib/core/brands.js";
import type { HostProbeMessage } from "../../lib/dataplane/host-probe.js";
import { MEMBER_DOWN, type MuxPoolItem } from "../../lib/dataplane/mux-items.js";
import { servingMembers } from "../../lib/dataplane/serving-members.js";
import { JudgedPools, memberKey, NO_NEWS } from "../../mux/dataplane/judged-pools.js";
import { AVOID_MS, HostNewsCollector } from "../../mux/hosts/host-news.js";
import { ProbedHost } from "../../mux/hosts/probed-host.js";

test.each([
  ["after", AVOID_MS + 800],
  ["together with", AVOID_MS],
  ["before", AVOID_MS - 800],
])("the members of a dead host wait for its next word if the Managers are lost %s it", (_, lostMs) => {
  let news = NO_NEWS;
  const collector = new HostNewsCollector({
    silentAfterMs: AVOID_MS,
    use: (used) => (news = used),
    termOf: () => null,
  });
  const word = { poolId: 1 as PoolId, dipId: 1 as DipId, verdict: "passing", term: null } as const;
  const message: Partial<HostProbeMessage> = { hostId: 1, sequence: 1, agentMark: new Uint8Array(8), members: [word] };
  collector.membersHeard(message as HostProbeMessage, 0);
  const host = new ProbedHost(1);
  host.answered(0, "mark", 0);
  for (let nowMs = 0; nowMs <= 3_000; nowMs += 50) {
    host.startRound(nowMs);
    host.probed();
    collector.tick(new Map([[1, host]]), nowMs < lostMs, nowMs);
  }
  expect(news.words.get(1)?.get(memberKey(1, 1))?.verdict).toBe("pending");
});

test("the last word of a host does not keep its member up once the Managers have found the host silent", () => {
  const [poolId, dipId] = [1 as PoolId, 1 as DipId];
  const member = { dipId, weight: 100, state: MEMBER_DOWN, verdict: "pending", silent: true } as const;
  const pool: MuxPoolItem = { kind: "pool", poolId, maxMembers: 8, resetOnProbeDown: true, members: [member] };
  const pools = new JudgedPools(() => 1);
  const words = new Map([[memberKey(poolId, dipId), { poolId, dipId, verdict: "passing", term: null } as const]]);
  pools.news = { ...NO_NEWS, words: new Map([[1, words]]) };
  expect(pools.put(pool).members).toEqual([member]);
});

test("a host that sends words but gets no packets has no member that serves", () => {
  const [poolId, dipId, other] = [1 as PoolId, 1 as DipId, 2 as DipId];
  const members = [dipId, other].map((id) => ({ dipId: id, weight: 100, verdict: "failing" }) as const);
  const pools = new JudgedPools((id) => id);
  const words = new Map([[memberKey(poolId, dipId), { poolId, dipId, verdict: "passing", term: null } as const]]);
  pools.news = { ...NO_NEWS, hasManagers: false, silentHosts: new Set([1]), words: new Map([[1, words]]) };
  expect(servingMembers(pools.put({ kind: "pool", poolId, maxMembers: 8, members }))).toEqual([]);
});

test("a MUX waits longer each time that it hears of a later active member, until another host falls silent", () => {
  let [news, epoch, nowMs] = [NO_NEWS, 1, 0];
  const dipId = 1 as DipId;
  const collector = new HostNewsCollector({
    silentAfterMs: AVOID_MS,
    use: (used) => (news = used),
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
    const word = { poolId: 1 as PoolId, dipId, verdict: "passing", term: { epoch: ++epoch, dipId } } as const;
    const message = { hostId: 1, sequence: epoch, agentMark: new Uint8Array(8), members: [word] };
    collector.membersHeard(message as Partial<HostProbeMessage> as HostProbeMessage, nowMs);
    tick(answering);
    const sinceMs = nowMs;
    while (news.isHealing) tick(answering);
    return nowMs - sinceMs;
  };
  tick([1, 2]);
  expect([1, 2, 3, 4, 5].map(() => waitAfterLaterTerm([1, 2]))).toEqual([600, 2_400, 9_600, 30_000, 30_000]);
  expect(waitAfterLaterTerm([1])).toBe(AVOID_MS);
});
