/** Questions to the replicas, and commands of an operator, that several faults share. */
import { operator } from "../../../lib/client/methods.js";
import { assert } from "../../../lib/core/assert.js";
import type { ChaosSite } from "../chaos-site.js";
import type { JoinedServers } from "../joined-servers.js";

/** Working time in ms in which a process starts and the site reacts to it. */
export const REACTS_MS = 30_000;
const STATUS_MS = 3_000;
/** Pause in ms before each question. Faults ask again and again, and must leave processor time to the site. */
const PAUSE_MS = 150;
const ATTEMPTS = 4;

/** The leader's status; null: there is none. */
export async function statusOfLeader(chaos: ChaosSite) {
  await chaos.sleep(PAUSE_MS);
  const leader = await chaos.leader();
  if (leader === null) return null;
  return chaos.site.api
    .one(chaos.managers.indexOf(leader.name), operator.clusterStatus, {}, STATUS_MS)
    .catch(() => null);
}

/** Starts what is down. Breaks the promise unless the replica then applies what is committed by now, and votes. */
export async function expectCaughtUp(chaos: ChaosSite, name: string, promise: string): Promise<void> {
  await chaos.repaired();
  const commitIndex = (await chaos.leader())?.view.commitIndex ?? 0;
  const hasCaughtUp = await chaos.work.within(REACTS_MS, async () => {
    const view = await chaos.site.api.status(chaos.managers.indexOf(name), STATUS_MS).catch(() => null);
    return view !== null && view.appliedIndex >= commitIndex && view.notVoting === "";
  });
  if (!hasCaughtUp) chaos.promises.break(promise, name);
}

export function serversOf({ servers }: ChaosSite): JoinedServers {
  assert(servers !== null, "the faults of --all run on joined servers");
  return servers;
}

/** Runs `ananta` on a Manager's server, and repeats it after an error, as an operator would. Throws if that stays. */
export async function succeed(chaos: ChaosSite, server: string, ...words: readonly string[]): Promise<string> {
  for (let attempt = 1; ; attempt++) {
    const { isOk, text } = await serversOf(chaos).ananta(server, ...words);
    if (isOk) return text;
    if (attempt === ATTEMPTS) throw new Error(`ananta ${words.join(" ")}: ${text}`);
    await chaos.sleep(1_000);
  }
}
