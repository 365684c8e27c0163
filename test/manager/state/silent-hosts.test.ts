/**
 * Silent hosts, and hosts that an operator has drained: the state of their DIPs in the MUXes' view, at both feature
 * levels.
 */
import { describe, expect, test } from "vitest";
import type { HostId, LogIndex } from "../../../lib/core/brands.js";
import { MEMBER_DOWN, MEMBER_DRAINING, type MuxPoolItem } from "../../../lib/dataplane/mux-items.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { pool, type Site, smallSite, WALL_MS } from "./fixture.js";

const poolItem = (site: Site): MuxPoolItem => site.muxView.get("pool/1") as MuxPoolItem;
const states = (site: Site): readonly unknown[] => poolItem(site).members.map(({ state }) => state);

const startOf = (site: Site, name: string): { readonly hostId: HostId; readonly incarnation: number } => {
  const { hostId, incarnation } = site.machine.hostByName(name)!;
  return { hostId, incarnation };
};
const expire = (site: Site, ...names: readonly string[]) =>
  ({ kind: "expire-hosts", hosts: names.map((name) => startOf(site, name)) }) as const;
const renew = (site: Site, ...names: readonly string[]) =>
  ({ kind: "renew-hosts", hosts: names.map((name) => startOf(site, name)) }) as const;
const raise = (site: Site) => site.ok("none", { kind: "raise-level", level: 2 });

/** Returns another state machine, restored from a snapshot of `site`. */
function copyOf(site: Site): ReturnType<typeof createStateMachine> {
  const copy = createStateMachine();
  copy.restore([...site.machine.snapshot()], site.index as LogIndex);
  return copy;
}

describe("a silent host", () => {
  test("gets no new flows for its DIPs, keeps its ports, and gets flows again when it answers", () => {
    const site = smallSite();
    site.allocate("10.0.0.1", 8);
    site.nowMs = 3_000;
    site.ok("none", expire(site, "host-1"));
    expect(states(site)).toEqual([MEMBER_DRAINING, MEMBER_DRAINING]);
    expect(site.machine.silentSinceMs(1 as HostId)).toBe(WALL_MS + 3_000);
    expect(site.machine.snatUsage()[0]).toMatchObject({ owned: 1 });
    site.ok("none", renew(site, "host-1"));
    expect(poolItem(site).members[0]).not.toHaveProperty("state");
    expect(site.machine.silentSinceMs(1 as HostId)).toBeNull();
  });

  test("serves all its DIPs again when the same process registers with only some of them", () => {
    const site = smallSite();
    site.ok("none", expire(site, "host-1"));
    site.register("host-1", ["10.0.0.2"]);
    expect(poolItem(site).members.every((member) => !("state" in member))).toBe(true);
  });

  test("is taken out unless more than 30 % of the hosts would be out at feature level 1; level 2 has no limit", () => {
    const site = smallSite();
    for (let at = 2; at <= 5; at++) site.register(`host-${at}`, [`10.0.1.${at}`]);
    expect(site.refused(expire(site, "host-1", "host-2")).message).toContain("2 of 5 hosts are silent together");
    site.ok("none", expire(site, "host-1"));
    site.refused(expire(site, "host-2"));
    raise(site);
    site.ok("none", expire(site, "host-2", "host-3", "host-4", "host-5"));
    expect(site.machine.hosts().every(({ isExpired }) => isExpired)).toBe(true);
  });

  test("also loses its UDP flows from feature level 2 on, unless its pool fails open", () => {
    const site = smallSite();
    raise(site);
    site.ok("none", expire(site, "host-1"));
    expect(states(site)).toEqual([MEMBER_DOWN, MEMBER_DOWN]);
    site.configure(pool("web", ["10.0.0.1", "10.0.0.2"], { spec: { allDown: "failOpen" } }));
    expect(states(site)).toEqual([MEMBER_DRAINING, MEMBER_DRAINING]);
  });

  test("keeps the flows of a pool that has no other member, from feature level 6 on", () => {
    const site = smallSite();
    raise(site);
    site.ok("none", expire(site, "host-1"));
    site.ok("none", { kind: "raise-level", level: 6 });
    expect(states(site)).toEqual([undefined, undefined]);
    const [forDns] = site.machine.muxItemsOf({ kind: "BackendPool", tenant: "default", name: "web" }, "health");
    expect(forDns).toMatchObject({ members: [{ state: MEMBER_DOWN }, { state: MEMBER_DOWN }] });
    expect([...copyOf(site).muxItems()]).toContainEqual(poolItem(site));
    site.register("host-2", ["10.0.1.2"]);
    site.configure(pool("web", ["10.0.0.1", "10.0.0.2", "10.0.1.2"]));
    expect(states(site)).toEqual([MEMBER_DOWN, MEMBER_DOWN, undefined]);
    site.ok("none", expire(site, "host-2"));
    expect(states(site)).toEqual([undefined, undefined, undefined]);
    site.ok("none", renew(site, "host-1"));
    expect(states(site)).toEqual([undefined, undefined, MEMBER_DOWN]);
  });

  test("has equal records after the level is raised, whether the state came from a snapshot or from the log", () => {
    const site = smallSite();
    site.ok("none", expire(site, "host-1"));
    const restored = copyOf(site);
    expect(restored.digest()).toBe(site.machine.digest());
    expect(restored.hostByName("host-1")).toMatchObject({ isExpired: true });
    raise(site);
    restored.apply(
      {
        formatVersion: 3,
        clusterTimeMs: site.nowMs,
        wallMs: WALL_MS + site.nowMs,
        muxSafeIndex: 0 as LogIndex,
        commands: [{ origin: null, command: { kind: "raise-level", level: 2 } }],
      },
      site.index as LogIndex,
    );
    expect(restored.digest()).toBe(site.machine.digest());
    site.nowMs = 7_000;
    site.ok("none", renew(site, "host-1"));
    site.ok("none", expire(site, "host-1"));
    expect(copyOf(site).digest()).toBe(site.machine.digest());
    expect(copyOf(site).silentSinceMs(1 as HostId)).toBe(WALL_MS + 7_000);
  });
});

