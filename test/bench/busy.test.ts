import { expect, test } from "vitest";
import { callsIn, HARM_NAMES, HARMS, sharesOf, skewPercent } from "./busy/figures.js";

const printed = (...lines: readonly string[]) => callsIn(["started", ...lines, "ended\n"].join("\n"));

test.each([
  ["request IPv4 answered web1 40000 5 0 999 0", []],
  ["request IPv4 answered web1 40000 5 0 1001 0", ["late"]],
  ["request IPv6 cut web1 40000 5 0 10000 0", ["failed"]],
  ["dns IPv6 timeout - 40000 5 0 10000 0", ["failed"]],
  ["outbound IPv4 wrong partner 40000 5 0 1 0", ["failed"]],
  ["download IPv4 refused - 40000 5 0 1 0", ["failed"]],
  ["download IPv4 cut web1 40000 5 0 1 3000", ["broken"]],
  ["download IPv4 answered web1 40000 5 0 1 3000", ["paused"]],
])("the call %s counts as %j", (line, harms) => {
  expect(HARM_NAMES.filter((harm) => printed(line).some(HARMS[harm]))).toEqual(harms);
});

test("the output of a client that has ended early is refused", () => {
  expect(() => callsIn("started\nclient: open a socket: Too many open files\n")).toThrow("Too many open files");
});

test("even shares in one family do not hide a member without calls in the other", () => {
  const calls = printed(...["IPv4 answered a", "IPv4 answered b", "IPv6 answered a"].map((part) => `request ${part}`));
  expect(skewPercent(sharesOf(calls, ["a", "b"]))).toBe(100);
  expect(skewPercent([[90, 110]])).toBe(10);
  expect(skewPercent([[0, 0]])).toBe(100);
});
