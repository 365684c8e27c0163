/** DIPs that come and go while their agent runs, and backends that get the address of an earlier one. */
import { expect, test, vi } from "vitest";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import type { Command } from "../../../manager/state/commands/commands.js";
import type { DeclaredDip } from "../../../manager/state/commands/dip-codec.js";
import { createStateMachine } from "../../../manager/state/create-state-machine.js";
import { QUARANTINE_MS } from "../../../manager/state/snat/quarantine.js";
import { ip, member, pool, Site, vip } from "./fixture.js";
import { outboundSpec } from "./specs.js";

const [A, B] = ["10.244.0.2", "10.244.0.3"];

const pod = (address: string, identity: string, locator = "192.0.2.11"): DeclaredDip => ({
  tenant: "default",
  address: ip(address),
  locator: ip(locator),
  identity,
  name: `shop/${identity}`,
});

const hello = (name: string, revision: number, dips: readonly DeclaredDip[]): Command => {
  return { kind: "register-host", name, bootId: `${name}-1`, dips, heldRanges: [], revision };
};

/** The command that a replica makes of this list. */
function change(site: Site, name: string, revision: number, wanted: readonly DeclaredDip[]): Command {
  const { hostId, bootId, declared } = site.machine.hostByName(name)!;
  const { removed, dips } = site.machine.dipChanges(hostId, wanted);
  return { kind: "change-dips", name, bootId, baseRevision: declared?.revision ?? 0, revision, removed, dips };
}

/** Pods a and b on one node. The pool means exactly a, and whichever backend has the address of b. */
function cluster(): Site {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level: LEVEL_OF.dipIdentity });
  site.join("mux-1", "192.0.2.1");
  site.ok("host-registered", hello("node-1", 1, [pod(A, "a"), pod(B, "b")]));
  const members = [{ ...member(A), identity: "a" }, member(B)];
  site.configure(
    pool("web", [], { spec: { members, drainTimeoutSeconds: 60 } }),
    vip("web", "198.51.100.1", { rules: ["tcp/80 -> web"], outbound: ["web"] }),
  );
  for (const dip of [A, B]) site.allocate(dip, 8);
  return site;
}

const served = (site: Site): readonly (string | undefined)[] =>
  [...site.muxView.values()].flatMap((item) =>
    item.kind === "pool" ? item.members.map(({ dipId }) => site.machine.dip(dipId)?.identity) : [],
  );
const ports = (site: Site): readonly string[] =>
  [...site.machine.snatBlocks({})].map(({ dip, state }) => `${dip.name} ${state}`);

test("a new backend at an address inherits no ports, and no membership that names the earlier one", () => {
  const site = cluster();
  site.ok("none", change(site, "node-1", 2, [pod(A, "a2"), pod(B, "b2")]));
  expect(served(site)).toEqual(["b2"]);
  expect(site.hostKeys("node-1", "outbound")).toHaveLength(1);
  expect(site.hostKeys("node-1", "endpoint")).toHaveLength(1);
  expect(ports(site)).toEqual(["shop/a quarantined", "shop/b quarantined"]);
  expect(site.apply(site.allocation(A, 8)).ok).toBe(false);
  // The member for a leaves the pool, and the backend that has its address does not drain in its place.
  site.configure(pool("web", [B], { spec: { drainTimeoutSeconds: 60 } }));
  expect(served(site)).toEqual(["b2"]);
  site.muxSafeIndex = site.index;
  site.elapse(QUARANTINE_MS);
  expect(ports(site)).toEqual([]);
});

test("a change leaves the other DIPs, their ports and the incarnation alone", () => {
  const site = cluster();
  const before = site.machine.hostByName("node-1")!;
  site.ok("none", change(site, "node-1", 2, [{ ...pod(B, "b"), name: "shop/renamed" }]));
  expect(ports(site)).toEqual(["shop/a quarantined", "shop/renamed owned"]);
  expect(site.machine.hostByName("node-1")).toMatchObject({ incarnation: before.incarnation, dips: [before.dips[1]] });
});

