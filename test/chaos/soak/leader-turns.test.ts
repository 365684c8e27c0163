import { expect, test } from "vitest";
import { LeaderTurns } from "./leader-turns.js";

const NODE_IDS = [1, 2, 3, 4, 5];
const MINUTE_MS = 60_000;

test("each Manager leads for three minutes, and the last one from then on", async () => {
  const leaders: number[] = [];
  const turns = new LeaderTurns(NODE_IDS, (nodeId) => Promise.resolve(leaders.push(nodeId)));
  for (let minute = 0; minute < 30; minute++) await turns.handOver(minute * MINUTE_MS);
  expect(leaders.join("")).toBe("111222333444".padEnd(30, "5"));
  expect(turns.missed()).toEqual([]);
});

test("a Manager is reported only if no transfer to it has succeeded", async () => {
  let minute = 0;
  const fails = (nodeId: number): boolean => nodeId === 3 || minute % 3 !== 1;
  const turns = new LeaderTurns(NODE_IDS, (nodeId) =>
    fails(nodeId) ? Promise.reject(new Error("too late")) : Promise.resolve(),
  );
  for (; minute < 12; minute++) await turns.handOver(minute * MINUTE_MS);
  expect(turns.missed()).toEqual(["manager-3 has not led: too late", "manager-5 has not led: its turn has not come"]);
});
