import { expect, it } from "vitest";
import { AgentLateness } from "../../../mux/hosts/agent-lateness.js";

/** Returns the state after each answer. They are 200 ms apart. */
function statesAfter(...answers: readonly (number | null)[]): readonly string[] {
  const lateness = new AgentLateness();
  return answers.map((lateMs, at) => {
    lateness.answered(lateMs, 200 * at);
    return lateness.state(200 * at);
  });
}

it("takes an agent for working until it is a second late, and for stalled after five", () => {
  expect(statesAfter(null, 999, 1_000, 4_999, 5_000)).toEqual(["working", "working", "late", "late", "stalled"]);
});

it("takes an agent without a process for late at first, so that others which have died with it are noticed", () => {
  expect(statesAfter(Infinity, Infinity, Infinity)).toEqual(["late", "late", "missing"]);
});

it.each([6_000, Infinity])("waits for other agents when one returns that was %d ms late", (lateMs) => {
  expect(statesAfter(lateMs, null, null, null, null, null).slice(1)).toEqual([
    ...Array<string>(4).fill("late"),
    "working",
  ]);
});
