/** Histories with a backup and a restore: what it may undo, and what it may not. */
import { describe, expect, test } from "vitest";
import type { Action, History, Operation, Outcome, RangeOwner } from "./history.js";
import { decodeHistory, encodeHistory } from "./history-lines.js";
import { judge } from "./judge.js";

/** The third item is the time in ms before the operation. */
type Step = readonly [action: Action, outcome: Outcome, pauseMs?: number];

const QUARANTINE_MS = 120_000;
const FIRST = 1e12;
const VIP = "203.0.113.10";
const RANGE = `${VIP}/tcp/128`;
const object = "BackendPool/default/web";

/** The operations follow each other. */
function historyOf(steps: readonly Step[]): History {
  let nowMs = 0;
  const operations = steps.map(([action, outcome, pauseMs = 0], id): Operation => {
    const callMs = (nowMs += pauseMs + 10);
    const returnMs = outcome.kind === "unknown" ? null : callMs + 5;
    return { id, client: "one", origin: null, callMs, returnMs, action, outcome };
  });
  return { source: "test", seed: "1", quarantineMs: QUARANTINE_MS, operations };
}

const passes = (...steps: readonly Step[]): boolean =>
  judge(decodeHistory(encodeHistory(historyOf(steps)))).linearizable;

const BACKUP: Step = [{ kind: "backup" }, { kind: "done" }];
const restore = (...ranges: string[]): Step => [{ kind: "restore", firstGeneration: FIRST, ranges }, { kind: "done" }];
const apply = (value: string): Action => ({ kind: "object-apply", object, value, generation: 0 });
const write = (value: string, generation: number): Step => [
  apply(value),
  { kind: "changed", change: generation === 1 ? "created" : "configured", generation },
];
const read = (value: string, generation: number): Step => [
  { kind: "object-get", object },
  { kind: "read", found: generation === 0 ? null : { value, generation } },
];
const grant = (dip: string, pauseMs = 0): Step => [
  { kind: "snat-allocate", dip },
  { kind: "granted", ranges: [RANGE] },
  pauseMs,
];
const release = (dip: string): Step => [{ kind: "snat-release", dip, ranges: [RANGE] }, { kind: "released" }];
const list = (owner: RangeOwner | null): Step => [
  { kind: "snat-list", vips: [VIP] },
  { kind: "listed", owners: new Map(owner === null ? [] : [[RANGE, owner]]) },
];

describe("after a restore, an object", () => {
  const BEFORE = [write("a", 1), write("b", 2), BACKUP, write("c", 3)];

  test("has the value of the backup under a new generation, or is gone if it is newer", () => {
    expect(passes(...BEFORE, restore(), read("b", FIRST + 2), write("d", FIRST + 3))).toBe(true);
    expect(passes(BACKUP, write("a", 1), restore(), read("", 0))).toBe(true);
  });

  test("has no value from before or after the backup", () => {
    expect(passes(...BEFORE, restore(), read("a", FIRST + 1))).toBe(false);
    expect(passes(...BEFORE, restore(), read("c", FIRST + 3))).toBe(false);
  });

  test("has no generation that was in use before", () => {
    expect(passes(...BEFORE, restore(), read("b", 2))).toBe(false);
    expect(passes(...BEFORE, restore(), write("d", FIRST + 3), restore(), read("b", FIRST + 2))).toBe(false);
  });

  test("is not changed by a request from before", () => {
    expect(passes(...BEFORE, [apply("late"), { kind: "unknown" }], restore(), read("late", FIRST + 3))).toBe(false);
  });
});

describe("after a restore, a range", () => {
  test("stays with the owner that has declared it", () => {
    expect(passes(BACKUP, grant("a"), restore(RANGE), list({ dip: "a", state: "owned" }), release("a"))).toBe(true);
    expect(passes(BACKUP, grant("a"), restore(RANGE), list(null))).toBe(false);
    expect(passes(BACKUP, grant("a"), restore(RANGE), grant("b", QUARANTINE_MS))).toBe(false);
  });

  test("that was released may be listed as free, and still rests", () => {
    const before = [BACKUP, grant("a"), release("a"), restore(), list(null)];
    expect(passes(...before, grant("b", QUARANTINE_MS))).toBe(true);
    expect(passes(...before, grant("b"))).toBe(false);
  });

  test("does not return to an owner that has released it", () => {
    expect(passes(grant("a"), BACKUP, release("a"), restore(), list({ dip: "a", state: "owned" }))).toBe(false);
  });
});