test("a late list or hello takes no ports and brings back no DIP", () => {
  const site = cluster();
  const late = change(site, "node-1", 2, [pod(B, "b")]);
  site.ok("none", change(site, "node-1", 3, [pod(A, "a")]));
  expect(site.refused(late).code).toBe("GENERATION_CONFLICT");
  site.ok("host-registered", hello("node-1", 2, [pod(B, "b")]));
  site.register("node-1", [B]); // written before the level was raised
  expect(served(site)).toEqual(["a"]);
  expect(ports(site)).toEqual(["shop/a owned", "shop/b quarantined"]);
  site.ok("host-registered", hello("node-1", 4, []));
  expect(ports(site)).toEqual(["shop/a quarantined", "shop/b quarantined"]);
});

test("a DIP that another host still has does not refuse the others, and is taken when it is free", () => {
  const site = cluster();
  const wanted = [pod(A, "moved", "192.0.2.12"), pod("10.244.1.2", "c", "192.0.2.12")];
  const { hostId, dips } = site.ok("host-registered", hello("node-2", 1, wanted));
  expect(dips.map(({ address }) => address)).toEqual(["10.244.1.2"]);
  expect(site.machine.dipChanges(hostId, wanted)).toEqual({
    removed: [],
    dips: [],
    refusals: [`DIP default/${A} is registered by host node-1`],
  });
  site.ok("none", change(site, "node-1", 2, [pod(B, "b")]));
  site.ok("none", change(site, "node-2", 1, wanted));
  expect(site.machine.dipAt("default", ip(A))).toMatchObject({ hostId, identity: "moved" });
});

test("a locator is shared within a host, and not between hosts", () => {
  const site = cluster();
  const refusal = site.refused({ ...hello("node-2", 1, [pod("10.244.1.2", "c")]), revision: undefined } as never);
  expect(refusal.message).toContain("already reaches DIP");
});

test("the records of backends that have gone do not pile up, and a snapshot has the rest", () => {
  const site = cluster();
  const addresses = Array.from({ length: 200 }, (_, n) => `10.244.2.${n + 1}`);
  for (let round = 2; round < 14; round++) {
    const pods = addresses.map((address) => pod(address, `${address}-${round}`));
    site.ok("none", change(site, "node-1", round, [pod(A, "a2"), ...pods]));
  }
  const { dips } = site.machine.inspect();
  expect(dips.nextId).toBeGreaterThan(2_400);
  expect(dips.size).toBeLessThan(1_024);
  const copy = createStateMachine();
  copy.restore([...site.machine.snapshot()], site.machine.appliedIndex);
  expect(copy.digest()).toBe(site.machine.digest());
  expect(copy.dipAt("default", ip(A))?.identity).toBe("a2");
  expect([...copy.snatBlocks({})].map(({ dip }) => dip.name)).toEqual(["shop/a", "shop/b"]);
});

test("a list counts from the entry that took the last ports for it, also if a replica that was behind needed two", () => {
  const site = cluster();
  const whole = change(site, "node-1", 2, [pod(B, "b")]);
  site.ok("none", { ...whole, removed: [] } as Command); // that replica did not know of a
  site.ok("none", change(site, "node-1", 2, [pod(B, "b")]));
  expect(site.machine.hostByName("node-1")?.declared).toEqual({ revision: 2, index: site.index });
});

test("the destinations of a VIP are read once, however many members it has and however often its pool changes", () => {
  const site = cluster();
  const outbound = outboundSpec({ pools: ["web"], maxPorts: 1_024, except: ["192.0.2.0/24"] });
  site.configure(vip("web", "198.51.100.1", { spec: { outbound } }));
  const { dips, objects, outbound: index } = site.machine.inspect();
  const except = objects.vipAt(ip("198.51.100.1"))!.spec.outbound!.except!;
  const reads = vi.fn(() => except.values());
  Object.defineProperty(except, Symbol.iterator, { value: reads });
  for (const dip of [...dips.all(), ...dips.all()]) {
    index.objectsChanged();
    expect(index.vipsFor(dip)).toHaveLength(1);
  }
  expect(reads.mock.calls.length).toBeLessThanOrEqual(1);
});
