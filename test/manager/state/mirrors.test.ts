/** Mirror sessions in the replicated state: the rows that hosts get, and what is refused. */
import { beforeEach, expect, test } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { FEATURE_LEVEL_MAX } from "../../../lib/core/feature-level.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { commandFormatOf } from "../../../manager/state/commands/commands.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { Site } from "./fixture.js";

const UNTIL = "2026-05-01T13:00:00Z";

function session(name: string, dip: string, target: string, tenant = "default"): ApplyObject {
  const spec = { dip, target, until: UNTIL };
  const checked = validateDocument({
    apiVersion: "ananta/v1",
    kind: "MirrorSession",
    metadata: { name, tenant },
    spec,
  });
  if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
  return checked.ok;
}

let site: Site;
beforeEach(() => {
  site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level: FEATURE_LEVEL_MAX });
  site.register("host-1", ["10.0.0.1", "10.0.0.2"]);
  site.register("host-2", ["10.0.0.3"]);
});

/** Keys of the rows about mirror sessions, by host. */
const rows = (): readonly (readonly string[])[] =>
  [...site.hostViews.values()].map((view) => [...view.keys()].filter((key) => key.startsWith("mirror")).sort());

const refusalOf = (...objects: readonly ApplyObject[]): string => {
  const result = site.apply({ kind: "apply-objects", objects });
  return result.ok ? "" : result.message;
};

test("the hosts of both backends get their rows at once, and lose them with the deletion", () => {
  site.applyObjects(session("watch", "10.0.0.1", "10.0.0.3"));
  expect(rows()).toEqual([["mirror/1"], ["mirror-source/3/10.0.0.1"]]);
  site.apply({
    kind: "delete-objects",
    objects: [{ ref: session("watch", "10.0.0.1", "10.0.0.3").ref, expectedGeneration: null }],
  });
  expect(rows()).toEqual([[], []]);
});

test("the rows follow a change of the session, and a backend that moves", () => {
  site.applyObjects(session("watch", "10.0.0.1", "10.0.0.3"));
  site.applyObjects(session("watch", "10.0.0.2", "10.0.0.3"));
  expect(rows()).toEqual([["mirror/2"], ["mirror-source/3/10.0.0.2"]]);
  site.register("host-1", ["10.0.0.1"], [], "second");
  site.register("host-2", ["10.0.0.3", "10.0.0.2"], [], "second");
  expect(rows()).toEqual([[], ["mirror-source/3/10.0.0.2", "mirror/2"]]);
  site.register("host-2", ["10.0.0.2"], [], "third");
  expect(rows(), "it waits for a host of its target").toEqual([[], []]);
  site.register("host-1", ["10.0.0.1", "10.0.0.3"], [], "third");
  expect(rows()).toEqual([["mirror-source/3/10.0.0.2"], ["mirror/2"]]);
});

test("copies stay inside the tenant, and are never copied again", () => {
  expect(refusalOf(session("out", "10.0.0.1", "198.51.100.9"))).toContain(
    "198.51.100.9 is no machine of tenant default",
  );
  expect(refusalOf(session("out", "10.0.0.1", "10.0.0.3", "other"))).toContain(
    "10.0.0.1 is no machine of tenant other",
  );
  site.applyObjects(session("watch", "10.0.0.1", "10.0.0.3"));
  expect(refusalOf(session("b", "10.0.0.1", "10.0.0.2"))).toContain("is about 10.0.0.1 already");
  expect(refusalOf(session("b", "10.0.0.3", "10.0.0.2"))).toContain("10.0.0.3 gets the copies of");
  expect(refusalOf(session("b", "10.0.0.2", "10.0.0.1"))).toContain("copies the packets of 10.0.0.1");
  expect(refusalOf(session("a", "10.0.0.2", "10.0.0.3"), session("b", "10.0.0.2", "10.0.0.3"))).toContain("already");
  expect(refusalOf(session("watch", "10.0.0.1", "10.0.0.3")), "unchanged").toBe("");
});

test("the order of a request does not matter, also beside unchanged sessions", () => {
  const known = session("a", "10.0.0.1", "10.0.0.3");
  site.applyObjects(known);
  const added = {
    reverse: session("b", "10.0.0.3", "10.0.0.1"),
    chain: session("b", "10.0.0.3", "10.0.0.2"),
    twin: session("b", "10.0.0.1", "10.0.0.2"),
  };
  for (const [name, other] of Object.entries(added)) {
    const refusal = refusalOf(known, other);
    expect(refusal, name).toContain("MirrorSession default/b: ");
    expect(refusalOf(other, known), name).toBe(refusal);
  }
  expect(rows()).toEqual([["mirror/1"], ["mirror-source/3/10.0.0.1"]]);
  expect(refusalOf(session("b", "10.0.0.2", "10.0.0.3"), known)).toBe("");
});

// Refusals are stored for repeated requests, so a difference here is a difference of the replicated state.
test("a replica that starts from a snapshot refuses with the same words", () => {
  site.applyObjects(session("b", "10.0.0.1", "10.0.0.3"));
  site.applyObjects(session("a", "10.0.0.2", "10.0.0.3"));
  const restored = createStateMachine();
  restored.restore(site.machine.snapshot(), site.machine.appliedIndex);
  const batch = {
    formatVersion: commandFormatOf(FEATURE_LEVEL_MAX),
    clusterTimeMs: site.nowMs,
    wallMs: 0,
    muxSafeIndex: 0 as LogIndex,
    commands: [
      {
        origin: { session: "operator", sequence: 1 },
        command: { kind: "apply-objects", objects: [session("c", "10.0.0.3", "10.0.0.1")] },
      },
    ],
  } as const;
  const index = (site.machine.appliedIndex + 1) as LogIndex;
  expect(restored.apply(batch, index).results).toEqual(site.machine.apply(batch, index).results);
  expect(restored.digest()).toBe(site.machine.digest());
});
