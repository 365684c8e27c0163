/** Pools that a MUX cannot serve while another one might. Each DIP has the host with its own number. */
import { expect, test } from "vitest";
import type { DipId, PoolId } from "../../../lib/core/brands.js";
import type { MuxPoolItem } from "../../../lib/dataplane/mux-items.js";
import { EffectivePools, NO_FINDINGS } from "../../../mux/dataplane/effective-pools.js";

const up = (id: number) => ({ dipId: id as DipId, weight: 1, rank: id });
const failing = (id: number) => ({ ...up(id), verdict: "failing", state: 1 }) as const;

test.each<[string, Partial<MuxPoolItem>, boolean, string]>([
  ["reaches only the replica", { members: [failing(1), up(2)] }, false, "dead"],
  ["reaches only the replica, and has Managers", { members: [failing(1), up(2)] }, true, "dead"],
  ["would fail open", { members: [failing(1), up(2)], failOpen: true }, false, "dead"],
  ["fails open, and has Managers", { members: [failing(1), up(2)], failOpen: true }, true, "cut off"],
  ["fails open since all probes fail", { members: [failing(1), failing(2)], failOpen: true }, false, "cut off"],
  ["reaches one member that is up", { members: [up(1), up(2)] }, false, "served"],
  ["reaches all members, and they are down", { members: [failing(1)] }, false, "served"],
  [
    "has a fenced pool and no Managers",
    { members: [up(1)], active: { epoch: 1, dipId: 1 as DipId, fenced: true } },
    false,
    "dead",
  ],
])("a MUX that %s", (_title, pool, hasManagers, expected) => {
  const pools = new EffectivePools((dipId) => dipId);
  const item: MuxPoolItem = { kind: "pool", poolId: 1 as PoolId, maxMembers: 4, members: [], ...pool };
  pools.put(item);
  expect(pools.cutOff.pools.size).toBe(0);
  pools.health = { ...NO_FINDINGS, hasManagers, silentHosts: new Set([2]) };
  for (const outdated of pools.outdated()) pools.put(outdated);
  const { dead, pools: cut } = pools.cutOff;
  expect(dead.has(1) ? "dead" : cut.has(1) ? "cut off" : "served").toBe(expected);
});
