/** Three servers with a LAN. The first two are also in a DMZ, at interfaces with different names. */
import { describe, expect, test } from "vitest";
import type { DipId, LogIndex } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { type AddressFault, ALL_ROUTED, type MuxInterface } from "../../../lib/dataplane/placement.js";
import type { Announce } from "../../../lib/objects/address-pool.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { addressProblems } from "../../../manager/api/access/own-addresses.js";
import { findNetworkProblems, networkWarnings } from "../../../manager/api/objects/network-problems.js";
import { servingMembers } from "../../../lib/dataplane/serving-members.js";
import { wireObject } from "../../../manager/api/objects/status.js";
import { warningsOf } from "../../../manager/api/objects/warnings.js";
import { createStateMachine } from "../../../manager/state/index.js";
import type { PoolObject } from "../../../manager/state/objects.js";
import { ip, pool, poolRef, Site, vip, vipRef } from "./fixture.js";

const ADDRESSES = { lan: "10.0.0.50", dmz: "10.30.0.50", dmz6: "fd00:30::50", far: "203.0.113.1" };

const addressPool = (address: string, announce: Partial<Announce>): ApplyObject => ({
  ref: { kind: "AddressPool", tenant: "default", name: "some" },
  labels: {},
  expectedGeneration: null,
  object: {
    kind: "AddressPool",
    spec: {
      addresses: [address],
      tenants: [],
      automatic: true,
      restSeconds: 0,
      announce: { mode: "auto", muxes: [], interfaces: [], routers: [], communities: [], ...announce },
    },
  },
});

const nic = (name: string, ...addresses: string[]): MuxInterface => ({ name, addresses, routers: [] });

function scene(routes = "layer2", level = LEVEL_OF.networks) {
  const site = new Site();
  const { machine } = site;
  site.bootstrap();
  site.ok("none", { kind: "raise-level", level });
  const usualInterfaces = (n: number, inDmz: boolean): MuxInterface[] => {
    const routers = (address: string) => (routes === "bgp" ? [ip(address)] : []);
    const interfaces: MuxInterface[] = [{ name: "eth0", addresses: [`10.0.0.1${n}/24`], routers: routers("10.0.0.1") }];
    if (inDmz)
      interfaces.push({
        name: `eth${n}`,
        addresses: [`10.30.0.1${n}/24`, `fd00:30::1${n}/64`],
        routers: routers("10.30.0.1"),
      });
    return interfaces;
  };
  const declare = (
    n: number,
    {
      inDmz = n < 3,
      interfaces = usualInterfaces(n, inDmz),
      faults = [] as AddressFault[],
      bootId = `s${n}-boot`,
    } = {},
  ): void => {
    site.ok("none", { kind: "declare-networks", name: `s${n}`, bootId, routes, interfaces, faults });
  };
  for (const n of [1, 2, 3]) {
    site.join(`s${n}`, `10.0.0.1${n}`);
    site.register(`s${n}`, [`10.0.0.1${n}`]);
    declare(n);
  }
  const vips = Object.entries(ADDRESSES).map(([name, address]) =>
    vip(name, address, { rules: name === "dmz6" ? [] : ["tcp/80 -> web"] }),
  );
  site.configure(pool("web", ["10.0.0.11", "10.0.0.13"]), ...vips);
  return {
    site,
    declare,
    lose: (n: number) => site.ok("none", { kind: "lose-mux", muxId: machine.muxes()[n - 1]!.muxId, incarnation: 1 }),
    places(address: string): string {
      const item = [...site.muxView.values()]
        .filter((one) => one.kind === "vip")
        .find((one) => one.address === address)!;
      return (
        item.placement?.places
          .map((one) => [one.mux, one.layer2 ? "arp" : "route", ...one.interfaces, ...one.routers].join(" "))
          .join(", ") ?? "all"
      );
    },
    status: (name: string) => wireObject(machine.object(vipRef(name))!, machine, site.index).status,
    found() {
      const found = { networkProblems: [], soleMuxes: [] };
      Array.from(findNetworkProblems(machine, null, found));
      return found;
    },
  };
}

