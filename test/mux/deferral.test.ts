import { describe, expect, it } from "vitest";
import { Deferral } from "../../mux/kernel/deferral.js";
import type { MuxProgram } from "../../mux/kernel/mux-program.js";

describe("the deferral to the filters of a former process", () => {
  type Step = readonly [atMs: number, what: "look" | "takeOver" | "no filters"];

  it.each<[string, boolean, readonly Step[], MuxProgram["defers"]]>([
    [
      "waits for the tables",
      false,
      [
        [0, "look"],
        [60_000, "look"],
      ],
      "DEFERS_ALL",
    ],
    [
      "goes on to the next step if the process has tables, and takes no VIP",
      true,
      [
        [0, "look"],
        [15_000, "look"],
      ],
      "DEFERS_UNKNOWN",
    ],
    ["ends with the filters", true, [[0, "no filters"]], "DEFERS_NOTHING"],
    ["ends with the first VIP if they have no traffic", false, [[0, "takeOver"]], "DEFERS_NOTHING"],
    [
      "else leaves them their connections",
      true,
      [
        [0, "look"],
        [9_000, "takeOver"],
        [23_000, "look"],
      ],
      "DEFERS_UNKNOWN",
    ],
    [
      "for 15 s",
      true,
      [
        [0, "takeOver"],
        [9_000, "takeOver"],
        [15_000, "look"],
      ],
      "DEFERS_NOTHING",
    ],
  ])("%s", (_, hasDeferred, steps, expected) => {
    const program = { defers: "DEFERS_NOTHING" as MuxProgram["defers"], hasDeferred };
    const deferral = new Deferral(program);
    deferral.begin();
    for (const [atMs, what] of steps)
      if (what === "takeOver") deferral.takeOver(atMs);
      else deferral.look(atMs, () => what === "look");
    expect(program.defers).toBe(expected);
  });
});
