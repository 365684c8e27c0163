/** A server that has a pool's active member and the only voting Manager dies. The MUX notices both, in either order. */
import { expect, test } from "vitest";
import type { DipId, PoolId } from "../../lib/core/brands.js";
import type { HostProbeMessage } from "../../lib/dataplane/host-probe.js";
import { MEMBER_DOWN, type MuxPoolItem } from "../../lib/dataplane/mux-items.js";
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