describe("an address", () => {
  test("belongs to the interfaces in its subnet, and else to io.interface", () => {
    const { places, found } = scene();
    const dmz = "s1 arp eth1, s2 arp eth2";
    expect(Object.values(ADDRESSES).map(places)).toEqual(["all", dmz, dmz, "s1 arp, s2 arp, s3 arp"]);
    expect(found()).toEqual({ networkProblems: [], soleMuxes: [] });
  });

  test("follows a MUX that gets its network later, but not a report of an earlier process", () => {
    const { site, places, declare } = scene();
    site.join("s4", "10.0.0.14");
    declare(3, { inDmz: true, bootId: "earlier" });
    expect([places(ADDRESSES.lan), places(ADDRESSES.dmz)]).toEqual(["all", "s1 arp eth1, s2 arp eth2"]);
    declare(3, { inDmz: true });
    expect(places(ADDRESSES.dmz)).toContain("s3 arp eth3");
  });

  test.each<[string, (at: ReturnType<typeof scene>, n: number) => unknown]>([
    ["s1 is not live, s2 is not live", ({ lose }, n) => lose(n)],
    [
      "s1 is drained, s2 is drained",
      ({ site }, n) => site.apply({ kind: "drain-mux", name: `s${n}`, reason: "", force: false }),
    ],
    ["s1 cannot use eth1", ({ declare }, n) => declare(n, { faults: [{ address: ip(ADDRESSES.dmz), cause: "link" }] })],
    ["none is on its network", ({ declare }, n) => declare(n, { inDmz: false })],
  ])("is not in force, stays in its network and harms no other if %s", (text, fail) => {
    const at = scene();
    fail(at, 1);
    expect(at.found()).toEqual({ networkProblems: [], soleMuxes: ["s2"] });
    fail(at, 2);
    expect([at.status("dmz")?.phase, at.status("lan")?.phase]).toEqual(["Pending", "Ready"]);
    expect(at.found().networkProblems[0]).toContain(`VIP default/dmz: no MUX can announce 10.30.0.50: ${text}`);
    expect(at.places(ADDRESSES.dmz)).not.toMatch(/s3|all/);
  });

  test.each([
    ["10.0.0.255", "it is the broadcast address of 10.0.0.0/24"],
    ["10.30.0.255", "it is the broadcast address of 10.30.0.0/24"],
    ["fd00:30::", "it is the routers' anycast address of fd00:30::/64"],
  ])("such as %s is not in force, because no neighbour asks for it", (address, reason) => {
    const { site, status, found } = scene();
    site.configure(vip("odd", address, { rules: [] }));
    const message = `no MUX can announce ${address}: ${reason}`;
    expect(status("odd")?.conditions?.[0]).toMatchObject({ status: false, reason: "CannotAnnounce", message });
    expect(found().networkProblems).toEqual([`VIP default/odd: ${message}`]);
  });

  test.each([
    ["10.0.0.60", { interfaces: ["eth1"] }, "eth0", "eth1"],
    ["10.30.0.60", { muxes: ["s2"], interfaces: ["eth0"] }, "eth2", "eth0"],
  ])("such as %s with %j is in force, and apply warns of the other interface", (address, announce, home, named) => {
    const { site, status, found } = scene();
    site.configure(addressPool(address, announce), vip("odd", address, { rules: [] }));
    const text = `${address} is in a subnet of ${home}, but its AddressPool announces it at ${named}`;
    expect([status("odd")?.phase, found().networkProblems]).toEqual(["Ready", []]);
    expect(networkWarnings(vip("odd", address, { rules: [] }), site.machine)).toEqual([text]);
    expect(networkWarnings(addressPool(address, announce), site.machine)).toEqual([text]);
  });

  test.each([
    ["10.0.0.60", [], null],
    ["10.0.0.60", ["10.0.0.129/25"], null],
    ["10.0.0.60", ["192.168.5.1/24", "10.0.0.129/25"], null],
    ["10.0.0.127", ["10.0.0.5/25"], "10.0.0.127 is the broadcast address of 10.0.0.0/25"],
    ["10.0.0.255", [], "no MUX can announce 10.0.0.255: it is the broadcast address of 10.0.0.0/24"],
    ["10.0.0.255", ["10.0.0.5/25"], "no MUX can announce 10.0.0.255: it is the broadcast address of 10.0.0.0/24"],
  ])("such as %s at a second NIC with the addresses %j has the warning %s", (address, addresses, warning) => {
    const { site, declare } = scene();
    declare(1, { interfaces: [nic("eth0", "10.0.0.11/24"), nic("vips", ...addresses)] });
    site.configure(addressPool(address, { interfaces: ["vips"] }), vip("odd", address, { rules: [] }));
    const warnings = warning === null ? [] : [warning];
    expect(networkWarnings(vip("odd", address, { rules: [] }), site.machine)).toEqual(warnings);
  });

  test.each<[string, (at: ReturnType<typeof scene>) => unknown]>([
    ["lost", ({ lose }) => lose(3)],
    ["drained", ({ site }) => site.apply({ kind: "drain-mux", name: "s3", reason: "", force: false })],
  ])("that is the broadcast address at all MUXes but one is in force until that one is %s", (_, fail) => {
    const at = scene();
    at.site.configure(vip("odd", "10.0.0.255", { rules: [] }));
    at.declare(3, { interfaces: [nic("eth0", "10.0.0.13/23")] });
    expect(at.status("odd")?.phase).toBe("Ready");
    fail(at);
    expect(at.status("odd")?.conditions?.[0]).toMatchObject({ status: false, reason: "CannotAnnounce" });
  });

  test.each([
    ["layer2", "10.0.0.0"],
    ["layer2", "fd00:30::ffff:ffff:ffff:ffff"],
    ["bgp", "10.30.0.255"],
  ])("is in force with %s although %s is at an end of a subnet", (routes, address) => {
    const { site, status } = scene(routes);
    site.configure(vip("odd", address, { rules: [] }));
    expect(status("odd")?.phase).toBe("Ready");
  });

  test("in no subnet is in force unless the router fails to send it", () => {
    const { declare, status } = scene();
    declare(2, { faults: [{ address: ip(ADDRESSES.far), cause: "path" }] });
    expect(status("far")?.conditions?.[0]).toMatchObject({ type: "Ready", status: false, reason: "CannotAnnounce" });
    declare(2);
    expect(status("far")?.phase).toBe("Ready");
  });
});

