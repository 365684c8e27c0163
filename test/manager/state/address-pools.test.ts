/** Addresses that the log chooses for Vips, and section "Addresses of pools" of docs/reference/messages.md. */
import { describe, expect, test } from "vitest";
import type { LogIndex } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import { addressOf } from "../../../lib/objects/chosen-address.js";
import type { ApplyObject, ObjectKind } from "../../../lib/objects/kinds.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { provokeAll } from "../messages/document.js";
import { pool, type Site, smallSite, vipRef } from "./fixture.js";

/** `path` is "name" or "tenant/name". */
function object(kind: ObjectKind, path: string, spec: object): ApplyObject {
  const [name, tenant] = path.split("/").reverse();
  const checked = validateDocument({ apiVersion: "ananta/v1", kind, metadata: { name, tenant }, spec });
  if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
  return checked.ok;
}
const vip = (path: string, spec: object = {}) => object("Vip", path, spec);
const addresses = (name: string, list: string, spec: object = {}) =>
  object("AddressPool", name, { addresses: list.split(" "), ...spec });

function siteWith(...objects: readonly ApplyObject[]): Site {
  const site = smallSite();
  site.apply({ kind: "raise-level", level: LEVEL_OF.addressPools });
  if (objects.length > 0) site.configure(...objects);
  return site;
}

/** Applies the objects, and returns the chosen addresses. A dry run must have named the same. */
function choose(site: Site, ...objects: readonly ApplyObject[]): readonly string[] {
  const foreseen = site.machine.withAddresses(objects).map(addressOf);
  const outcomes = site.ok("objects-applied", { kind: "apply-objects", objects }).objects;
  site.activate();
  outcomes.forEach(({ address }, at) => expect(address ?? foreseen[at]).toBe(foreseen[at]));
  return outcomes.flatMap(({ address }) => address ?? []);
}

function remove(site: Site, name: string, tenant?: string): Site {
  expect(site.delete(vipRef(name, tenant)).ok).toBe(true);
  site.activate();
  return site;
}

function usage(site: Site, name: string): readonly string[] {
  const stored = site.machine.inspect().objects.get({ kind: "AddressPool", tenant: "default", name });
  return site.machine
    .addressUsage(stored!.spec)
    .map(({ family, total, used, resting, free }) => `${family} ${total}: ${used} used, ${resting} rest, ${free} free`);
}

