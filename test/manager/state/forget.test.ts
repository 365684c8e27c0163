/** Hosts, MUXes and backends come and go, and the state stays small. */
import { describe, expect, it } from "vitest";
import type { LogIndex, MuxId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { type Command, commandFormatOf } from "../../../manager/state/commands/commands.js";
import { createStateMachine } from "../../../manager/state/index.js";
import { QUARANTINE_MS } from "../../../manager/state/snat/quarantine.js";
import { held, pool, registerHost, type Site, smallSite } from "./fixture.js";
import { assertInvariants } from "./invariants.js";

const RAISE = { kind: "raise-level", level: LEVEL_OF.forgetting } as const;
const fence = (name: string): Command => ({ kind: "fence-host", name, reason: "scaled in" });

function raised(): Site {
  const site = smallSite();
  site.ok("none", RAISE);
  return site;
}

function expectRestores({ machine }: Site): void {
  const copy = createStateMachine();
  copy.restore(machine.snapshot(), machine.appliedIndex);
  expect(copy.digest()).toBe(machine.digest());
  assertInvariants(copy.inspect());
}

const ownsRanges = (site: Site, dip: string): boolean => site.machine.inspect().snat.ownsRanges(site.dipId(dip));

describe("a host", () => {
  it("is removed only when it is fenced, and comes back with a new id", () => {
    const site = raised();
    const { hostId } = site.register("node", ["10.0.1.1"]);
    expect(site.refused({ kind: "remove-host", name: "node" }).message).toContain("ananta host fence node");
    site.ok("host-fenced", fence("node"));
    site.ok("none", { kind: "remove-host", name: "node" });
    expect(site.refused({ kind: "remove-host", name: "node" }).code).toBe("NOT_FOUND");
    expectRestores(site);
    expect(site.register("node", ["10.0.1.1"]).hostId).toBe(hostId + 1);
  });

  it("can register, be fenced and be removed in one entry", () => {
    const site = raised();
    site.applyAll([registerHost("node", ["10.0.1.1"]), fence("node"), { kind: "remove-host", name: "node" }]);
    expect(site.machine.hosts()).toHaveLength(1);
    expectRestores(site);
  });

  it("is not shown after a hundred later fences, and leaves the state with level 6", () => {
    const site = smallSite();
    for (let n = 0; n < 103; n++) site.applyAll([registerHost(`node-${n}`, []), fence(`node-${n}`)]);
    const shown = site.machine.hosts();
    expect([shown.length, shown[1]?.name]).toEqual([101, "node-3"]);
    expect(site.machine.inspect().hosts.all()).toHaveLength(104);
    site.ok("none", RAISE);
    expect(site.machine.inspect().hosts.all()).toEqual(shown);
  });
});

describe("ports of a backend that its host declares but no longer runs", () => {
  function drop(site: Site): void {
    const [block = ""] = site.allocate("10.0.0.2", 8);
    site.register("host-1", ["10.0.0.1"], [held("10.0.0.2", block)], "second-boot");
  }

  it("stay owned at level 1, as in every build, and return with level 6", () => {
    const site = smallSite();
    drop(site);
    expect(ownsRanges(site, "10.0.0.2")).toBe(true);
    site.ok("none", RAISE);
    expect(ownsRanges(site, "10.0.0.2")).toBe(false);
  });

  it("return at once at level 6", () => {
    const site = raised();
    drop(site);
    expect(ownsRanges(site, "10.0.0.2")).toBe(false);
  });
});

describe("a lost MUX", () => {
  function lost(site: Site): Site {
    site.ok("none", { kind: "lose-mux", muxId: site.join("mux-2", "192.0.2.2"), incarnation: 1 });
    return site;
  }

  it("may send to hosts from level 6 on", () => {
    const site = lost(smallSite());
    expect(site.hostKeys("host-1", "mux")).toHaveLength(1);
    site.ok("none", RAISE);
    expect(site.hostKeys("host-1", "mux")).toHaveLength(2);
  });

  it("may send when its server is a host, too", () => {
    const site = lost(raised());
    site.register("node", ["192.0.2.2"]);
    expect(site.hostKeys("node", "mux")).toHaveLength(2);
  });

  it.each<[string, Command]>([
    ["is removed", { kind: "remove-mux", name: "mux-2" }],
    ["is drained", { kind: "drain-mux", name: "mux-2", reason: "retired", force: false }],
  ])("may not when it %s", (_what, command) => {
    const site = lost(raised());
    expect(site.apply(command).ok).toBe(true);
    expect(site.hostKeys("host-1", "mux")).toHaveLength(1);
    expectRestores(site);
  });

  it("is forgotten after 64 later ones, and a live one is never removed", () => {
    const site = raised();
    for (let n = 0; n < 70; n++)
      site.ok("none", { kind: "lose-mux", muxId: site.join(`old-${n}`, `192.0.2.${n + 2}`), incarnation: 1 });
    expect(site.machine.muxes()).toHaveLength(65);
    expect(site.refused({ kind: "remove-mux", name: "mux-1" }).code).toBe("FAILED_PRECONDITION");
  });
});

describe("a stopped MUX", () => {
  const leave = (muxId: number): Command => ({ kind: "leave-mux", muxId: muxId as MuxId, incarnation: 1 });

  it.each<[string, Command]>([
    ["it is removed", { kind: "remove-mux", name: "mux-2" }],
    ["it is drained", { kind: "drain-mux", name: "mux-2", reason: "retired", force: false }],
  ])("may send to hosts from level 9 on, until %s", (_what, command) => {
    const site = raised();
    site.ok("none", leave(site.join("mux-2", "192.0.2.2")));
    expect(site.hostKeys("host-1", "mux")).toHaveLength(1);
    site.ok("none", { kind: "raise-level", level: LEVEL_OF.stoppedMuxes });
    expect(site.hostKeys("host-1", "mux")).toHaveLength(2);
    expect(site.apply(command).ok).toBe(true);
    expect(site.hostKeys("host-1", "mux")).toHaveLength(1);
    expectRestores(site);
  });

  it("does not displace a lost one, which may still forward", () => {
    const site = raised();
    site.ok("none", { kind: "raise-level", level: LEVEL_OF.stoppedMuxes });
    const muxId = site.join("mux-2", "192.0.2.2");
    site.ok("none", { kind: "lose-mux", muxId, incarnation: 1 });
    for (let n = 3; n < 23; n++) site.ok("none", leave(site.join(`mux-${n}`, `192.0.2.${n}`)));
    expect(site.hostKeys("host-1", "mux")).toContain(`mux/${muxId}`);
  });
});

it("10,000 backends come, get ports and go, and the state does not grow", () => {
  const site = raised();
  const { machine } = site;
  /** Without the checks of `Site`, which read the whole state. */
  const apply = (...commands: readonly Command[]): void => {
    const index = ++site.index as LogIndex;
    const time = { clusterTimeMs: site.nowMs, wallMs: site.nowMs, muxSafeIndex: (index - 1) as LogIndex };
    const submitted = commands.map((command) => ({ origin: null, command }));
    const batch = { formatVersion: commandFormatOf(LEVEL_OF.forgetting), ...time, commands: submitted };
    expect(machine.apply(batch, index).results.filter(({ ok }) => !ok)).toEqual([]);
  };
  const bytes: number[] = [];
  for (let round = 0; round < 1_000; round++) {
    const dips = Array.from({ length: 10 }, (_, n) => `10.${1 + (round >> 8)}.${round & 255}.${n + 1}`);
    apply(registerHost(`node-${round}`, dips), { kind: "apply-objects", objects: [pool("web", dips)] });
    apply({ kind: "activate", upToIndex: site.index as LogIndex });
    apply(...dips.map((dip) => site.allocation(dip, 32)));
    apply(fence(`node-${round}`));
    site.nowMs += QUARANTINE_MS / 20;
    if (round % 10 === 0) bytes.push([...machine.snapshot()].reduce((sum, chunk) => sum + chunk.length, 0));
  }
  expect(Math.max(...bytes.slice(50))).toBeLessThan(1.1 * Math.max(...bytes.slice(0, 50)));
  expect(machine.inspect().dips.size).toBeLessThan(1_500);
  assertInvariants(machine.inspect());
  expectRestores(site);
});
