/** Which hook a MUX chooses for an interface. */
import { expect, it } from "vitest";
import { planIo } from "../../mux/io/io-plan.js";

const FULL = { isNative: true };

it.each([
  ["a NIC", "auto", "", 1_500, FULL, "native"],
  ["a NIC of which an older kernel says nothing", "auto", "", 1_500, null, "native"],
  ["a NIC without XDP", "auto", "", 1_500, { isNative: false }, "tc"],
  ["a NIC with jumbo frames", "auto", "", 9_000, FULL, "tc"],
  ["a VLAN on an older kernel", "auto", "vlan", 1_500, null, "tc"],
  ["a NIC", "tc", "", 1_500, FULL, "tc"],
  ["a bond", "xdp", "bond", 1_500, FULL, "generic"],
  ["a NIC with jumbo frames", "xdp", "", 9_000, FULL, "generic"],
] as const)("%s with io.hook %s", (_, hook, kind, mtuBytes, xdp, expected) => {
  const { mode, reason } = planIo(hook, { kind, mtuBytes }, xdp);
  expect(mode).toBe(expected);
  expect(reason === null).toBe(mode === "native");
});
