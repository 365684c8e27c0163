/** The invariants of restores and watches can fail: each finds a fault that is planted in the product. */
import { afterEach, expect, test, vi } from "vitest";
import type { DipId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { Watches } from "../../manager/api/watch.js";
import { Watcher } from "../../manager/api/watcher.js";
import { ClusterEpoch } from "../../manager/state/cluster-epoch.js";
import { mustNotGoBack } from "./pool-watch.js";
import { fault, QUIET } from "./quiet-world.js";
import { RangeUsers } from "./range-users.js";
import { runWorld } from "./run-world.js";
import { VipHistory } from "./vip-history.js";
import type { WorldPlan } from "./world-plan.js";

afterEach(() => vi.restoreAllMocks());

const WATCHED: WorldPlan = {
  ...QUIET,
  hasWatchers: true,
  clients: { ...QUIET.clients, objects: 2, operatorPauseMs: 100 },
};
const RESTORED: WorldPlan = { ...WATCHED, faultMs: 5_000, faults: [fault("restore", 300, 1_000)] };

const found = async (plan: WorldPlan): Promise<string> => (await runWorld(plan)).violation?.message ?? "nothing";

test("a watch that resumes without the missed changes", async () => {
  vi.spyOn(Watcher.prototype, "replay").mockReturnValue();
  expect(await found(WATCHED)).toContain("a watcher sees every change in order");
});

test("a watch that sends each change twice", async () => {
  const { offer } = Watcher.prototype;
  vi.spyOn(Watcher.prototype, "offer").mockImplementation(function (this: Watcher, ...change) {
    offer.apply(this, change);
    offer.apply(this, change);
  });
  expect(await found(WATCHED)).toContain("a watcher sees a change once");
});

test("a listing without objects", async () => {
  vi.spyOn(Watches.prototype, "open").mockImplementation((_, stream) => stream.send({ type: "progress", index: 1e6 }));
  expect(await found(WATCHED)).toContain("a listing is a state of the log");
});

test("a watch that ends with an obscure error", async () => {
  vi.spyOn(Watches.prototype, "open").mockImplementation((_, stream) => stream.end(new AnantaError("NOT_FOUND", "")));
  expect(await found(WATCHED)).toContain("a watch ends with a clear error");
});

test("a watch that stays silent", async () => {
  vi.spyOn(Watches.prototype, "open").mockReturnValue();
  expect(await found({ ...WATCHED, faultMs: 100 })).toContain("watchers have the site's view");
});

test("a journal that survives a restore", async () => {
  vi.spyOn(Watches.prototype, "restored").mockReturnValue();
  expect(await found(RESTORED)).toContain("a watch ends with a restore");
});

test("grants before the hosts have declared their ranges", async () => {
  vi.spyOn(ClusterEpoch.prototype, "begin").mockReturnValue();
  vi.spyOn(ClusterEpoch.prototype, "hears").mockReturnValue(false);
  expect(await found(RESTORED)).toContain("a range has one user across a restore");
});

test("an epoch of a pool that goes back, or names another member", () => {
  const term = (epoch: number, dipId: number) => ({ epoch, dipId: dipId as DipId });
  for (const next of [term(2, 1), term(3, 2)]) expect(() => mustNotGoBack(term(3, 1), next)).toThrow("never goes back");
});

test("a generation that comes again", () => {
  const history = new VipHistory();
  history.rose("web", 3);
  expect(() => history.rose("web", 3)).toThrow("a generation never goes back");
});

test("a host that takes over the range of another", () => {
  const user = { dip: "10.1.1.1", host: "host-1" };
  expect(() => new RangeUsers().takeOver("range", "host-2", user)).toThrow("a range has one user");
});
