import { beforeEach, expect, it, vi } from "vitest";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { DEADLINE_MS, eventually, Unreachable, until } from "./until.js";

let nowMs = 0;
beforeEach(() => void vi.spyOn(nodeClock, "nowMs").mockImplementation(() => nowMs));

it("returns the first result that is not false, null or undefined", async () => {
  const results = [false, null, undefined, 0, 1];
  expect(await until(() => results.shift())).toBe(0);
});

it("repeats an assertion until it holds", async () => {
  let looks = 0;
  await eventually(() => expect(++looks).toBe(3));
  expect(looks).toBe(3);
});

it("names what it waited for at the deadline, with the last error as the cause", async () => {
  const cause = new Error("refused");
  const waiting = until("a leader", () => {
    nowMs += DEADLINE_MS;
    throw cause;
  });
  await expect(waiting).rejects.toMatchObject({ message: "waited 180 s for a leader", cause });
});

it("looks once more if the deadline passes during a look", async () => {
  const results = [false, true];
  const slow = (): boolean | undefined => {
    nowMs += 2 * DEADLINE_MS;
    return results.shift();
  };
  expect(await until(slow)).toBe(true);
});

it("ends at once if the state cannot be reached any more", async () => {
  const probe = vi.fn(() => Promise.reject(new Unreachable("the site has ended")));
  await expect(until(probe)).rejects.toThrow("the site has ended");
  expect(probe).toHaveBeenCalledOnce();
});
