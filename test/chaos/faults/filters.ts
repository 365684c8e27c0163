/**
 * A leader's server loses some packets: large ones, or those of one port. Its heartbeats may still pass, and yet
 * another replica must lead soon (docs/internals/consensus.md, "Faults").
 */
import type { SitePlan } from "../../../sandbox/site.js";
import type { ChaosSite } from "../chaos-site.js";
import { portOf } from "../links.js";
import type { Filter } from "../proxy-mesh.js";
import type { Fault } from "./fault.js";

/** Working time in ms after which a replica that can serve leads. */
const REPLACED_MS = 10_000;
const MTU = 1_500;
const LIMITS = { deadlineMs: 60_000, hedgeMs: 2_000 };

/** Writes an entry that is larger than a packet. The workload's own entries may all be smaller. */
async function writeLargeEntry({ site, env }: ChaosSite): Promise<void> {
  const metadata = { tenant: "default", name: "large", labels: { at: env.clock.nowMs().toFixed(0) } };
  const members = Array.from({ length: 200 }, (_, at) => ({ dip: `10.6.0.${at + 1}` }));
  await site.api.apply(site.api.newSession(), [{ metadata, backendPool: { members } }], LIMITS);
}

const filtered = (what: string, filterOf: (leader: SitePlan["managers"][number]) => Filter): Fault => ({
  name: `filter: the leader loses ${what}`,
  wide: true,
  async run(chaos, random) {
    const { mesh, work, promises, env } = chaos;
    const name = (await chaos.leader())?.name;
    const leader = chaos.site.plan.managers.find((one) => one.name === name);
    if (leader === undefined) return null;
    mesh.filter(filterOf(leader));
    const written = writeLargeEntry(chaos).catch((caught: unknown) =>
      promises.break("a write succeeds although one server loses packets", String(caught)),
    );
    const hasLost = await work.within(REPLACED_MS, () => mesh.filtered().length > 0);
    const sinceMs = env.clock.nowMs();
    const isReplaced = async (): Promise<boolean> => ((await chaos.leader())?.name ?? name) !== name;
    if (hasLost && !(await work.within(REPLACED_MS, isReplaced)))
      promises.break("a leader that cannot serve is replaced within 10 s", leader.name);
    const tookMs = env.clock.nowMs() - sinceMs;
    await chaos.sleep(2_000);
    mesh.heal(random.below(2) === 0);
    await written;
    return hasLost ? `${leader.name}, replaced after ${tookMs.toFixed(0)} ms` : null;
  },
});

export const FILTER_FAULTS: readonly Fault[] = [
  filtered(`packets above ${MTU} bytes`, ({ name }) => ({ kind: "size", name, bytesMax: MTU, isBothWays: true })),
  filtered("its API port", ({ api }) => ({ kind: "port", port: portOf(api) })),
  filtered("its Raft port", ({ raft }) => ({ kind: "port", port: portOf(raft) })),
];
