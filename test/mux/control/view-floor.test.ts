import { describe, expect, it } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import type { Position } from "../../../lib/dataplane/projection-receiver.js";
import { ViewFloor } from "../../../mux/control/view-floor.js";

const at = (clusterEpoch: number, index: number): Position => ({ clusterEpoch, index: index as LogIndex });

function floorAt(position: Position): ViewFloor {
  const floor = new ViewFloor();
  floor.set(position);
  return floor;
}

describe("a MUX that starts with a view on its disk", () => {
  it.each([
    ["an older index", at(2, 99), false],
    ["an older epoch", at(1, 500), false],
    ["the same index", at(2, 100), true],
    ["a lower index after a restore", at(3, 1), true],
  ])("gets a view of %s", (_name, view, isTaken) => {
    const floor = floorAt(at(2, 100));
    expect([floor.admit(view), floor.hasRefused]).toEqual([isTaken, !isTaken]);
  });

  it("takes an older view once a majority has worked for five seconds without a gap", () => {
    const floor = floorAt(at(1, 100));
    floor.beat(0, 0);
    floor.beat(2_000, 4_000);
    floor.beat(0, 5_000);
    floor.beat(0, 9_999);
    expect(floor.admit(at(1, 99))).toBe(false);
    floor.beat(0, 10_000);
    expect([floor.admit(at(1, 99)), floor.hasRefused]).toEqual([true, false]);
  });
});