describe("the choice", () => {
  test("takes the lowest free addresses, around those that the same request names", () => {
    const site = siteWith();
    const request = [vip("a"), vip("b"), vip("c", { address: "203.0.113.51" }), pool("p", ["203.0.113.52"])];
    const own = addresses("default", "203.0.113.50-203.0.113.53 203.0.113.7");
    expect(choose(site, ...request, own, vip("d"))).toEqual(["203.0.113.50", "203.0.113.53", "203.0.113.7"]);
    expect(usage(site, "default")).toEqual(["ipv4 5: 4 used, 0 rest, 0 free"]);
  });

  test("stays over later applies, also when its pool shrinks or is deleted", () => {
    const own = addresses("default", "203.0.113.50-203.0.113.59");
    const site = siteWith(own, vip("a"), vip("b"));
    site.configure(addresses("default", "203.0.113.55"));
    expect(site.ok("objects-applied", { kind: "apply-objects", objects: [vip("b")] }).objects).toMatchObject([
      { change: "unchanged", address: "203.0.113.51" },
    ]);
    expect(site.delete(own.ref).ok).toBe(true);
    site.activate();
    expect(choose(site, vip("a", { description: "changed" }))).toEqual(["203.0.113.50"]);
  });

  test.each([
    ["203.0.113.8/30", ["203.0.113.9", "203.0.113.10"]],
    ["203.0.113.8/31", ["203.0.113.8", "203.0.113.9"]],
    ["203.0.113.255-203.0.114.0", ["203.0.113.255", "203.0.114.0"]],
    ["2001:db8::/126", ["2001:db8::1", "2001:db8::2", "2001:db8::3"]],
    ["2001:db8::ffff-2001:db8::1:0", ["2001:db8::ffff", "2001:db8::1:0"]],
  ])("gives from %s exactly %j", (range, expected) => {
    const site = siteWith(addresses("default", range));
    expect(choose(site, ...expected.map((_, at) => vip(`v${at}`)))).toEqual(expected);
    expect(site.applyObjects(vip("more")).ok).toBe(false);
  });

  test("leaves out the addresses of DIPs, hosts and MUXes", () => {
    const site = siteWith(addresses("default", "192.0.2.1-192.0.2.3 10.0.0.1-10.0.0.3"));
    site.register("host-2", ["10.9.0.1@192.0.2.2"]);
    expect(usage(site, "default")).toEqual(["ipv4 6: 0 used, 0 rest, 2 free"]);
    expect(choose(site, vip("a"), vip("b"))).toEqual(["192.0.2.3", "10.0.0.3"]);
  });

  test("follows the family that is asked for, then that of the DIPs, also in a huge prefix", () => {
    const site = siteWith(addresses("default", "2001:db8::/32 203.0.113.0/24"));
    const six = object("BackendPool", "six", { members: [{ dip: "fd00::1" }] });
    const request = [vip("a"), vip("b", { family: "ipv6" }), vip("c", { outbound: { pools: ["six"] } }), six];
    expect(choose(site, ...request)).toEqual(["203.0.113.1", "2001:db8::1", "2001:db8::2"]);
    expect(usage(site, "default")[1]).toBe(`ipv6 ${2n ** 96n - 1n}: 2 used, 0 rest, ${2n ** 96n - 3n} free`);
  });

  test("prefers the pools of the tenant, and uses one that is not automatic only by name", () => {
    const site = siteWith(
      addresses("all", "203.0.113.0/28"),
      addresses("a-special", "203.0.113.40", { automatic: false }),
      addresses("shop", "203.0.113.30", { tenants: ["shop"] }),
    );
    const request = [vip("a"), vip("shop/a"), vip("shop/b"), vip("b", { addressPool: "a-special" })];
    expect(choose(site, ...request)).toEqual(["203.0.113.1", "203.0.113.30", "203.0.113.2", "203.0.113.40"]);
  });

  test("looks at one address for each new Vip, however many are taken", () => {
    const site = siteWith(addresses("default", "198.18.0.0/16"));
    const { dips } = site.machine.inspect();
    const atLocator = dips.atLocator.bind(dips);
    const some = (from: number, count: number) => Array.from({ length: count }, (_, at) => vip(`v${from + at}`));
    site.configure(...some(0, 1_000));
    site.configure(...some(1_000, 1_000));
    let looks = 0;
    dips.atLocator = (address) => (looks++, atLocator(address));
    expect(site.machine.withAddresses(some(2_000, 100)).map(addressOf).at(-1)).toBe("198.18.8.52");
    expect(looks).toBe(100);
  });
});

describe("the address of a deleted Vip", () => {
  const scene = () => remove(siteWith(addresses("default", "203.0.113.50-203.0.113.52"), vip("a")), "a");

  test("rests, also on a replica that starts from a snapshot, and is then chosen again", () => {
    const site = scene();
    site.elapse(299_999);
    expect(choose(site, vip("b"))).toEqual(["203.0.113.51"]);
    expect(usage(site, "default")).toEqual(["ipv4 3: 1 used, 1 rest, 1 free"]);
    const restored = createStateMachine();
    restored.restore([...site.machine.snapshot()], site.index as LogIndex);
    expect(restored.digest()).toBe(site.machine.digest());
    expect(restored.withAddresses([vip("c")]).map(addressOf)).toEqual(["203.0.113.52"]);
    expect(restored.nextTickDueMs()).toBe(300_000);
    site.elapse(1);
    expect(choose(site, vip("c"))).toEqual(["203.0.113.50"]);
  });

  test("returns at once to a Vip of the same name, or to one of its tenant that states it", () => {
    expect(choose(scene(), vip("shop/a"), vip("a"))).toEqual(["203.0.113.51", "203.0.113.50"]);
    const site = scene();
    expect(choose(site, vip("a"), vip("b", { address: "203.0.113.50" }))).toEqual(["203.0.113.51"]);
    site.elapse(300_000);
    expect(usage(site, "default")).toEqual(["ipv4 3: 2 used, 0 rest, 1 free"]);
  });

  test("is free at once with restSeconds 0", () => {
    const site = remove(siteWith(addresses("default", "203.0.113.50", { restSeconds: 0 }), vip("a")), "a");
    expect(choose(site, vip("b"))).toEqual(["203.0.113.50"]);
  });
});

