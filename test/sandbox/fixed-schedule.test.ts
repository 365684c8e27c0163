import { describe, expect, it } from "vitest";
import { FixedSchedule } from "../../sandbox/fixed-schedule.js";

describe("the schedule of a requester", () => {
  it("has a fixed period, whatever the duration of an answer", () => {
    const turns = new FixedSchedule(1_040, 160);
    expect(turns.untilNextMs(1_000)).toBe(40);
    expect(turns.untilNextMs(1_047)).toBe(153);
    expect(turns.untilNextMs(1_199)).toBe(1);
  });

  it("skips times during a wait for an answer, and keeps its phase afterwards", () => {
    const turns = new FixedSchedule(1_040, 160);
    expect(turns.untilNextMs(1_040 + 5 * 160 + 30)).toBe(130);
  });

  it("is always due without a period", () => {
    const turns = new FixedSchedule(1_040, 0);
    expect([turns.untilNextMs(1_000), turns.untilNextMs(1_040), turns.untilNextMs(9_999)]).toEqual([40, 0, 0]);
  });
});
