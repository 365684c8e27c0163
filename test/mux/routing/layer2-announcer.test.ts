/** MUXes that divide VIPs among themselves on a local network, on virtual time. */
import { describe, expect, it } from "vitest";
import type { IpAddress } from "../../../lib/core/brands.js";
import { Layer2Announcer, SILENCE_MS } from "../../../mux/routing/layer2-announcer.js";
import { vipsOf } from "../../../mux/routing/vip-owners.js";
import { silentLog } from "../../kit/silent-log.js";
import { virtualTime } from "../../kit/virtual-time.js";

const VIPS = Array.from({ length: 12 }, (_, at) => `203.0.113.${at + 1}` as IpAddress);
const REPORT_MS = 500;
const STEP_MS = 50;

/** MUXes that hear from each other every 500 ms, and a machine that remembers who said last that it has a VIP. */
function network(names: readonly string[]) {
  const { time, clock } = virtualTime();
  const live = new Map<string, { heardAtMs: number; announces: boolean }>();
  const remembered = new Map<IpAddress, string>();
  const answering = new Map<string, ReadonlySet<IpAddress>>();
  const announcers = new Map<string, Layer2Announcer>();
  /** Machines that are no MUXes, by their addresses. */
  const strangers = new Map<IpAddress, string>();
  const othersWith = (own: string, vips: readonly IpAddress[]): ReadonlyMap<IpAddress, string> =>
    new Map(
      vips.flatMap((vip) => {
        const other = strangers.get(vip) ?? [...answering].find(([name, its]) => name !== own && its.has(vip))?.[0];
        return other === undefined ? [] : [[vip, other]];
      }),
    );
  const start = (name: string): void => {
    const announcer = new Layer2Announcer({
      clock,
      log: silentLog,
      name,
      openResponder: () => ({
        answerFor: (vips) => void answering.set(name, new Set(vips)),
        announce: (vips) => vips.forEach((vip) => remembered.set(vip, name)),
        othersWith: (vips) => Promise.resolve(othersWith(name, vips)),
        close: () => undefined,
      }),
      others: () =>
        [...live].flatMap(([other, { heardAtMs, announces }]) =>
          other !== name && announces && time.nowMs - heardAtMs <= SILENCE_MS ? [other] : [],
        ),
      selfTest: () => true,
      willAnnounce: () => undefined,
    });
    announcer.start();
    announcers.set(name, announcer);
  };
  const step = (): void => {
    for (const [name, announcer] of announcers) {
      if (time.nowMs % REPORT_MS === 0) live.set(name, { heardAtMs: time.nowMs, announces: true });
      announcer.announce(VIPS);
    }
    clock.setTimer(STEP_MS, step);
  };
  for (const name of names) start(name);
  step();
  return {
    time,
    start,
    remembered,
    strangers,
    announcers,
    warnings: () => [...announcers.values()].flatMap(({ warnings }) => warnings),
    kill(name: string): void {
      announcers.delete(name);
      answering.delete(name);
    },
    drain(name: string): void {
      announcers.get(name)!.drain();
      announcers.delete(name);
      live.set(name, { heardAtMs: time.nowMs, announces: false });
    },
    /** Names of the MUXes that answer for a VIP. */
    answering: (vip: IpAddress) => [...answering].flatMap(([name, vips]) => (vips.has(vip) ? [name] : [])),
    share: (name: string) => announcers.get(name)?.announced.length ?? 0,
  };
}

