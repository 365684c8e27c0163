/** Standing reserves, and the other rules for SNAT ports that come with their feature level. */
import { describe, expect, test } from "vitest";
import type { LogIndex } from "../../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../../lib/core/feature-level.js";
import { agentBootId } from "../../../../lib/dataplane/host-probe.js";
import { createStateMachine } from "../../../../manager/state/create-state-machine.js";
import { blockText, LARGE, pool, Site, vip, vipRef } from "../fixture.js";

const VIP = "198.51.100.1";
const [A, B] = ["10.0.0.1", "10.0.0.2"];
const boot = (start: number): string => agentBootId(new Uint8Array(16).fill(start));
const others = (count: number): string[] => Array.from({ length: count }, (_, at) => `10.1.0.${at + 1}`);

/** Host Agents run A and B. The VIP has these members. */
function siteWith(
  members: readonly string[],
  { level = LEVEL_OF.portReserve, maxPorts = 64_512, table = 200_000 } = {},
) {
  const site = new Site();
  site.bootstrap();
  site.ok("none", { kind: "raise-level", level });
  site.join("mux-1", "192.0.2.1", { ...LARGE, snatRanges: table });
  site.register("a", [A], [], boot(1));
  site.register("b", [B], [], boot(1));
  site.configure(vip("web", VIP, { outbound: ["web"], maxPorts }), pool("web", members, { maxMembers: 200 }));
  return site;
}

const blocksOf = (site: Site, dip: string, protocol: 6 | 17 = 6) =>
  site.machine.snatBlocks({ dip: site.dipId(dip), protocol }).filter(({ state }) => state === "owned");
const portsOf = (site: Site, dip: string, protocol: 6 | 17 = 6): number =>
  blocksOf(site, dip, protocol).reduce((sum, { count }) => sum + count * 8, 0);
const reserveOf = (site: Site, host: string): number | undefined =>
  site.machine.snatReserves(site.machine.hostByName(host)!.hostId).find(({ protocol }) => protocol === 6)?.ports;

function takeAll(site: Site, dip: string): void {
  while (site.apply(site.allocation(dip, 4_096)).ok) continue;
}

describe("a backend gets its reserve", () => {
  test("of both protocols and from port 32768 on, in the entry that activates its VIP", () => {
    const site = siteWith([A]);
    expect(blocksOf(site, A)).toMatchObject([{ range: 32_768 / 8, count: 1_024, grantedIndex: site.index }]);
    expect([portsOf(site, A, 17), reserveOf(site, "a"), reserveOf(site, "b")]).toEqual([8_192, 8_192, undefined]);
  });

  test("in the entry that adds it to a pool, so that its host learns of VIP and ports together", () => {
    const site = siteWith([A]);
    site.applyObjects(pool("web", [A, B], { maxMembers: 200 }));
    expect([site.hostKeys("b", "outbound").length, site.hostKeys("b", "range").length]).toEqual([1, 2_048]);
    expect(portsOf(site, A)).toBe(8_192);
  });

  test("in the entry that registers its host, and only once", () => {
    const site = siteWith(["10.0.0.3"]);
    site.register("c", ["10.0.0.3"], [], boot(1));
    expect(site.hostKeys("c", "range")).toHaveLength(2_048);
    site.register("c", ["10.0.0.3"], [], boot(1));
    expect(site.hostKeys("c", "range")).toHaveLength(2_048);
  });

  test.each([
    ["half of the VIP among 100 members", siteWith([A, ...others(99)]), 256],
    ["half of its limit", siteWith([A], { maxPorts: 1_024 }), 512],
    ["its limit, if that is tiny", siteWith([A], { maxPorts: 8 }), 8],
    ["a quarter of a small table among all DIPs", siteWith([A], { table: 1_024 }), 512],
    ["nothing below the feature level", siteWith([A], { level: LEVEL_OF.portReserve - 1 }), 0],
  ])("within %s", (_what, site, ports) => {
    expect(portsOf(site, A)).toBe(ports);
  });

  test("but not from a client that is no Host Agent, which would not learn of it", () => {
    const site = siteWith(["10.0.0.3"]);
    site.register("c", ["10.0.0.3"]);
    expect([portsOf(site, "10.0.0.3"), reserveOf(site, "c")]).toEqual([0, undefined]);
  });

  test("but only 32 ports each time that its agent starts without its record", () => {
    const site = siteWith([A]);
    for (let start = 2; start < 10; start++) site.register("a", [A], [], boot(start));
    expect(portsOf(site, A)).toBe(32);
    expect(site.machine.snatUsageOf(blocksOf(site, A)[0]!.vip)[0]?.quarantined).toBe(1_024 + 7 * 4);
  });
});

