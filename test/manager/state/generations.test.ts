/** Earlier generations of objects: exact, small, bounded, and the same on a replica that starts from a snapshot. */
import { expect, test } from "vitest";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { createRandom } from "../../../lib/core/random.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { changesOf } from "../../../manager/history/changes.js";
import { createStateMachine } from "../../../manager/state/create-state-machine.js";
import { Generations, GENERATIONS_MAX } from "../../../manager/state/generations.js";
import type { AnyStoredObject } from "../../../manager/state/objects.js";
import { testSeed } from "../../kit/virtual-world.js";
import { pool, poolRef, type Site, smallSite } from "./fixture.js";

const dips = (count: number): string[] => Array.from({ length: count }, (_, at) => `10.9.${at >> 8}.${at & 255}`);
const stored = ({ ref, labels, object }: ApplyObject, generation: number) =>
  ({ ref, labels, spec: object.spec, generation }) as AnyStoredObject;

function siteAt(level: number): Site {
  const site = smallSite();
  for (let next = 2; next <= level; next++) site.apply({ kind: "raise-level", level: next });
  return site;
}

test("the last ten generations come back as they were written, also from a snapshot", () => {
  const random = createRandom(testSeed("generations"));
  const site = siteAt(LEVEL_OF.generations);
  const written = Array.from({ length: 25 }, (_, at) => {
    const members = dips(12).filter(() => random.below(5) > 0);
    members.push(...members.splice(random.below(8), 2)); // another order
    return pool("own", members, { labels: { at: String(at) }, spec: { failoverPercent: random.below(3) } });
  });
  for (const object of written.slice(0, 20)) site.configure(object);
  const restored = createStateMachine();
  restored.restore(site.machine.snapshot(), site.machine.appliedIndex);
  expect(restored.digest()).toBe(site.machine.digest());
  for (const machine of [site.machine, restored]) {
    expect(machine.earlierGenerations(poolRef("own"))).toEqual([19, 18, 17, 16, 15, 14, 13, 12, 11, 10]);
    for (const [at, { labels, object }] of written.entries()) {
      const version = machine.objectVersion(poolRef("own"), at + 1);
      const isKept = at < 20 && at >= 19 - GENERATIONS_MAX;
      expect(version && [version.labels, version.spec]).toEqual(isKept ? [labels, object.spec] : null);
    }
  }
});

test("a deleted object leaves no generations to a new one of its name", () => {
  const site = siteAt(LEVEL_OF.generations);
  for (const count of [1, 2, 3]) site.configure(pool("own", dips(count)));
  site.delete(poolRef("own"));
  site.activate();
  expect(site.machine.inspect().generations.all()).toEqual([]);
});

test("lower feature levels keep none, because their snapshots have no place for them", () => {
  const site = siteAt(LEVEL_OF.generations - 1);
  for (const count of [1, 2]) site.configure(pool("own", dips(count)));
  expect(site.machine.inspect().generations.all()).toEqual([]);
});

test("a change of two of 5,000 members takes some hundred bytes", () => {
  const table = new Generations();
  const fewer = dips(5_000).filter((_, at) => at !== 7 && at !== 4_000);
  table.replaced(stored(pool("own", dips(5_000)), 1), stored(pool("own", fewer), 2));
  expect(table.all().map(({ text }) => text.length < 600)).toEqual([true]);
});

test("in a full table, the tenant that has most loses its oldest generations", () => {
  const table = new Generations(5_000);
  const version = (tenant: string, generation: number) =>
    stored(pool("own", generation % 2 === 0 ? [] : dips(20), { tenant }), generation);
  table.replaced(version("shop", 1), version("shop", 2));
  for (let at = 1; at < 10; at++) table.replaced(version("bank", at), version("bank", at + 1));
  expect(table.of(version("shop", 2))).toEqual([1]);
  expect(table.of(version("bank", 10))).toEqual([9, 8]);
  expect(table.all()).toHaveLength(3);
});

test("the history has the first fields of each change, also of two changes in one entry", () => {
  const site = siteAt(LEVEL_OF.generations);
  site.configure(pool("own", dips(1)));
  const commands = [pool("own", dips(1), { labels: { a: "b" } }), pool("own", dips(20))].map(
    (object) => ({ kind: "apply-objects", objects: [object] }) as const,
  );
  const submitted = commands.map((command) => ({ origin: null, command }));
  const [first, second] = changesOf(site.applyAll(commands), submitted, 0, site.machine);
  expect(first).toMatchObject({ fields: [{ path: "metadata.labels.a", before: "", after: '"b"' }], moreFields: 0 });
  expect(second?.fields?.[1]).toMatchObject({ path: "spec.members[10.9.0.1]", before: "" });
  expect([second?.fields?.length, second?.moreFields]).toEqual([7, 13]);
});
