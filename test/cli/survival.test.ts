/** `status` counts servers, and not Managers. */
import { expect, test } from "vitest";
import { survivalOf } from "../../cli/status/survival.js";

test.each([
  ["a b c", []],
  ["a a b", ["a"]],
  ["a a a", ["a"]],
  ["a a b b c", []],
  ["a b b b c", ["b"]],
  ["a a b b", ["a", "b"]],
])("with Managers on the nodes %s, changes need %j", (nodes, needed) => {
  const replicas = nodes.split(" ").map((serverName, at) => ({
    address: `ananta-manager-${at}:7400`,
    membership: "voter",
    answer: { serverName, notVoting: "" },
  }));
  const view = { replicas, muxes: [], hosts: [] } as unknown as Parameters<typeof survivalOf>[0];
  expect(survivalOf(view).changes).toEqual(needed);
});
