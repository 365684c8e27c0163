/**
 * Replaces a Manager by one with a new node id, as docs/reference/operations.md says for joined servers:
 *
 *     ananta cluster remove --> its server joins again --> the leader adds a learner --> and promotes it
 *
 * In between the leader also reduces the four voters to three, so each replacement is several changes of voters.
 */
import type { Random } from "../../../lib/core/random.js";
import type { ChaosSite } from "../chaos-site.js";
import { type Fault, leaderKilled, pick, without } from "./fault.js";
import { expectCaughtUp, REACTS_MS, serversOf, statusOfLeader, succeed } from "./replicas.js";

/** Maximum time in ms from the start of `ananta` until the leader dies. The command takes about as long. */
const REMOVAL_MS = 1_500;

type Death = "leader, in the removal" | "leader, before the promotion" | "learner" | null;

async function replace(chaos: ChaosSite, random: Random, name: string, death: Death): Promise<string> {
  const { processes, work } = chaos;
  const servers = serversOf(chaos);
  const former = servers.nodeIdOf(name);
  const roleOf = async (id: number) => (await statusOfLeader(chaos))?.replicas.find(({ nodeId }) => nodeId === id);
  const expect = async (what: string, condition: () => Promise<boolean>): Promise<void> => {
    if (!(await work.within(REACTS_MS, condition))) throw new Error(`${name}, formerly node ${former}: ${what}`);
  };
  processes.mayEnd(name, true);
  await Promise.all([
    succeed(chaos, pick(random, without(chaos.managers, name)), "cluster", "remove", String(former)),
    death === "leader, in the removal" ? chaos.sleep(random.below(REMOVAL_MS)).then(() => leaderKilled(chaos)) : null,
  ]);
  await processes.end(name);
  processes.mayEnd(name, false);
  servers.eraseData(name);
  await expect("its server gets no new node id", async () => {
    await servers.rejoin(name).catch(() => undefined); // there may be no leader
    return servers.nodeIdOf(name) > former;
  });
  const id = servers.nodeIdOf(name);
  await expect(`node ${id} becomes no learner`, async () => (await roleOf(id))?.membership === "learner");
  processes.start(name);
  if (death === "learner" || death === "leader, before the promotion") {
    const isHeard = async () => ((await roleOf(id))?.heardMsAgo ?? null) !== null;
    await expect(`node ${id} does not answer the leader`, isHeard);
    await (death === "learner" ? crashed(chaos, name) : leaderKilled(chaos));
  }
  await expect(`node ${id} does not become one of five voters`, async () => {
    const replicas = (await statusOfLeader(chaos))?.replicas ?? [];
    const voters = replicas.filter(({ membership }) => membership === "voter").map(({ nodeId }) => nodeId);
    return (
      replicas.length === chaos.managers.length && chaos.managers.every((one) => voters.includes(servers.nodeIdOf(one)))
    );
  });
  servers.settled();
  await expectCaughtUp(chaos, name, "a new Manager catches up and votes");
  return `${name}, node ${former} by ${id}`;
}

async function crashed(chaos: ChaosSite, name: string): Promise<void> {
  chaos.processes.kill(name);
  await chaos.sleep(1_200);
  chaos.processes.start(name);
}

const replaceLeader: Fault = {
  name: "members: the leader is replaced",
  wide: true,
  async run(chaos, random) {
    const leader = await chaos.leader();
    return leader === null ? null : replace(chaos, random, leader.name, null);
  },
};

const replaceDead: Fault = {
  name: "members: a dead Manager is replaced",
  wide: true,
  run(chaos, random) {
    const name = pick(random, chaos.managers);
    chaos.processes.kill(name);
    return replace(chaos, random, name, null);
  },
};

const withDeath = (death: NonNullable<Death>): Fault => ({
  name: `members: kill -9 of the ${death}`,
  wide: true,
  async run(chaos, random) {
    const leader = await chaos.leader();
    return replace(chaos, random, pick(random, without(chaos.managers, leader?.name)), death);
  },
});

export const MEMBER_FAULTS: readonly Fault[] = [
  replaceLeader,
  replaceDead,
  withDeath("leader, in the removal"),
  withDeath("leader, before the promotion"),
  withDeath("learner"),
];
