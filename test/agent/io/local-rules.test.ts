import { describe, expect, it } from "vitest";
import { RuleReconciler } from "../../../agent/io/rule-reconciler.js";
import { localRules } from "../../../agent/io/local-rules.js";
import type { DipId, IpAddress, PoolId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { LocalRules } from "../../../agent/kernel/host-reply-paths.js";
import { virtualTime } from "../../kit/virtual-time.js";

const ip = (text: string): IpAddress => text as IpAddress;
const dip = (dipId: number, address: string, tenant = "default"): HostItem => ({
  kind: "dip",
  dipId: dipId as DipId,
  address: ip(address),
  locator: ip(address),
  tenant,
});
const outbound = (dipId: number, vip: string): HostItem => ({
  kind: "outbound",
  dipId: dipId as DipId,
  vipId: 1 as VipId,
  vip: ip(vip),
});

const ITEMS: readonly HostItem[] = [
  dip(1, "10.9.0.2"),
  dip(2, "fd00:9::2"),
  dip(3, "10.1.1.1"),
  outbound(1, "203.0.113.1"),
  outbound(2, "203.0.113.1"),
  outbound(3, "203.0.113.2"),
  {
    kind: "endpoint",
    vipId: 2 as VipId,
    vip: ip("203.0.113.3"),
    protocol: 6,
    port: 80,
    dipId: 1 as DipId,
    dipPort: 8080,
  },
  { kind: "rule", poolId: 1 as PoolId, vipId: 3 as VipId, vip: ip("203.0.113.4"), port: 80 },
  { kind: "internal", prefix: "10.1.0.0/16", tenant: "default" },
  { kind: "internal", prefix: "10.2.0.0/16", tenant: "other" },
  { kind: "internal", prefix: "10.3.0.0/16" },
];

describe("rules of a server that is a DIP itself", () => {
  it("outbound NAT applies only to its own addresses, and needs a VIP of their family", () => {
    const { outbound: leaving } = localRules(ITEMS, new Set(["default/10.9.0.2", "default/fd00:9::2"]), []);
    expect([...leaving]).toEqual(["10.9.0.2"]);
  });

  it("use a VIP for a destination that any of them covers, whatever the others except", () => {
    const items = [
      dip(1, "10.9.0.2"),
      {
        ...outbound(1, "203.0.113.1"),
        destinations: ["192.0.0.0/8", "192.0.2.8/32", "::/0"],
        except: ["192.0.2.0/24"],
      },
      { ...outbound(1, "203.0.113.2"), destinations: ["192.0.2.128/25"] },
    ];
    const own = new Set(["default/10.9.0.2"]);
    expect(Object.fromEntries(localRules(items, own, []).scopes?.get(ip("10.9.0.2")) ?? [])).toEqual({
      "0.0.0.0/0": false,
      "192.0.0.0/8": true,
      "192.0.2.0/24": false,
      "192.0.2.8/32": false,
      "192.0.2.128/25": true,
    });
    expect(localRules([...items, outbound(1, "203.0.113.3")], own, []).scopes).toEqual(new Map());
    expect(localRules(items, own, [], new Set([ip("10.9.0.2")])).scopes, "a routed backend").toEqual(new Map());
  });

  it("include every VIP that its packets may concern", () => {
    const { vips } = localRules(ITEMS, new Set(["default/10.9.0.2"]), []);
    expect([...vips].sort()).toEqual(["203.0.113.1", "203.0.113.2", "203.0.113.3", "203.0.113.4"]);
  });

  it("use its own address for its tenant's address spaces and its own destinations", () => {
    const { inside } = localRules(ITEMS, new Set(["default/10.9.0.2"]), ["10.9.0.0/24"]);
    expect([...inside].sort()).toEqual(["10.1.0.0/16", "10.3.0.0/16", "10.9.0.0/24"]);
  });

  it("are in force after the first view, after each change, and after a change of the server's neighbours", async () => {
    const { time, clock } = virtualTime();
    const set: LocalRules[] = [];
    let subnet = "10.9.0.0/24";
    const programs = { setRules: (rules: LocalRules) => void set.push(rules) };
    const server = new RuleReconciler({
      clock,
      programs,
      destinations: { known: () => new Set(), find: () => Promise.resolve(new Set([subnet])) },
    });
    server.setDips([{ tenant: "default", address: ip("10.9.0.2"), locator: ip("10.9.0.2"), nic: null }]);
    await server.start();
    expect(set).toEqual([]); // rules set by a previous agent continue to apply
    server.setItems(ITEMS);
    expect(set).toHaveLength(1);
    expect([...set[0]!.inside]).toEqual(["10.9.0.0/24", "10.1.0.0/16", "10.3.0.0/16"]);
    subnet = "10.10.0.0/24";
    await time.advance(10_001);
    expect([...set.at(-1)!.inside]).toContain("10.10.0.0/24");
    server.stop();
    const count = set.length;
    await time.advance(60_000);
    expect(set).toHaveLength(count);
  });
});
