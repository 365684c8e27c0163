// A term that waits for the former member's host, as a MUX stores it.
import { expect, it } from "vitest";
import type { DipId, PoolId } from "../../../lib/core/brands.js";
import type { HealthVerdict } from "../../../lib/dataplane/member-facts.js";
import type { ActiveMember, MuxPoolItem } from "../../../lib/dataplane/mux-items.js";
import { EffectivePools, memberKey, NO_FINDINGS } from "../../../mux/dataplane/effective-pools.js";

const poolId = 1 as PoolId;
const [FORMER, NEXT] = [1, 2] as [DipId, DipId];
const TERM = { epoch: 2, dipId: NEXT };

function poolWith(active: ActiveMember): MuxPoolItem {
  const members = [FORMER, NEXT].map((dipId) => ({ dipId, weight: 1 }));
  return { kind: "pool", poolId, maxMembers: 5, members, active };
}

function healthOf(hasManagers: boolean, verdict: HealthVerdict) {
  const reports = new Map([[memberKey(poolId, NEXT), { poolId, dipId: NEXT, verdict, term: TERM }]]);
  return { ...NO_FINDINGS, hasManagers, reports: new Map([[NEXT, reports]]) };
}

it.each([
  ["passing", undefined],
  ["pending", true],
] as const)("of a member that is %s when the Managers return: waiting is %s", (verdict, waiting) => {
  const pools = new EffectivePools((dipId) => dipId);
  const sent = poolWith({ ...TERM, waiting: true });
  expect(pools.put(sent).active?.waiting).toBe(true);
  pools.health = healthOf(false, verdict);
  pools.put(sent);
  pools.health = healthOf(true, verdict);
  expect(pools.put(sent).active).toEqual({ ...TERM, waiting });
});

it("does not wait if the MUX has lost the Managers before they sent it", () => {
  const pools = new EffectivePools((dipId) => dipId);
  pools.health = healthOf(false, "passing");
  pools.put(poolWith({ epoch: 1, dipId: FORMER }));
  pools.health = healthOf(true, "passing");
  expect(pools.put(poolWith({ ...TERM, waiting: true })).active).toEqual(TERM);
});

it("waits although its host has reported it before the Managers have sent it", () => {
  const pools = new EffectivePools((dipId) => dipId);
  pools.health = healthOf(true, "passing");
  expect(pools.put(poolWith({ epoch: 1, dipId: FORMER })).active).toEqual(TERM);
  const sent = poolWith({ ...TERM, waiting: true });
  expect([pools.put(sent).active?.waiting, pools.outdated()]).toEqual([true, []]);
});
