/** `ananta scope` for a VIP that no MUX has a BGP session for. A router may still have a stale or static route. */
import { expect, test } from "vitest";
import type { ServiceFacts } from "../../cli/scope/facts.js";
import { judge } from "../../cli/scope/diagnosis.js";

const SERVICE: ServiceFacts = {
  vip: { tenant: "default", name: "web" },
  notAnnounced: "no MUX can announce 203.0.113.10: lb has no BGP session for it",
  lacksSessions: true,
  ports: ["TCP port 80"],
  rule: "",
  pool: "",
  members: [],
  isAllDown: false,
  leftOut: 0,
};

test.each([
  ["silent", "not-announced"],
  ["refused", "wrong-vip-port"],
] as const)("a connection that ends as %s has the cause %s", (result, cause) => {
  const tested = { source: "198.51.100.2", sourcePort: 40_000, result, tookMs: 1, flow: null };
  expect(judge(SERVICE, [tested]).cause?.cause).toBe(cause);
});
