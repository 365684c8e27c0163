/** Replicas compare the digests of their states at the same log indexes. */
import { expect, test } from "vitest";
import type { LogIndex } from "../../lib/core/brands.js";
import { CHECKPOINT_ENTRIES, StateCheckpoints } from "../../manager/state-checkpoints.js";
import { silentLog } from "../kit/silent-log.js";
import { virtualTime } from "../kit/virtual-time.js";

const INDEX = CHECKPOINT_ENTRIES as LogIndex;

/** Returns the messages with which a replica ends whose digest is "a", in a cluster of five. */
async function endedWith(others: readonly string[], index = INDEX): Promise<readonly string[]> {
  const { clock, time } = virtualTime();
  const errors: string[] = [];
  const checkpoints = new StateCheckpoints({
    clock,
    log: silentLog,
    digest: () => Promise.resolve("a"),
    others: () => Promise.resolve(others.map((digest) => ({ index, digest }))),
    voterCount: () => 5,
    failed: ({ message }) => errors.push(message),
  });
  checkpoints.applied((INDEX - 1) as LogIndex);
  expect(checkpoints.newest).toBeNull();
  checkpoints.applied(INDEX);
  await time.advance(61_000);
  expect(checkpoints.newest).toEqual({ index: INDEX, digest: "a" });
  checkpoints.stop();
  return errors;
}

test("a replica ends when a majority has another digest", async () => {
  expect(await endedWith(["b", "b", "b", "a"])).toEqual([
    `the state differs from that of 3 other replicas at index ${INDEX}`,
  ]);
});

test("a replica continues while no majority has another digest", async () => {
  expect(await endedWith(["a", "a", "a", "b"])).toEqual([]);
  expect(await endedWith(["b", "b"])).toEqual([]);
  expect(await endedWith(["b", "c", "b", "c"])).toEqual([]);
});

test("checkpoints at other indexes are ignored", async () => {
  expect(await endedWith(["b", "b", "b", "b"], (INDEX * 2) as LogIndex)).toEqual([]);
});