describe("an address for all BGP routers", () => {
  const announced = (at: ReturnType<typeof scene>, name: string): string | undefined =>
    at.status(name)?.conditions?.find(({ type }) => type === "Announced")?.message ?? undefined;

  test.each([
    ["ipv4", "router", "far", "dmz6", "has no BGP session for it"],
    ["ipv6", "router", "dmz6", "far", "has no BGP session for it"],
    ["ipv4", "link", "far", "dmz6", "cannot use its interface"],
  ] as const)(
    "of %s is in force but not announced while every MUX lacks its %s",
    (family, cause, name, other, text) => {
      const at = scene("bgp");
      const faults = [{ address: ALL_ROUTED[family], cause }];
      at.lose(3);
      at.declare(1, { faults });
      expect(announced(at, name)).toBe("");
      at.declare(2, { faults });
      expect(announced(at, name)).toBe(`no MUX can announce ${ADDRESSES[name]}: s1 ${text}, s2 ${text}`);
      expect([at.status(name)?.phase, announced(at, other)]).toEqual(["Ready", ""]);
      at.declare(1);
      expect(announced(at, name)).toBe("");
    },
  );

  test("is sent to watchers when the last session ends and when the first one begins", () => {
    const { site, declare } = scene("bgp");
    const revisions = [[{ address: ALL_ROUTED.ipv4, cause: "router" as const }], [], []].map((faults) => {
      const before = site.machine.statusRevision("Vip");
      declare(1, { faults });
      return site.machine.statusRevision("Vip") - before;
    });
    expect(revisions.map((count) => count > 0)).toEqual([true, true, false]);
  });

  test.each<[Partial<Announce>, string]>([
    [{ mode: "layer2" }, ""],
    [{ routers: ["10.30.0.1"], muxes: ["s1"] }, "no MUX can announce 10.30.0.50: s1 has no BGP session for it"],
    [{ muxes: ["s2"] }, "no MUX can announce 10.30.0.50: s2 has no BGP session for it"],
  ])("depends only on its own ways with %j", (announce, expected) => {
    const at = scene("bgp");
    at.site.configure(addressPool(ADDRESSES.dmz, announce));
    for (const n of [1, 2]) at.declare(n, { faults: [{ address: ALL_ROUTED.ipv4, cause: "router" }] });
    expect(announced(at, "dmz")).toBe(expected);
  });

  test.each([
    ["router", true],
    ["link", false],
  ] as const)("of named routers that lacks its %s has a condition about the session: %s", (cause, expected) => {
    const at = scene("bgp");
    at.site.configure(addressPool(ADDRESSES.dmz, { routers: ["10.30.0.1"], muxes: ["s1"] }));
    at.declare(1, { faults: [{ address: ip(ADDRESSES.dmz), cause }] });
    const reasons = at.status("dmz")?.conditions?.map(({ reason }) => reason) ?? [];
    expect([reasons[0], reasons.includes("NoBgpSession")]).toEqual(["CannotAnnounce", expected]);
  });
});