describe("MUXes on a local network", () => {
  it("divide the VIPs evenly, and each VIP has one MUX", async () => {
    const { time, announcers, answering, share } = network(["mux-1", "mux-2", "mux-3"]);
    await time.advance(5_000);
    expect([...announcers.keys()].map(share)).toEqual([4, 4, 4]);
    expect(VIPS.map((vip) => answering(vip).length)).toEqual(VIPS.map(() => 1));
  });

  it("take over the VIPs of a dead MUX within 1.5 s, and tell the network", async () => {
    const { time, answering, remembered, kill } = network(["mux-1", "mux-2", "mux-3"]);
    await time.advance(5_000);
    kill("mux-2");
    await time.advance(1_500);
    expect(VIPS.filter((vip) => answering(vip).length === 0)).toEqual([]);
    expect([...remembered.values()]).not.toContain("mux-2");
  });

  it("take over the VIPs of a MUX that drains at once", async () => {
    const { time, answering, remembered, drain } = network(["mux-1", "mux-2"]);
    await time.advance(5_000);
    drain("mux-1");
    await time.advance(2 * STEP_MS);
    expect(VIPS.map(answering)).toEqual(VIPS.map(() => ["mux-2"]));
    expect(new Set(remembered.values())).toEqual(new Set(["mux-2"]));
  });

  it.each(["kill", "drain"] as const)("correct a machine that remembers the wrong MUX, at its %s", async (end) => {
    const site = network(["mux-1", "mux-2"]);
    await site.time.advance(10_000);
    for (const vip of VIPS) site.remembered.set(vip, "mux-2"); // it heard no other MUX for a moment
    site[end]("mux-2");
    await site.time.advance(1_500);
    expect(new Set(site.remembered.values())).toEqual(new Set(["mux-1"]));
  });

  it("report a VIP that another machine answers for, go on serving it, and notice the end of that", async () => {
    const { time, strangers, warnings, answering } = network(["mux-1", "mux-2"]);
    strangers.set(VIPS[0]!, "02:00:00:00:00:99");
    await time.advance(8_000);
    expect(warnings()).toEqual([
      "the machine 02:00:00:00:00:99 answers for the VIP 203.0.113.1, too; give one of them another address",
    ]);
    expect(answering(VIPS[0]!)).toHaveLength(1);
    strangers.clear();
    await time.advance(4_000);
    expect(warnings()).toEqual([]);
    strangers.set(VIPS[5]!, "02:00:00:00:00:98");
    await time.advance(65_000);
    expect(warnings()).toEqual([expect.stringContaining("203.0.113.6")]);
  });

  it("doubt a new VIP until they have asked the network for it", async () => {
    const { time, strangers, announcers } = network(["mux-1"]);
    const doubts = () => announcers.get("mux-1")?.doubts;
    strangers.set(VIPS[0]!, "02:00:00:00:00:99");
    await time.advance(2_500);
    expect(doubts()).toMatchObject({ [VIPS[0]!]: "", [VIPS[1]!]: "" });
    await time.advance(2_500);
    expect(doubts()).toEqual({ [VIPS[0]!]: "" });
    await time.advance(3_000);
    expect(doubts()).toEqual({ [VIPS[0]!]: "02:00:00:00:00:99" });
  });

  it("do not report each other while they hand VIPs over", async () => {
    const { time, start, warnings } = network(["mux-1"]);
    for (let step = 1; step <= 200; step++) {
      if (step % 30 === 0) start(`mux-${step}`);
      await time.advance(2 * STEP_MS);
      expect(warnings()).toEqual([]);
    }
  });

  it("leave no VIP without an answer when a MUX joins", async () => {
    const { time, answering, share, start } = network(["mux-1", "mux-2"]);
    await time.advance(5_000);
    start("mux-3");
    for (let waited = 0; waited < 5_000; waited += STEP_MS) {
      await time.advance(STEP_MS);
      expect(VIPS.filter((vip) => answering(vip).length === 0)).toEqual([]);
    }
    expect(share("mux-3")).toBe(4);
  });
});

describe("the share of a MUX", () => {
  it("changes little when another MUX leaves", () => {
    const vips = Array.from({ length: 1_000 }, (_, at) => `10.9.${at >> 8}.${at & 255}` as IpAddress);
    const all = ["a", "b", "c", "d", "e"];
    const ownersOf = (muxes: readonly string[]): Map<IpAddress, string> =>
      new Map(muxes.flatMap((mux) => vipsOf(mux, vips, muxes).map((vip) => [vip, mux] as const)));
    const [before, after] = [ownersOf(all), ownersOf(all.slice(0, 4))];
    expect([before.size, after.size]).toEqual([1_000, 1_000]);
    const moved = vips.filter((vip) => before.get(vip) !== "e" && before.get(vip) !== after.get(vip)).length;
    expect(moved).toBeLessThan(100);
  });
});
