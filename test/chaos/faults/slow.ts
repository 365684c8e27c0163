/**
 * Faults of `--slow`: processes, disks, links and name servers that are slow. Those that the harness only imitates
 * measure their effect, so that a change of the product cannot make them harmless unnoticed.
 */
import { rmSync, writeFileSync } from "node:fs";
import { assert } from "../../../lib/core/assert.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Random } from "../../../lib/core/random.js";
import type { ChaosSite } from "../chaos-site.js";
import { slowFlag } from "../links.js";
import { DELAYS_MS } from "../slow-calls.js";
import { type Fault, hold, pick } from "./fault.js";

/** Delay in ms in each direction. */
const DISTANCE_MS = 150;
/** A starved process runs for the first of these times in ms, and waits for the second. */
const [RUNS_MS, WAITS_MS] = [20, 980];
const WRITE_LIMITS = { deadlineMs: 60_000, hedgeMs: 5_000 };

const starved = (who: string, choose: (chaos: ChaosSite, random: Random) => Promise<readonly string[]>): Fault => ({
  name: `slow: 2 % of a core for ${who}`,
  wide: true,
  async run(chaos, random) {
    const names = await choose(chaos, random);
    // Long enough for leases to end and for time limits to adapt.
    const untilMs = chaos.env.clock.nowMs() + 5_000 + 3 * hold(random);
    const starve = async (name: string, afterMs: number): Promise<void> => {
      await chaos.sleep(afterMs);
      while (chaos.env.clock.nowMs() < untilMs) {
        chaos.processes.pause(name);
        await chaos.sleep(WAITS_MS);
        chaos.processes.resume(name);
        await chaos.sleep(RUNS_MS);
      }
    };
    await Promise.all(names.map((name) => starve(name, random.below(WAITS_MS))));
    return names.length === 0 ? null : names.join(", ");
  },
});

const STARVED = [
  starved("the leader", async (chaos) => [(await chaos.leader())?.name ?? []].flat()),
  starved("all Managers", ({ managers }) => Promise.resolve(managers)),
  starved("a MUX and a host", ({ site }, random) =>
    Promise.resolve([pick(random, site.plan.muxes).name, pick(random, site.plan.hosts).name]),
  ),
];

/** Returns the time in ms until a change is in force. */
async function timeOfChange({ site, env, promises }: ChaosSite): Promise<number> {
  const startMs = env.clock.nowMs();
  const metadata = { tenant: "default", name: "timed", labels: { at: startMs.toFixed(0) } };
  await site.api
    .apply(site.api.newSession(), [{ metadata, backendPool: {} }], WRITE_LIMITS)
    .catch((caught: unknown) => promises.break("a slow site accepts changes", AnantaError.from(caught).message));
  return env.clock.nowMs() - startMs;
}

/**
 * A fault that lasts while `set` is on. The leader and a MUX die in it and start again, and a change must then succeed.
 * `least`: the shortest times in ms that the fault allows for the repair and for the change.
 */
const withElection = (
  name: string,
  set: (chaos: ChaosSite, isOn: boolean) => void,
  least: { readonly repairMs?: number; readonly changeMs?: number },
): Fault => ({
  name: `slow: ${name}`,
  wide: true,
  async run(chaos, random) {
    const { clock } = chaos.env;
    set(chaos, true);
    try {
      await chaos.sleep(hold(random));
      await chaos.repaired();
      const dying = [(await chaos.leader())?.name ?? [], pick(random, chaos.site.plan.muxes).name].flat();
      for (const victim of dying) chaos.processes.kill(victim);
      await chaos.sleep(hold(random));
      const startMs = clock.nowMs();
      await chaos.repaired();
      const [repairMs, changeMs] = [clock.nowMs() - startMs, await timeOfChange(chaos)];
      assert(repairMs >= (least.repairMs ?? 0) && changeMs >= (least.changeMs ?? 0), `${name} slow the site down`);
      return `${dying.join(" and ")} died; back after ${repairMs.toFixed(0)} ms, a change took ${changeMs.toFixed(0)} ms`;
    } finally {
      set(chaos, false);
    }
  },
});

const byFlag =
  (what: keyof typeof DELAYS_MS) =>
  (_: ChaosSite, isOn: boolean): void =>
    isOn ? writeFileSync(slowFlag(what), "") : rmSync(slowFlag(what));

export const SLOW_FAULTS: readonly Fault[] = [
  ...STARVED,
  withElection(`${DELAYS_MS.syncs} ms per fsync`, byFlag("syncs"), { changeMs: DELAYS_MS.syncs }),
  withElection(
    `${DISTANCE_MS} ms between replicas`,
    ({ mesh, managers }, isOn) => mesh.delay(managers, isOn ? DISTANCE_MS : 0),
    { changeMs: 2 * DISTANCE_MS },
  ),
  withElection(`${DELAYS_MS.lookUps} ms per name look-up`, byFlag("lookUps"), { repairMs: DELAYS_MS.lookUps }),
];
