/** Addresses that VIPs may have: a setting of the Managers, checked for each request. */
import { expect, test } from "vitest";
import { AnantaError } from "../../../lib/core/errors.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { NO_ADDRESS } from "../../../lib/objects/vip.js";
import { checkVipPrefixes } from "../../../manager/api/objects/vip-prefixes.js";
import { smallSite, pool, vip } from "../state/fixture.js";

function refusal(allowed: readonly string[], ...objects: Parameters<typeof checkVipPrefixes>[0]): AnantaError | null {
  try {
    checkVipPrefixes(objects, allowed, smallSite().machine);
    return null;
  } catch (caught) {
    return AnantaError.from(caught);
  }
}

test("addresses inside the prefixes are accepted, of either family; without prefixes all are", () => {
  const both = ["203.0.113.0/24", "2001:db8:1::/48"];
  expect(refusal(both, vip("a", "203.0.113.9"), vip("b", "2001:db8:1::9"), pool("p", ["10.0.0.9"]))).toBeNull();
  expect(refusal([], vip("a", "192.0.2.200"))).toBeNull();
});

test("all other addresses are reported together, each with its object, and nothing is stored", () => {
  const error = refusal(["203.0.113.0/24"], vip("a", "203.0.113.9"), vip("b", "192.0.2.200"), vip("c", "2001:db8::9"));
  expect(error?.code).toBe("INVALID_ARGUMENT");
  const problems = JSON.parse(String(error?.facts["problems"])) as readonly { object: number; path: string }[];
  expect(problems.map(({ object, path }) => [object, path])).toEqual([
    [1, "spec.address"],
    [2, "spec.address"],
  ]);
});

test("each range of an AddressPool lies in one prefix, and so does an address that is chosen", () => {
  const addresses = (...ranges: readonly string[]): ApplyObject => ({
    ...pool("default", []),
    ref: { kind: "AddressPool", tenant: "default", name: "default" },
    object: { kind: "AddressPool", spec: { addresses: ranges, tenants: [], automatic: true, restSeconds: 0 } },
  });
  const chosen = vip("a", "203.0.113.9", { spec: { address: NO_ADDRESS } });
  const allowed = ["203.0.113.0/24"];
  expect(refusal(allowed, addresses("203.0.113.0/24"), chosen)).toBeNull();
  expect(refusal(allowed, addresses("203.0.112.9-203.0.113.9"), chosen)?.message).toMatch(
    /^objects\[0\] spec.addresses\[0\]: .*; objects\[1\] spec.address: 203.0.112.9 is in none/,
  );
});

test("a stored VIP may keep its address when it changes, but another one may not use it", () => {
  const allowed = ["203.0.113.0/24"];
  expect(refusal(allowed, vip("web", "198.51.100.1", { labels: { team: "a" } }))).toBeNull();
  expect(refusal(allowed, vip("web", "198.51.100.2"))).not.toBeNull();
  expect(refusal(allowed, vip("other", "198.51.100.1"))).not.toBeNull();
});
