/** Records of watchers that the rules accept, and records that they must refuse. */
import { expect, test } from "vitest";
import { type Change, type WatchRecord, watchViolation } from "./watch-rules.js";

const change = (index: number, name: string, generation: number, clusterEpoch = 1): Change => ({
  clusterEpoch,
  index,
  name,
  generation,
  weight: generation,
});
const CHANGES = [
  change(10, "a", 1),
  change(20, "a", 2),
  change(30, "b", 1),
  change(40, "a", 3),
  change(1_010, "a", 1_003, 2),
];

const stream = (fromIndex: number): WatchRecord => ({ kind: "stream", fromIndex });
const progress = (index: number): WatchRecord => ({ kind: "progress", index });
const event =
  (kind: "added" | "modified" | "deleted") =>
  (index: number, name: string, generation: number, weight = generation): WatchRecord => ({
    kind,
    index,
    name,
    generation,
    weight,
  });
const [added, modified, deleted] = [event("added"), event("modified"), event("deleted")];
const RESTORE: WatchRecord = { kind: "restore", clusterEpoch: 2 };
const LISTED = [stream(0), added(0, "a", 1), progress(15)];

test.each<[string, readonly WatchRecord[]]>([
  ["every change", [modified(20, "a", 2), added(30, "b", 1), modified(40, "a", 3), progress(50)]],
  ["a resume that repeats an event", [modified(20, "a", 2), stream(19), modified(20, "a", 2), added(30, "b", 1)]],
  ["a replay with the current state", [stream(15), modified(20, "a", 3), added(30, "b", 1), modified(40, "a", 3)]],
  ["a new listing", [stream(15), stream(0), added(0, "a", 3), added(0, "b", 1), progress(45)]],
  ["a new listing after a restore", [RESTORE, stream(15), stream(0), added(0, "a", 1_002), progress(1_005)]],
])("a watcher may get %s", (_, records) => {
  expect(watchViolation([...LISTED, ...records], CHANGES)).toBeNull();
});

test.each<[string, readonly WatchRecord[]]>([
  ["missed generation 2 of a", [added(30, "b", 1)]],
  ["missed generation 1 of b", [modified(20, "a", 2), stream(20), modified(40, "a", 3)]],
  ["missed generation 1 of a", [stream(0), progress(15)]],
  ["missed generation 1003 of a", [RESTORE, stream(0), added(0, "a", 1_002), progress(1_010)]],
  ["a went back from generation 3 to 2", [modified(20, "a", 3), modified(20, "a", 2)]],
  ["a went back from generation 2 to 1", [modified(20, "a", 2), stream(20), modified(20, "a", 1)]],
  ["the index went back", [modified(20, "a", 2), progress(18)]],
  ["a was added twice", [added(15, "a", 1)]],
  ["a was reported as deleted", [deleted(16, "a", 1)]],
  ["a content that was not written", [modified(20, "a", 2, 7)]],
  ["after a restore", [RESTORE, stream(15), progress(1_005)]],
])("a watcher's record is refused: %s", (problem, records) => {
  expect(watchViolation([...LISTED, ...records], CHANGES)).toContain(problem);
});
