/** Deliveries to a fenced pool that the rules accept, and deliveries that they must refuse. */
import { expect, test } from "vitest";
import { fencingViolation, type Handover, type SeenEpoch } from "./fenced-rules.js";

const read = (askedMs: number, epoch: number, dip: string): SeenEpoch => ({ askedMs, epoch, dip });
const data = (atMs: number, dip: string): Handover => ({ atMs, dip });
const READS = [
  read(10, 1, "a"),
  read(20, 2, "b"),
  read(30, 2, "b"),
  read(40, 3, "a"),
  read(50, 4, "b"),
  read(90, 4, "b"),
];

test("members get data in the order of their epochs, also if one gets none, or no read has shown one", () => {
  expect(fencingViolation([data(5, "a"), data(22, "b"), data(35, "a"), data(55, "b")], READS)).toBeNull();
  expect(fencingViolation([data(5, "a"), data(55, "b")], READS)).toBeNull();
  expect(
    fencingViolation([data(5, "a"), data(15, "c"), data(25, "b")], [read(10, 1, "a"), read(30, 3, "b")]),
  ).toBeNull();
});

test.each<[string, readonly Handover[]]>([
  ["the former member gets data after the next one", [data(5, "a"), data(22, "b"), data(23, "a")]],
  ["a member gets data before its epoch", [data(5, "a"), data(8, "b")]],
  ["a member without an epoch gets data", [data(5, "a"), data(60, "c")]],
])("it is refused that %s", (_, handovers) => {
  expect(fencingViolation(handovers, READS)).toContain("has no epoch");
});

test("it is refused that an epoch has two members", () => {
  expect(fencingViolation([], [read(10, 2, "a"), read(20, 2, "b")])).toBe("epoch 2 has the members a and b");
});
