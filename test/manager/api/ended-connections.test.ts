/** `plan` and `apply` say beforehand which open connections a change ends. */
import { expect, test } from "vitest";
import { endedByDeletion, endedConnections } from "../../../manager/api/objects/ended-connections.js";
import type { Port } from "../../../lib/core/brands.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import type { ObjectKind } from "../../../lib/objects/kinds.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import { pool, rule, smallSite, vip } from "../state/fixture.js";
import { ruleSpec } from "../state/specs.js";

const DIPS = ["10.0.0.1", "10.0.0.2"];
const site = smallSite();
site.configure(pool("web", DIPS), vip("shop", "198.51.100.7", { rules: ["tcp/80 -> web"] }));
const after = (object: ReturnType<typeof pool>): readonly string[] => endedConnections([object], site.machine);

const members = (change: Partial<BackendPoolSpec["members"][number]>): BackendPoolSpec["members"] => {
  const { object } = pool("web", DIPS);
  const [first, ...others] = object.kind === "BackendPool" ? object.spec.members : [];
  return [{ ...first!, ...change }, ...others];
};

test("taking a VIP down or removing a port ends its connections; another pool does not", () => {
  expect(after(vip("shop", "198.51.100.7", { spec: { adminState: "down" } }))).toEqual([
    "VIP default/shop: adminState down cuts off all its open connections",
  ]);
  expect(after(vip("shop", "198.51.100.7", { rules: ["tcp/81 -> web"] }))).toEqual([
    "VIP default/shop: open connections to tcp port 80 are reset",
  ]);
  expect(after(vip("shop", "198.51.100.7", { rules: ["tcp/80 -> other:8081"] }))).toEqual([]);
});

test("removing an all-port rule or ports of inbound NAT ends their connections; more ports end none", () => {
  const all = ruleSpec({ name: "all", protocol: "all", port: 0 as Port, pool: "web", backendPort: 0 as Port });
  const http = rule("tcp/80 -> web");
  const nat = (ports: string): Partial<VipSpec> => ({
    inboundNat: [{ name: "ssh", protocol: "tcp", ports, pool: "web", backendPort: 22 as Port }],
  });
  const change = (before: Partial<VipSpec>, next: Partial<VipSpec>): readonly string[] => {
    const of = smallSite();
    of.configure(vip("shop", "198.51.100.7", { spec: before }));
    return endedConnections([vip("shop", "198.51.100.7", { spec: next })], of.machine);
  };
  const reset = (ports: string) => [`VIP default/shop: open connections to ${ports} are reset`];
  expect(change({ rules: [all] }, {})).toEqual(reset("all ports"));
  expect(change({ rules: [http, all] }, { rules: [http] })).toEqual(reset("all other ports"));
  expect(change(nat("50000-50099"), nat("50000-50199"))).toEqual([]);
  expect(change(nat("50000-50099"), nat("50050-50199"))).toEqual(reset("tcp ports 50000-50099"));
});

test("deleting a VIP ends its connections in both directions; deleting other objects ends none", () => {
  const of = smallSite();
  const rules = ["tcp/80 -> web", "udp/53 -> web"];
  of.configure(pool("web", DIPS), vip("shop", "198.51.100.7", { rules, outbound: ["web"] }), pool("idle", []));
  of.configure(vip("down", "198.51.100.8", { rules, spec: { adminState: "down" } }), vip("empty", "198.51.100.9", {}));
  const deleted = (kind: ObjectKind, name: string) =>
    endedByDeletion([{ ref: { kind, tenant: "default", name } }], of.machine);
  expect(deleted("Vip", "shop")).toEqual([
    "VIP default/shop: open connections to tcp port 80, udp port 53 and from BackendPool web to the outside are cut off",
  ]);
  for (const name of ["down", "empty", "unknown"]) expect(deleted("Vip", name)).toEqual([]);
  expect(deleted("BackendPool", "idle")).toEqual([]);
});

test("connections of draining members end after the pool's timeout; without a timeout they continue", () => {
  const text = "BackendPool default/web: connections of 10.0.0.1 that are still open in 60 s are reset";
  expect(after(pool("web", ["10.0.0.2"], { spec: { drainTimeoutSeconds: 60 } }))).toEqual([text]);
  expect(after(pool("web", [], { spec: { drainTimeoutSeconds: 60, members: members({ weight: 0 }) } }))).toEqual([
    text,
  ]);
  expect(after(pool("web", ["10.0.0.2"]))).toEqual([]);
});

test("taking members down ends their TCP connections if the pool resets them", () => {
  const down = members({ adminState: "down" });
  expect(after(pool("web", [], { spec: { members: down } }))).toEqual([]);
  expect(after(pool("web", [], { spec: { members: down, tcpOnDown: "reset" } }))).toEqual([
    "BackendPool default/web: TCP connections of 10.0.0.1 are reset with their next segment, because tcpOnDown is reset",
  ]);
});

test("a larger hash table moves clients, and the largest one needs new MUXes and hosts", () => {
  const grows = expect.stringContaining("its hash table grows") as string;
  const mixed = expect.stringContaining("of 0.2.0 or older") as string;
  const sized = (name: string, maxMembers: number) => pool(name, DIPS, { maxMembers });
  const of = smallSite();
  of.configure(sized("old", 100));
  const change = (name: string, maxMembers: number) => endedConnections([sized(name, maxMembers)], of.machine);
  expect([change("old", 2), change("old", 163), change("new", 655)]).toEqual([[], [], []]);
  expect([change("old", 164), change("old", 656), change("new", 656)]).toEqual([[grows], [grows, mixed], [mixed]]);
});
