/** The chaos run must not cause violations by itself, so faults that overlap must be compatible. */
import { expect, test } from "vitest";
import { createRandom, type Random } from "../../lib/core/random.js";
import { testSeed } from "../kit/virtual-world.js";
import { virtualTime } from "../kit/virtual-time.js";
import type { ChaosSite } from "./chaos-site.js";
import { LINK_FAULTS } from "./faults/links.js";
import { MANAGER_FAULTS } from "./faults/managers.js";
import { Nemesis } from "./nemesis.js";

const MINUTES = 5;
const RESTART_MS = 3_000;

/** Five simulated Managers on virtual time. As in the real site, a paused one does not react to SIGTERM. */
function fakeSite(random: Random) {
  const { time, clock } = virtualTime();
  const managers = [1, 2, 3, 4, 5].map((n) => `manager-${n}`);
  const stopped = new Set<string>();
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => void clock.setTimer(ms, resolve));
  const site = {
    env: { clock },
    managers,
    mesh: { cut: () => undefined, heal: () => undefined },
    site: {
      plan: { muxes: [{ name: "mux-1" }], hosts: [{ name: "host-1" }] },
      api: { any: () => Promise.resolve({ before: 1, leader: 2 }) },
    },
    sleep,
    leader: () => {
      const live = managers.filter((name) => !stopped.has(name));
      return Promise.resolve({ name: live[random.below(live.length)]! }); // never empty: at most two are stopped
    },
    processes: {
      kill: (name: string) => {
        stopped.delete(name);
        return true;
      },
      end: async (name: string) => {
        await sleep(RESTART_MS);
        if (stopped.has(name)) throw new Error(`${name} is stopped, and so does not end`);
      },
      start: () => undefined,
      pause: (name: string) => void stopped.add(name),
      resume: (name: string) => void stopped.delete(name),
    },
    during: () => undefined,
    repaired: () => sleep(RESTART_MS),
  };
  return { time, chaos: site as unknown as ChaosSite };
}

test("the long pause of a leader and a fault that needs all Managers are never at the same time", async () => {
  const first = testSeed("nemesis");
  for (let seed = first; seed < first + 50; seed++) {
    const random = createRandom(seed);
    const { time, chaos } = fakeSite(random.fork());
    const nemesis = new Nemesis(chaos, random.fork(), [...MANAGER_FAULTS, ...LINK_FAULTS], () => undefined);
    let failure: unknown = null;
    let isOver = false;
    void nemesis
      .run(MINUTES * 60_000)
      .catch((caught: unknown) => (failure = caught))
      .finally(() => (isOver = true));
    await time.runUntil(() => isOver, 2 * MINUTES * 60_000);
    expect({ seed, isOver, failure }).toEqual({ seed, isOver: true, failure: null });
    const pause = nemesis.injected.find(({ name }) => name === "SIGSTOP for long");
    const wide = nemesis.injected.filter(({ name }) => /two Managers|rolling|bridge|one follower/.test(name));
    expect(pause, `seed ${seed}`).toBeDefined();
    expect(wide.length, `seed ${seed}`).toBeGreaterThan(0);
    expect(
      wide.filter(({ fromMs, toMs }) => fromMs < pause!.toMs && toMs > pause!.fromMs), // defined, as above
      `seed ${seed}`,
    ).toEqual([]);
  }
});
