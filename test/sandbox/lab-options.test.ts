import { expect, test } from "vitest";
import { parseOptions } from "../lab/options.js";

test("the lab refuses a number of MUXes for a site that is up already", () => {
  expect(parseOptions(["up", "--muxes", "4"])).toMatchObject({ verb: "up", muxes: 4 });
  expect(parseOptions(["check", "--muxes=4"])).toEqual({
    problem: "check uses the site as it is; --muxes belongs to up",
  });
});

test("the lab takes a seed and a number of changes only where it runs checks", () => {
  expect(parseOptions(["random", "--seed", "0", "--changes=200"])).toMatchObject({ seed: 0, changes: 200 });
  expect(parseOptions(["up", "--seed=7"])).toEqual({ problem: "up runs no checks; --seed belongs to check" });
  expect(parseOptions(["--changes", "0"])).toEqual({ problem: '--changes needs a whole number in 1..500, not "0"' });
});

test("the lab takes the seed of an order only where it runs checks", () => {
  expect(parseOptions(["--shuffle", "7"])).toMatchObject({ shuffle: 7, seed: null, words: [] });
  expect(parseOptions(["down", "--shuffle=7"])).toEqual({ problem: "down runs no checks; --shuffle belongs to check" });
  expect(parseOptions(["--shuffle"])).toEqual({ problem: '--shuffle needs a whole number in 0..4294967295, not ""' });
});
