/** Faults of Managers: killed, stopped, restarted in order, another leader. */
import { CLUSTER_TRANSFER_LEADERSHIP } from "../../../manager/api/methods.js";
import { type Fault, killed, leaderKilled, paused, pick, restarted, without } from "./fault.js";

export const KILL_LEADER: Fault = { name: "kill -9 of the leader", run: leaderKilled };

const killFollower: Fault = {
  name: "kill -9 of a follower",
  async run(chaos, random) {
    const leader = await chaos.leader();
    return killed(chaos, random, [pick(random, without(chaos.managers, leader?.name))]);
  },
};

const killTwo: Fault = {
  name: "kill -9 of two Managers at once",
  wide: true,
  async run(chaos, random) {
    const leader = await chaos.leader();
    const first = leader?.name ?? pick(random, chaos.managers);
    return killed(chaos, random, [first, pick(random, without(chaos.managers, first))]);
  },
};

const pauseLeader: Fault = {
  name: "SIGSTOP of the leader",
  async run(chaos, random) {
    const leader = await chaos.leader();
    return leader === null ? null : paused(chaos, random, leader.name);
  },
};

const rollingRestart: Fault = {
  name: "rolling restart of the Managers",
  wide: true,
  async run(chaos) {
    for (const name of chaos.managers) {
      await restarted(chaos, name);
      await chaos.repaired(); // the next one may end only then
    }
    return "all";
  },
};

const transfer: Fault = {
  name: "leader transfer",
  async run(chaos) {
    const answer = await chaos.site.api
      .any(CLUSTER_TRANSFER_LEADERSHIP, { nodeId: 0 }, { deadlineMs: 5_000, hedgeMs: 5_000 })
      .catch(() => null);
    await chaos.sleep(500);
    return answer === null ? null : `manager-${answer.before ?? 0} to manager-${answer.leader ?? 0}`;
  },
};

export const MANAGER_FAULTS: readonly Fault[] = [killFollower, killTwo, pauseLeader, rollingRestart, transfer];
