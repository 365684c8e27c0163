/** `ananta ca rotate` under load. It has had an effect when every server has a certificate of the next CA. */
import type { Random } from "../../../lib/core/random.js";
import type { ChaosSite } from "../chaos-site.js";
import { HOST } from "../workload.js";
import { type Fault, leaderKilled, pick, without } from "./fault.js";
import { REACTS_MS, serversOf } from "./replicas.js";

const CONNECTIONS = { flows: 6, opensMax: 6, opensPerSecond: 60, lifetimeMs: null };

/** `meanwhile` runs as soon as the first Manager has the new CA. Returns the CA's generation. */
async function rotate(chaos: ChaosSite, server: string, meanwhile: () => Promise<unknown>): Promise<string> {
  const { work, promises } = chaos;
  const servers = serversOf(chaos);
  const next = Math.max(...servers.generations()) + 1;
  const command = servers.ananta(server, "ca", "rotate", "--wait", "60s");
  if (!(await work.within(REACTS_MS, () => servers.generations().includes(next))))
    throw new Error(`ananta ca rotate: ${(await command).text}`);
  await meanwhile();
  const haveFollowed = await work.within(2 * REACTS_MS, async () => {
    // The workload's host has no agent that would renew its certificate.
    if (servers.generations().at(-1) !== next) await servers.rejoin(HOST).catch(() => undefined);
    return servers.generations().every((generation) => generation === next);
  });
  if (!haveFollowed) promises.break("all servers follow a rotation", `generations ${servers.generations().join()}`);
  const { isOk, text } = await command;
  if (!isOk) promises.break("a rotation completes", text);
  return `generation ${next}`;
}

const follower = async (chaos: ChaosSite, random: Random): Promise<string> =>
  pick(random, without(chaos.managers, (await chaos.leader())?.name));

const rotation: Fault = {
  name: "CA: rotation",
  wide: true,
  async run(chaos, random) {
    const { clients, history, work, promises } = chaos;
    await clients.fenced.expectData();
    const flows = clients.fenced.connect(CONNECTIONS);
    await work.within(REACTS_MS, () => flows.statistics().open > 0 && flows.unansweredSince(0) === 0);
    const [changes, broken] = [history.memberChanges.length, flows.statistics().brokenCount];
    const target = await rotate(chaos, await follower(chaos, random), () => Promise.resolve());
    flows.finish();
    await work.within(REACTS_MS, () => flows.statistics().open === 0);
    // A host that a busy machine has kept from answering is no healthy primary.
    if (flows.statistics().brokenCount > broken && history.memberChanges.length === changes)
      promises.break("a rotation resets no connection of a fenced pool", flows.statistics().broken.at(-1)?.flow ?? "");
    return target;
  },
};

const withDeath: Fault = {
  name: "CA: rotation, with kill -9 of the leader",
  wide: true,
  run: async (chaos, random) => rotate(chaos, await follower(chaos, random), () => leaderKilled(chaos)),
};

const withAbsence: Fault = {
  name: "CA: rotation, while a Manager and a MUX are off",
  wide: true,
  async run(chaos, random) {
    const server = pick(random, chaos.managers);
    // This program has the certificate of the first Manager's server, which only that Manager renews.
    const away = [pick(random, without(chaos.managers.slice(1), server)), pick(random, chaos.site.plan.muxes).name];
    for (const name of away) chaos.processes.kill(name);
    const target = await rotate(chaos, server, () => chaos.sleep(3_000).then(() => chaos.processes.startAll()));
    return `${target}, without ${away.join(" and ")}`;
  },
};

export const KEY_FAULTS: readonly Fault[] = [rotation, withDeath, withAbsence];