describe("an AddressPool", () => {
  test.each<[string, keyof typeof ADDRESSES, Partial<Announce>, string]>([
    ["layer2", "lan", { muxes: ["s3"] }, "s3 arp"],
    ["layer2", "dmz", { muxes: ["s3"] }, ""],
    ["layer2", "far", { interfaces: ["eth2"] }, "s2 arp eth2"],
    ["layer2", "far", { mode: "bgp" }, ""],
    ["bgp", "dmz", { mode: "layer2" }, "s1 arp eth1, s2 arp eth2"],
    ["bgp", "far", { routers: ["10.30.0.1"] }, "s1 route 10.30.0.1, s2 route 10.30.0.1"],
    ["bgp", "far", { interfaces: ["eth1"] }, "s1 route 10.30.0.1"],
    ["kernel", "far", { communities: ["65000:1"] }, ""],
    ["static", "far", { interfaces: ["eth1"] }, "s1 route eth1"],
  ])("with routes %s places the address %s by %j, until it is deleted", (routes, name, announce, expected) => {
    const { site, places } = scene(routes);
    const [before, object] = [places(ADDRESSES[name]), addressPool(ADDRESSES[name], announce)];
    site.configure(object);
    expect(places(ADDRESSES[name])).toBe(expected);
    site.delete(object.ref);
    site.activate();
    expect(places(ADDRESSES[name])).toBe(before);
  });

  test("gets a warning for names that the site does not have", () => {
    expect(warningsOf([addressPool("10.9.0.1", { muxes: ["s1", "s9"] })], scene().site.machine)).toEqual([
      expect.stringContaining("spec.announce.muxes: the site has no s9; it has s1, s2, s3"),
    ]);
  });
});

test("a host without a route is named at the VIPs of that network that it serves", () => {
  const { site, status, found } = scene();
  expect([...site.hostViews.values()][2]?.get("mux/1")).toMatchObject({ subnets: ["10.30.0.0/24", "fd00:30::/64"] });
  for (const name of ["s2", "s3"])
    site.ok("none", { kind: "report-unrouted", name, incarnation: 1, subnets: ["10.30.0.0/24"] });
  expect([status("dmz")?.unroutedHosts, status("lan")?.unroutedHosts]).toEqual([["s3"], []]);
  expect(found().networkProblems).toEqual([
    expect.stringContaining("no route leads from s3 to clients in 10.30.0.0/24"),
  ]);
  site.ok("none", { kind: "report-unrouted", name: "s3", incarnation: 1, subnets: [] });
  expect(found().networkProblems).toEqual([]);
});