test("below its feature level, the log takes no Vip without an address", () => {
  const site = smallSite();
  site.apply({ kind: "raise-level", level: LEVEL_OF.addressPools - 1 });
  expect(() => site.applyObjects(vip("a"))).toThrow("spec.address: needs feature level 8");
});

const ONE = addresses("default", "203.0.113.50");
const SHOP = addresses("shop", "203.0.113.30", { tenants: ["shop"] });

provokeAll(
  "Addresses of pools",
  {
    "VIP default/a: no AddressPool offers IPv4 addresses to tenant default; write spec.address, or apply an AddressPool":
      () => siteWith(SHOP).applyObjects(vip("a")),
    "VIP default/b: no IPv4 address is free in AddressPool default; add addresses to it, or delete a Vip": () =>
      siteWith(ONE).applyObjects(vip("a"), vip("b")),
    "VIP default/b: no IPv4 address is free in AddressPool default; add addresses to it, or wait 300 s, until 203.0.113.50 has ended its rest":
      () => remove(siteWith(ONE, vip("a")), "a").applyObjects(vip("b")),
    'VIP default/a: tenant default has no AddressPool "shop" to use; it has default': () =>
      siteWith(ONE, SHOP).applyObjects(vip("a", { addressPool: "shop" })),
    "VIP default/a: AddressPool default has no IPv6 addresses; add some, or name another": () =>
      siteWith(ONE).applyObjects(vip("a", { addressPool: "default", family: "ipv6" })),
    "VIP default/a: its address 203.0.113.9 is not in AddressPool default; leave out one of the two": () =>
      siteWith(ONE).applyObjects(vip("a", { addressPool: "default", address: "203.0.113.9" })),
    "VIP default/a: its address 203.0.113.50 is not of family ipv6; delete the VIP and create another": () =>
      siteWith(ONE, vip("a")).applyObjects(vip("a", { family: "ipv6" })),
    "VIP default/a: 203.0.113.30 is in AddressPool shop, which does not list tenant default; use another address": () =>
      siteWith(SHOP).applyObjects(vip("a", { address: "203.0.113.30" })),
    "VIP shop/a: 203.0.113.50 was that of another tenant, and rests for 300 s; wait, or use another address": () =>
      remove(siteWith(ONE, vip("a")), "a").applyObjects(vip("shop/a", { address: "203.0.113.50" })),
    "AddressPool default/more: 203.0.113.0/24 overlaps 203.0.113.50 of AddressPool default; list each address once":
      () => siteWith(ONE).applyObjects(addresses("more", "203.0.113.0/24")),
    "AddressPool shop/more: it belongs to the site; leave out metadata.tenant, and list who may use it in spec.tenants":
      () => siteWith().applyObjects(addresses("shop/more", "203.0.113.50")),
    "AddressPool default/default: a site holds at most 256 of them": () =>
      siteWith(...Array.from({ length: 256 }, (_, at) => addresses(`p${at}`, `198.18.0.${at}`))).applyObjects(ONE),
    "AddressPool default/default is in use by VIP default/a": () =>
      siteWith(ONE, vip("a", { addressPool: "default" })).delete(ONE.ref),
  },
  (provoke) => {
    const result = provoke();
    return result.ok ? [] : [result.message];
  },
);