describe("when one backend takes all that it can", () => {
  test("the reserves of the others shrink, and stay so when their ports have returned", () => {
    const site = siteWith([A, B]);
    takeAll(site, A);
    expect(reserveOf(site, "b")).toBe(4_096);
    site.release(B, blockText({ ...blocksOf(site, B)[0]!, count: 512 }));
    site.muxSafeIndex = site.index;
    site.elapse(5_000);
    expect(reserveOf(site, "b")).toBe(4_096);
  });

  test("a new member finds ports, and one refusal recalls its whole fair share", () => {
    const site = siteWith([A]);
    takeAll(site, A);
    expect(portsOf(site, A)).toBe(64_512 - 4_032);
    site.configure(pool("web", [A, B], { maxMembers: 200 }));
    expect(portsOf(site, B)).toBe(2_016);
    expect(site.apply(site.allocation(B, 8))).toMatchObject({ facts: { reason: "recalling", retryAfterMs: 5_000 } });
    expect(site.machine.snatContests()[0]?.asked).toMatchObject([{ dip: { address: A }, ranges: 3_780 }]);
  });
});

test("the reserves of a deleted VIP return only from the hosts that the leader names, while it stays deleted", () => {
  const site = siteWith([A, B]);
  const address = blocksOf(site, A)[0]!.vip;
  const [a, b] = [site.machine.hostByName("a")!.hostId, site.machine.hostByName("b")!.hostId];
  site.delete(vipRef("web"));
  expect([...site.machine.strandedRanges()]).toEqual([]);
  site.activate();
  expect([...site.machine.strandedRanges()]).toEqual([[address, [a, b]]]);
  site.ok("none", { kind: "reclaim-ranges", vips: [{ vip: address, hosts: [a] }] });
  expect([portsOf(site, A), portsOf(site, A, 17), portsOf(site, B)]).toEqual([0, 0, 8_192]);
  site.configure(vip("web", VIP, { outbound: ["web"] }));
  site.ok("none", { kind: "reclaim-ranges", vips: [{ vip: address, hosts: [a, b] }] });
  expect([portsOf(site, A), portsOf(site, B)]).toEqual([8_192, 8_192]);
});

test("ranges that an agent releases rest for 5 s, before orphaned ones and also after a snapshot", () => {
  const site = siteWith([A, B]);
  site.register("b", [B], [], boot(2));
  site.elapse(1_000);
  site.release(A, blockText({ ...blocksOf(site, A)[0]!, count: 2 }));
  site.muxSafeIndex = site.index;
  const restored = createStateMachine();
  restored.restore([...site.machine.snapshot()], site.index as LogIndex);
  expect([restored.digest(), restored.nextTickDueMs()]).toEqual([site.machine.digest(), 6_000]);
  const resting = (afterMs: number): number | undefined => {
    site.elapse(afterMs);
    return site.machine.snatUsage()[0]?.quarantined;
  };
  expect([resting(4_999), resting(1), resting(113_999), resting(1)]).toEqual([1_026, 1_024, 1_024, 0]);
});
