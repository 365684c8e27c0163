import { expect, test, vi } from "vitest";
import { createRandom } from "../../../lib/core/random.js";
import { type MuxChange, type MuxItem, muxItemKey } from "../../../lib/dataplane/mux-items.js";
import type { Position } from "../../../lib/dataplane/projection-receiver.js";
import { ProjectionStore } from "../../../lib/dataplane/projection-store.js";
import { KeptView } from "../../../mux/control/kept-view.js";
import { VirtualWorld } from "../../kit/virtual-world.js";
import { SITE, snatItem } from "./mux-world.js";

const SEED = Number(process.env["ANANTA_TEST_SEED"] ?? 1);
const POSITION = { clusterEpoch: 1, index: 1 } as Position;

async function keptView() {
  const world = new VirtualWorld({ seed: SEED });
  const finished = async <Result>(promise: Promise<Result>): Promise<Result> => {
    let isDone = false;
    void promise.finally(() => (isDone = true));
    await world.clock.runUntil(() => isDone, 60_000);
    return promise;
  };
  const env = world.env("mux");
  const opened = vi.spyOn(env.disk, "openStore");
  const kept = (await finished(KeptView.open(env, "/data", "cluster")))!;
  const store = await (opened.mock.results[0]!.value as ReturnType<typeof env.disk.openStore>);
  const view = new ProjectionStore<MuxItem>(muxItemKey);
  const follow = async (delta: Parameters<KeptView["follow"]>[0]): Promise<void> => {
    view.commit(view.plan(delta));
    kept.follow(delta, POSITION, view.digest());
    await world.clock.advance(6_000);
  };
  const keysOf = (items: Iterable<MuxItem>): string[] => [...items].map(muxItemKey).toSorted();
  const expectStored = async (): Promise<void> =>
    expect(keysOf((await finished(kept.read()))?.items ?? [])).toEqual(keysOf(view.items()));
  return { follow, expectStored, read: () => finished(kept.read()), store, finished };
}

test(`the copy follows grants, releases and whole views (seed ${SEED})`, async () => {
  const { follow, expectStored } = await keptView();
  const random = createRandom(SEED);
  const someRange = (): MuxItem =>
    ({
      ...snatItem([1, 2, 70_000][random.below(3)]!, [128, 250, 8_180][random.below(3)]! + random.below(12), 1),
      protocol: random.below(2) === 0 ? 6 : 17,
      dipId: 1 + random.below(2 ** 24),
    }) as MuxItem;
  const someChange = (): MuxChange =>
    random.below(2) === 0 ? { op: "upsert", item: someRange() } : { op: "remove", key: muxItemKey(someRange()) };
  for (let round = 0; round < 30; round++) {
    if (round % 10 === 0) await follow({ kind: "snapshot", items: [...SITE, someRange(), someRange()] });
    else await follow({ kind: "changes", changes: Array.from({ length: 40 }, someChange) });
    await expectStored();
  }
});

test("neighbouring ranges share a record, which goes with the last of them", async () => {
  const { follow, expectStored, store, finished } = await keptView();
  const ranges = Array.from({ length: 3 * 8_064 }, (_, at) =>
    snatItem(1 + Math.floor(at / 8_064), 128 + (at % 8_064), 1),
  );
  const recordCount = async (): Promise<number> => (await finished(store.keys().all())).length;
  await follow({ kind: "snapshot", items: [...SITE, ...ranges] });
  await expectStored();
  expect(await recordCount()).toBe(1 + SITE.length + 3 * 32);
  await follow({ kind: "changes", changes: ranges.map((item) => ({ op: "remove", key: muxItemKey(item) })) });
  expect(await recordCount()).toBe(1 + SITE.length);
});

test("a copy with a damaged page of ranges is not used", async () => {
  const { follow, read, store, finished } = await keptView();
  await follow({ kind: "snapshot", items: [...SITE, snatItem(1, 128, 1)] });
  const [key, page] = (await finished(store.iterator().all())).find(([, value]) => value.length === 1_024)!;
  await finished(store.put(key, page.with(128 * 4, 2)));
  expect(await read()).toBeNull();
});
