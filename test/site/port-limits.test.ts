/** `outbound.maxPorts` of a VIP that states none, at both sides of the feature level that changes its default. */
import { beforeEach, expect, test } from "vitest";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import type { WireObject } from "../../lib/documents/wire.js";
import { CLUSTER_RAISE_FEATURE_LEVEL, OPERATOR_APPLY, OPERATOR_GET } from "../../manager/api/methods.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { poolObject, vipObject } from "./site-objects.js";
import { VirtualManagers } from "./virtual-managers.js";

const NONE = 64_512;
const [OLDER, NEWER] = [0, LEVEL_OF.portReserve];

let managers: VirtualManagers;
let sequence = 0;

const vip = (maxPorts = 0): WireObject => vipObject("web", "203.0.113.9", { outbound: { pools: ["web"], maxPorts } });
const raise = (featureLevel: number) => managers.call(1, CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel });
const apply = (object: WireObject, featureLevel: number, replica = 1) => {
  const origin = { session: String(++sequence).padStart(32, "0"), sequence: 1 };
  return managers.call(replica, OPERATOR_APPLY, { origin, objects: [object], featureLevel });
};
const get = async () => (await managers.call(1, OPERATOR_GET, { ref: { kind: "Vip", name: "web" } })).object!;
const limit = async () => (await get()).vip?.outbound?.maxPorts;

beforeEach(async () => {
  const world = new VirtualWorld({ seed: testSeed("port limits") });
  managers = new VirtualManagers(world, { count: 3, overrides: { initialFeatureLevel: LEVEL_OF.portReserve - 1 } });
  await managers.startAll();
  await world.advance(1_000);
  await apply(poolObject("web", ["10.0.1.1"]), NEWER);
});

test("a VIP keeps the default of a lower level until a newer client applies it without the field", async () => {
  await apply(vip(), NEWER);
  await raise(LEVEL_OF.portReserve);
  expect(await limit()).toBe(1_024);
  expect((await apply(vip(), OLDER)).outcomes?.[0]?.change).toBe("unchanged");
  await apply(vip(), NEWER);
  expect(await limit()).toBe(NONE);
});

test.each([
  [0, NONE],
  [1_024, 1_024],
  [64, 64],
])("maxPorts %i is stored as %i, which an older client reads and applies unchanged", async (stated, stored) => {
  await raise(LEVEL_OF.portReserve);
  await apply(vip(stated), NEWER, 2);
  expect(await limit()).toBe(stored);
  const { outcomes, warnings } = await apply(await get(), OLDER);
  expect([outcomes?.[0]?.change, warnings?.filter((text) => text.includes("SNAT"))]).toEqual(["unchanged", []]);
});

test("an older client that puts its default on a VIP without a limit is told", async () => {
  await raise(LEVEL_OF.portReserve);
  await apply(vip(), OLDER);
  expect(await limit()).toBe(NONE);
  expect((await apply(vip(1_024), OLDER)).warnings?.[0]).toMatch(/^VIP default\/web gets a limit of 1024 SNAT ports/);
});
