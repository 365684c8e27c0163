import { expect, test } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { whenInForce } from "../../../manager/api/in-force.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import { COMMAND_FORMAT_VERSION } from "../../../manager/state/commands/commands.js";
import { edge } from "../edge.js";
import { pool, poolRef } from "../state/fixture.js";

test("a deletion is in force when MUXes have it, not while it is being applied", async () => {
  const { site, replica, time } = edge();
  site.join("mux-1", "192.0.2.1");
  site.register("host-1", ["10.0.0.1"]);
  site.configure(pool("web", ["10.0.0.1"]));
  site.delete(poolRef("web"));
  const { machine } = site;
  const before = machine.appliedIndex;
  replica.muxSafeIndex.advance(before);
  const index = (before + 1) as LogIndex;
  const activate = { origin: null, command: { kind: "activate", upToIndex: before } } as const;
  const steps = machine.applying(
    {
      formatVersion: COMMAND_FORMAT_VERSION,
      clusterTimeMs: machine.clusterTimeMs,
      wallMs: 0,
      muxSafeIndex: before,
      commands: [activate],
    },
    index,
    () => undefined,
  );
  steps.next();
  expect([machine.object(poolRef("web")), machine.appliedIndex]).toEqual([null, before]);
  let isInForce: boolean | null = null;
  void whenInForce(replica, [{ ref: poolRef("web"), generation: 1, change: "deleted" }], 1_000).then(
    (is) => (isInForce = is),
  );
  await time.advance(10);
  expect(isInForce, "half of the entry").toBe(null);
  while (steps.next().done !== true) continue;
  await time.advance(10);
  expect(isInForce, "MUXes know nothing of it").toBe(null);
  replica.muxSafeIndex.advance(index);
  await time.advance(10);
  expect(isInForce).toBe(true);
});

test("a change that is taken back before MUXes used it is in force at once", async () => {
  const { site, replica, time } = edge();
  site.join("mux-1", "192.0.2.1");
  site.configure(pool("web", ["10.0.0.1"]));
  replica.muxSafeIndex.advance(site.machine.appliedIndex);
  site.applyObjects(pool("web", ["10.0.0.2"]));
  site.applyObjects(pool("web", ["10.0.0.1"]));
  let isInForce: boolean | null = null;
  void whenInForce(replica, [{ ref: poolRef("web"), generation: 3, change: "configured" }], 1_000).then(
    (is) => (isInForce = is),
  );
  await time.advance(10);
  expect(isInForce).toBe(true);
});

test("a deleted object that MUXes do not use is gone when its deletion is answered", async () => {
  const { site, replica, time } = edge();
  site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
  site.register("host-1", ["10.0.0.1", "10.0.0.2"]);
  const checked = validateDocument({
    apiVersion: "ananta/v1",
    kind: "MirrorSession",
    metadata: { name: "watch" },
    spec: { dip: "10.0.0.1", target: "10.0.0.2", until: "2026-05-01T13:00:00Z" },
  });
  if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
  const { ref } = checked.ok;
  site.applyObjects(checked.ok);
  site.delete(ref);
  let isInForce: boolean | null = null;
  void whenInForce(replica, [{ ref, generation: 1, change: "deleted" }], 1_000).then((is) => (isInForce = is));
  await time.advance(10);
  expect(isInForce, "it could not be applied again yet").toBe(null);
  let wasInTime: boolean | null = null;
  void whenInForce(replica, [{ ref, generation: 1, change: "deleted" }], 20).then((is) => (wasInTime = is));
  await time.advance(40);
  expect(wasInTime).toBe(false);
  site.activate();
  await time.advance(10);
  expect(isInForce).toBe(true);
  expect(site.applyObjects(checked.ok).ok).toBe(true);
});
