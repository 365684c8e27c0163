/** Steps of the wall clock of one process, there and back. Leases, quarantines and elections must not notice them. */
import { rmSync, writeFileSync } from "node:fs";
import type { Random } from "../../../lib/core/random.js";
import type { ChaosSite } from "../chaos-site.js";
import { clockFile } from "../links.js";
import { shownFile, stepIn } from "../stepped-clock.js";
import { type Fault, hold, pick } from "./fault.js";
import { REACTS_MS } from "./replicas.js";

/** Steps in ms. All exceed leases and the quarantine. Certificates are valid from an hour ago, and for 30 days. */
const STEPS_MS = { forward: [300_000, 86_400_000], back: [-300_000, -1_800_000] };
/** The child reads its two clocks one after the other, and may be interrupted for so many ms in between. */
const TOLERANCE_MS = 5_000;

type Choice = (chaos: ChaosSite, random: Random) => Promise<string | undefined>;

const stepped = (direction: keyof typeof STEPS_MS, whose: string, choose: Choice): Fault => ({
  name: `clock: ${whose} steps ${direction}`,
  wide: true,
  async run(chaos, random) {
    const [name, stepMs] = [await choose(chaos, random), pick(random, STEPS_MS[direction])];
    if (name === undefined) return null;
    const file = clockFile(name);
    const shows = (wantedMs: number): Promise<boolean> =>
      chaos.work.within(REACTS_MS, () => Math.abs(stepIn(shownFile(file)) - wantedMs) < TOLERANCE_MS);
    writeFileSync(file, String(stepMs));
    const hasStepped = await shows(stepMs);
    await chaos.sleep(hold(random));
    rmSync(file);
    await shows(0);
    return hasStepped ? `${name}, by ${stepMs / 1_000} s` : null;
  },
});

const leader: Choice = async (chaos) => (await chaos.leader())?.name;
const anyMux: Choice = ({ site }, random) => Promise.resolve(pick(random, site.plan.muxes).name);
const fencedHost: Choice = ({ clients }) => Promise.resolve(clients.fenced.host);

export const CLOCK_FAULTS: readonly Fault[] = [
  stepped("forward", "the leader's", leader),
  stepped("back", "the leader's", leader),
  stepped("forward", "a MUX's", anyMux),
  stepped("back", "the fenced member's", fencedHost),
];