describe("a member whose host has no route to the clients", () => {
  const DMZ = "10.30.0.0/24";

  /** The pool "web" has s1 and s3, and serves VIPs of the LAN and of the DMZ. */
  function pooled(routes = "layer2", level = LEVEL_OF.unroutedMembers) {
    const { site, declare } = scene(routes, level);
    const { machine } = site;
    const hosts = (dipIds: readonly DipId[]) => dipIds.map((dipId) => `s${machine.dip(dipId)!.address.at(-1)}`);
    return {
      site,
      declare,
      report: (name: string, ...subnets: string[]) =>
        site.ok("none", { kind: "report-unrouted", name, incarnation: 1, subnets }),
      /** Hosts of the members that serve. The newest table of the hosts must have the same. */
      serving(): readonly string[] {
        const item = [...site.muxView.values()].find((one) => one.kind === "pool")!;
        const dipIds = servingMembers(item).map(({ dipId }) => dipId);
        const tables = [...[...site.hostViews.values()][0]!.values()].filter((one) => one.kind === "table");
        const newest = tables.sort((a, b) => b.revision - a.revision)[0];
        if (newest) expect(newest.members.map(({ dipId }) => dipId)).toEqual(dipIds);
        return hosts(dipIds);
      },
      health: () =>
        wireObject(machine.object(poolRef("web"))!, machine, site.index).status?.members?.map(({ health, reason }) =>
          `${health} ${reason}`.trim(),
        ),
    };
  }

  test("is down with that reason, until the route is back", () => {
    const { site, report, serving, health } = pooled();
    report("s3", DMZ);
    expect([serving(), health()]).toEqual([
      ["s1"],
      ["up", expect.stringMatching(/^down .*no route to clients in 10.30/)],
    ]);
    const { status } = wireObject(site.machine.object(poolRef("web"))!, site.machine, site.index);
    expect(status?.conditions?.at(-1)).toMatchObject({ type: "MembersUp", reason: "no-route" });
    const copy = createStateMachine();
    copy.restore(site.machine.snapshot(), site.index as LogIndex);
    expect(new Set(copy.muxItems())).toEqual(new Set(site.muxView.values()));
    report("s3");
    expect([serving(), health()]).toEqual([
      ["s1", "s3"],
      ["up", "up"],
    ]);
  });

  test("stays the active member if all hosts report the loss together", () => {
    const { site, serving } = pooled();
    const { ref, spec } = site.machine.object(poolRef("web")) as PoolObject;
    const object = { kind: "BackendPool", spec: { ...spec, singleActive: "available" } } as const;
    site.configure({ ref, labels: {}, expectedGeneration: null, object });
    for (const subnets of [[DMZ], []]) {
      site.ok("none", {
        kind: "report-routes",
        hosts: ["s1", "s3"].map((name) => ({ name, incarnation: 1, subnets })),
      });
      expect(serving()).toEqual(["s1"]);
    }
  });

  test("serves if no other can, so that the pool's VIPs of other networks keep a backend", () => {
    const { site, report, serving, health } = pooled();
    for (const name of ["s1", "s3"]) report(name, DMZ);
    expect([serving(), health()]).toEqual([
      ["s1", "s3"],
      ["up", "up"],
    ]);
    report("s1");
    site.ok("host-drained", { kind: "drain-host", name: "s1", reason: "reboot" });
    expect(serving()).toEqual(["s3"]);
  });

  test("serves while the pool has no VIP on that network", () => {
    const { site, declare, report, serving } = pooled();
    report("s3", DMZ, "fd00:30::/64", "::/0");
    for (const n of [1, 2]) declare(n, { inDmz: false });
    expect(serving()).toEqual(["s1", "s3"]);
    declare(2);
    expect(serving()).toEqual(["s1"]);
    site.delete(vipRef("dmz"));
    site.activate();
    expect(serving()).toEqual(["s1", "s3"]);
  });

  test("of a routed VIP needs only the default route that it has had", () => {
    const { report, serving, health } = pooled("bgp");
    report("s3", DMZ);
    expect(serving()).toEqual(["s1", "s3"]);
    report("s3", "0.0.0.0/0");
    expect([serving(), health()?.[1]]).toEqual([["s1"], expect.stringContaining("lost its default route")]);
  });

  test("hands over if it is the active one", () => {
    const { site, report } = pooled();
    site.configure(pool("web", ["10.0.0.11", "10.0.0.13"], { spec: { singleActive: "available" } }));
    report("s1", DMZ);
    const { active } = [...site.muxView.values()].find((one) => one.kind === "pool")!;
    expect(site.machine.dip(active!.dipId)?.address).toBe("10.0.0.13");
  });

  test("keeps serving below the feature level", () => {
    const { site, report, serving } = pooled("layer2", LEVEL_OF.networks);
    report("s3", DMZ);
    expect(serving()).toEqual(["s1", "s3"]);
    site.ok("none", { kind: "raise-level", level: LEVEL_OF.unroutedMembers });
    expect(serving()).toEqual(["s1"]);
  });
});

test("a snapshot gives the same state and views", () => {
  const { site, declare } = scene();
  site.configure(addressPool(ADDRESSES.far, { muxes: ["s1"] }));
  declare(1, { inDmz: false });
  site.ok("none", { kind: "report-unrouted", name: "s3", incarnation: 1, subnets: ["10.30.0.0/24"] });
  const copy = createStateMachine();
  copy.restore(site.machine.snapshot(), site.index as LogIndex);
  expect([copy.muxes(), copy.hosts()]).toEqual([site.machine.muxes(), site.machine.hosts()]);
  expect(new Set(copy.muxItems())).toEqual(new Set(site.muxView.values()));
  for (const [host, view] of site.hostViews) expect(new Set(copy.hostItems(host))).toEqual(new Set(view.values()));
});

test.each([
  { what: "the router", address: "10.0.0.1", may: false },
  { what: "the router of the DMZ", address: "fd00:30::1", may: false },
  { what: "a server", address: "10.0.0.12", prefixes: ["10.0.0.0/8"], may: false },
  { what: "a server's second NIC", address: "10.30.0.11", range: "10.30.0.0/24", may: false },
  { what: "no pool", address: "198.51.100.9", range: "10.0.0.60", may: false },
  { what: "a pool", address: "10.0.0.60", range: "10.0.0.60", may: true },
  { what: "vipPrefixes", address: "10.0.0.65", prefixes: ["10.0.0.64/26"], may: true },
  { what: "no subnet, in a site without pools", address: "198.51.100.9", may: true },
])("the operator of a tenant may take an address of $what: $may", ({ address, prefixes = [], range, may }) => {
  const { site } = scene();
  if (range !== undefined) site.configure(addressPool(range, {}));
  expect(addressProblems([vip("new", address)], prefixes, site.machine)).toHaveLength(may ? 0 : 1);
});
