import { expect, test, vi } from "vitest";
import type { DipId, PoolId } from "../../../lib/core/brands.js";
import type { MuxPoolItem } from "../../../lib/dataplane/mux-items.js";
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import { readClientList, writeClientLists } from "../../../lib/dataplane/sticky-clients.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { DipLocators } from "../../../mux/dataplane/dip-locators.js";
import { MemberLoads } from "../../../mux/dataplane/dispatch/member-loads.js";
import { MemberTable } from "../../../mux/dataplane/members.js";
import { PoolTable } from "../../../mux/dataplane/pool-table.js";
import { StickTable, STICKY_CLIENTS_MAX } from "../../../mux/dataplane/stick-table.js";

/** Pools 1 and 2 both have the DIPs 1 and 2, and keep clients for 100 s. */
function tableOfTwoPools() {
  const [members, loads, pools] = [new MemberTable(8), new MemberLoads(8, undefined), new PoolTable()];
  const table = new StickTable(members, loads, undefined);
  const rows = ([1, 2] as DipId[]).map((dipId) => ({ dipId, weight: 1 }));
  const putPool = (poolId: number, fields: object = {}): void => {
    const usual = {
      kind: "pool",
      poolId: poolId as PoolId,
      maxMembers: 4,
      members: rows,
      affinitySeconds: 100,
    } as const;
    const item: MuxPoolItem = { ...usual, ...fields };
    members.putPool(item, new DipLocators(4));
    const pool = pools.put(item, members);
    loads.putPool(pool, members, () => table.putPool(pool));
  };
  for (const poolId of [1, 2]) putPool(poolId);
  const dipOf = (poolId: number, hash: number): number => {
    const member = table.memberOf(poolId, hash);
    return member === NOT_FOUND ? 0 : members.dipId(member);
  };
  return { table, members, dipOf, putPool };
}

const clients = (count: number, seed: number, isUdp = false, ageMs = 0) =>
  Array.from({ length: count }, (_, n) => ({ hash: mixWords(n, seed, 0, 0) | 0, ageMs, isUdp }));

test("a flood of sources displaces nobody, and leaves room for other pools and for TCP", () => {
  const { table, dipOf } = tableOfTwoPools();
  const [early, late] = [clients(1_000, 1, true), clients(1_000, 2)];
  table.put({ poolId: 1, dipId: 1, clients: early }, 0);
  table.put({ poolId: 1, dipId: 2, clients: clients(STICKY_CLIENTS_MAX, 3, true) }, 1);
  expect([table.size, table.isFull]).toEqual([STICKY_CLIENTS_MAX / 4, true]);
  for (const poolId of [1, 2]) table.put({ poolId, dipId: poolId, clients: late }, 2);
  const found = (poolId: number, all: typeof early) => new Set(all.map(({ hash }) => dipOf(poolId, hash)));
  expect([found(1, early), found(1, late), found(2, late)]).toEqual([new Set([1]), new Set([1]), new Set([2])]);
  table.tick(130_000);
  expect([table.size, table.isFull]).toEqual([0, false]);
});

test.each([
  [1, 2],
  [2, 1],
])("the member that was used last has the client, also if the reports come from %i and then %i", (...order) => {
  const { table, dipOf } = tableOfTwoPools();
  const startMs = 2 ** 31 - 10; // the clock wraps
  for (const dipId of order)
    table.put(
      { poolId: 1, dipId, clients: clients(1, 1, false, 5_000 / dipId) },
      (startMs + 20 * order.indexOf(dipId)) | 0,
    );
  expect(dipOf(1, clients(1, 1)[0]!.hash)).toBe(2);
});

test("a shorter time applies to the clients that are there", () => {
  const { table, putPool } = tableOfTwoPools();
  for (const poolId of [1, 2]) table.put({ poolId, dipId: 1, clients: clients(10, 1) }, 0);
  putPool(1, { affinitySeconds: 4 });
  table.tick(6_000);
  expect(table.size).toBe(10);
});

test.each([
  ["takes no flows", [{ dipId: 1, weight: 0, memberId: 10 }]],
  ["has left", []],
])("the clients of an agentless member stay there when their carrier %s", (_, former) => {
  const { table, dipOf, putPool } = tableOfTwoPools();
  const others = [2, 3].map((dipId) => ({ dipId, weight: 1, memberId: dipId === 2 ? 20 : 10 }));
  const list = { poolId: 1, dipId: 1, clients: clients(20, 1) };
  putPool(1, { members: [{ dipId: 1, weight: 1, memberId: 10 }, ...others] });
  table.put(list, 0);
  putPool(1, { members: [...former, ...others] });
  const found = () => new Set(list.clients.map(({ hash }) => dipOf(1, hash)));
  expect(found()).toEqual(new Set([3]));
  table.put(list, 1);
  expect(found()).toEqual(new Set([3]));
});

test.each([
  ["stays", [{ dipId: 1, weight: 1, memberId: 10 }]],
  ["leaves", []],
])("a client has a member at every moment of a change in which its carrier %s", (_, former) => {
  const { table, members, putPool } = tableOfTwoPools();
  const others = [2, 3].map((dipId) => ({ dipId, weight: 1, memberId: dipId === 2 ? 20 : 10 }));
  const known = clients(20, 1);
  putPool(1, { members: [{ dipId: 1, weight: 1, memberId: 10 }, others[0]] });
  table.put({ poolId: 1, dipId: 1, clients: known }, 0);
  // The kernel reads the tables on other processors. This reads them whenever the change asks for a DIP.
  const dipId = members.dipId.bind(members);
  const lost: number[] = [];
  let isReading = false;
  vi.spyOn(members, "dipId").mockImplementation((slot) => {
    if (isReading) return dipId(slot);
    isReading = true;
    lost.push(known.filter(({ hash }) => table.memberOf(1, hash) === NOT_FOUND).length);
    isReading = false;
    return dipId(slot);
  });
  putPool(1, { members: [...former, ...others] });
  expect(new Set(lost)).toEqual(new Set([0]));
});

test("a new table waits for the end of each member's report, but not for long", () => {
  const [{ table }, silent] = [tableOfTwoPools(), tableOfTwoPools().table];
  for (const poolId of [1, 2])
    for (const dipId of [1, 2]) {
      table.put({ poolId, dipId, clients: clients(1, dipId) }, 0);
      expect(table.isFilled(0)).toBe(false);
      table.put({ poolId, dipId, clients: [] }, 0);
    }
  expect([table.isFilled(1), silent.isFilled(0), silent.isFilled(3_000)]).toEqual([true, false, true]);
  expect(table.isFilled(2, 7), "after it has joined again").toBe(false);
});

test("lists survive the wire, and a cut one is refused", () => {
  const list = { poolId: 7, dipId: 9, clients: clients(300, 1, true, 86_410_000) };
  const contents = writeClientLists(list);
  expect(contents.flatMap((content) => readClientList(content)?.clients)).toEqual(list.clients);
  for (const bytes of [0, 7, 12]) expect(readClientList(new DataView(contents[0]!.buffer, 0, bytes))).toBeNull();
});