describe("a drained host", () => {
  const drain = { kind: "drain-host", name: "host-1", reason: "new kernel" } as const;
  const undrain = { kind: "undrain-host", name: "host-1" } as const;

  test("gets no new flows until it is undrained, also after restarts of its agent and after snapshots", () => {
    const site = smallSite();
    raise(site);
    site.nowMs = 5_000;
    expect(site.ok("host-drained", drain)).toEqual({ kind: "host-drained", hostId: 1, changed: true });
    expect(states(site)).toEqual([MEMBER_DRAINING, MEMBER_DRAINING]);
    site.nowMs = 9_000;
    expect(site.ok("host-drained", { ...drain, reason: "new disk" }).changed).toBe(false);
    site.register("host-1", ["10.0.0.1", "10.0.0.2"], [], "after the reboot");
    expect(states(site)).toEqual([MEMBER_DRAINING, MEMBER_DRAINING]);
    expect(copyOf(site).hostByName("host-1")?.drain).toEqual({ reason: "new disk", sinceMs: 5_000 });
    expect(copyOf(site).digest()).toBe(site.machine.digest());
    expect(site.ok("host-undrained", undrain).changed).toBe(true);
    expect(poolItem(site).members.every((member) => !("state" in member))).toBe(true);
    expect(site.ok("host-undrained", undrain).changed).toBe(false);
  });

  test("must be registered, and needs feature level 2", () => {
    const site = smallSite();
    expect(() => site.apply(drain)).toThrow("drain-host: needs feature level 2, and the cluster is at level 1");
    site.index--; // no log entry was applied
    raise(site);
    expect(site.refused({ ...undrain, name: "host-9" })).toMatchObject({ code: "NOT_FOUND" });
    expect(site.refused({ ...drain, name: "host-9" }).message).toBe("no host is named host-9");
  });
});
