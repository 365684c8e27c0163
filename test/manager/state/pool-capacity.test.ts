/** Sizes of the Maglev tables of a pool that grows and shrinks, as MUXes and hosts get them. */
import { expect, test, vi } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { buildMaglevTable, maglevSize } from "../../../lib/dataplane/maglev.js";
import { encodeHostItem } from "../../../lib/projection/host-item-codec.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { ananta } from "../../../proto/gen/wire.js";
import { pool, Site, vip } from "./fixture.js";

const dips = (count: number) => Array.from({ length: count }, (_, at) => `10.1.${at >> 8}.${at & 255}`);
const web = (count: number, maxMembers = 20) => pool("web", dips(count), { maxMembers });

/** The pool is stored before the level rises. Hosts run `backends` DIPs. */
function siteOf(backends: number, maxMembers = 20): Site {
  const site = new Site();
  site.bootstrap();
  const all = dips(backends);
  for (let at = 0; at < backends; at += 1_000) site.register(`host-${at}`, all.slice(at, at + 1_000));
  site.configure(web(2, maxMembers), vip("web", "198.51.100.1", { rules: ["tcp/80 -> web"] }));
  site.apply({ kind: "raise-level", level: LEVEL_OF.growingPools });
  return site;
}

const muxPool = (site: Site) => [...site.muxView.values()].find((item) => item.kind === "pool")!;
const muxSlots = (site: Site): number => maglevSize(muxPool(site).maxMembers);
/** Sizes of the tables of the first host, the newest first. */
const hostSlots = (site: Site): readonly number[] =>
  [...[...site.hostViews.values()][0]!.values()]
    .filter((item) => item.kind === "table")
    .sort((a, b) => b.revision - a.revision)
    .map(({ maxMembers }) => maglevSize(maxMembers));

function expectRestorable(site: Site): void {
  const restored = createStateMachine();
  restored.restore([...site.machine.snapshot()], site.index as LogIndex);
  expect(restored.digest()).toBe(site.machine.digest());
  expect(restored.muxDigest()).toBe(site.machine.muxDigest());
  for (const { hostId } of restored.hosts()) expect(restored.hostDigest(hostId)).toBe(site.machine.hostDigest(hostId));
}

test.each([
  {
    maxMembers: 20,
    counts: [20, 21, 163, 164, 655, 656, 1],
    slots: [2_039, 16_381, 16_381, 65_537, 65_537, 262_147, 262_147],
  },
  { maxMembers: 200, counts: [201, 327, 328, 3], slots: [32_749, 32_749, 65_537, 65_537] },
])("the table for $maxMembers members grows in steps, and never shrinks", ({ maxMembers, counts, slots }) => {
  const site = siteOf(2, maxMembers);
  const seen = counts.map((count) => {
    site.configure(web(count, maxMembers));
    expectRestorable(site);
    return muxSlots(site);
  });
  expect(seen).toEqual(slots);
});

test("hosts know a larger table before the MUXes use it, and keep the former one", () => {
  const site = siteOf(2); // the new members have no host, so the tables differ in their size alone
  site.applyObjects(web(200));
  expect([muxSlots(site), hostSlots(site)]).toEqual([2_039, [65_537, 2_039]]);
  expectRestorable(site);
  site.activate();
  expect([muxSlots(site), hostSlots(site)]).toEqual([65_537, [65_537, 2_039]]);
});

test("a higher maxMembers enlarges the table, and a lower one leaves it", () => {
  const site = siteOf(2);
  for (const maxMembers of [5_000, 1]) {
    site.configure(web(2, maxMembers));
    expect(muxSlots(site)).toBe(262_147);
    expectRestorable(site);
  }
});

test("guaranteed SNAT ports count the members beyond maxMembers", () => {
  const site = siteOf(2);
  const outbound = vip("out", "198.51.100.2", { outbound: ["web"] });
  if (outbound.object.kind !== "Vip") throw new Error("it is a Vip");
  const { spec } = outbound.object;
  site.configure({
    ...outbound,
    object: { kind: "Vip", spec: { ...spec, outbound: { ...spec.outbound!, minPorts: 1_024 } } },
  });
  expect(site.refused({ kind: "apply-objects", objects: [web(48)] }).message).toContain("for up to 48 members");
});

test("5,000 members have equal shares, and one more costs a host two lists and a MUX one", () => {
  const site = siteOf(5_000);
  site.configure(web(4_999));
  const marked = vi.spyOn(site.machine.inspect().projection, "memberChanged");
  site.applyObjects(web(5_000));
  for (const changes of site.last!.hostChanges.values()) {
    const sent = changes.flatMap((change) => (change.op === "upsert" ? change.item : []));
    expect(
      sent.filter(({ kind }) => kind === "table"),
      "the next one, and the one in use",
    ).toHaveLength(2);
    const encoded = sent.map((item) => ananta.v1.HostItem.encode(encodeHostItem(item)).finish());
    expect(encoded.reduce((sum, { length }) => sum + length, 0)).toBeLessThan(80_000);
  }
  site.activate();
  expect(new Set(marked.mock.calls.flat()).size, "members whose rows were computed again").toBe(1);
  expect(site.last?.muxChanges).toHaveLength(1);
  const shares = new Array<number>(5_000).fill(0);
  for (const owner of buildMaglevTable(muxSlots(site), muxPool(site).members).slots) shares[owner]!++;
  expect(new Set(shares)).toEqual(new Set([52, 53]));
});
