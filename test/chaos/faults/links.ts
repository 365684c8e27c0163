/** Cut links between Managers, and from MUXes and agents to Managers. */
import type { Random } from "../../../lib/core/random.js";
import type { ChaosSite } from "../chaos-site.js";
import { type Fault, hold, pick, shuffled, without } from "./fault.js";

const partitionLeader: Fault = {
  name: "partition: the leader with one follower",
  wide: true,
  async run(chaos, random) {
    const leader = await chaos.leader();
    if (leader === null) return null;
    const minority = [leader.name, pick(random, without(chaos.managers, leader.name))];
    return cutBoth(
      chaos,
      random,
      minority,
      chaos.managers.filter((name) => !minority.includes(name)),
    );
  },
};

const partitionBridge: Fault = {
  name: "partition: a bridge",
  wide: true,
  run(chaos, random) {
    const [bridge = "", ...others] = shuffled(random, chaos.managers);
    return cutBoth(chaos, random, others.slice(0, 2), others.slice(2), `${bridge} between `);
  },
};

const partitionClients: Fault = {
  name: "partition: a MUX or agent from three Managers",
  run(chaos, random) {
    const name = pick(random, [...chaos.site.plan.muxes, ...chaos.site.plan.hosts]).name;
    return cutBoth(chaos, random, [name], shuffled(random, chaos.managers).slice(0, 3));
  },
};

async function cutBoth(
  chaos: ChaosSite,
  random: Random,
  some: readonly string[],
  others: readonly string[],
  prefix = "",
): Promise<string> {
  chaos.mesh.cut(some, others);
  chaos.mesh.cut(others, some);
  await chaos.sleep(hold(random));
  chaos.mesh.heal(random.below(2) === 0);
  return `${prefix}${some.join(" ")} | ${others.join(" ")}`;
}

const deafLeader: Fault = {
  name: "one-way cut: the leader receives nothing",
  run: (chaos, random) => oneWay(chaos, random, (leader, others) => chaos.mesh.cut(others, [leader])),
};

const muteLeader: Fault = {
  name: "one-way cut: the leader's messages are lost",
  run: (chaos, random) => oneWay(chaos, random, (leader, others) => chaos.mesh.cut([leader], others)),
};

async function oneWay(
  chaos: ChaosSite,
  random: Random,
  cut: (leader: string, others: readonly string[]) => void,
): Promise<string | null> {
  const leader = await chaos.leader();
  if (leader === null) return null;
  cut(leader.name, without(chaos.managers, leader.name));
  await chaos.sleep(hold(random));
  chaos.mesh.heal(random.below(2) === 0);
  return leader.name;
}

export const LINK_FAULTS: readonly Fault[] = [
  partitionLeader,
  partitionBridge,
  partitionClients,
  deafLeader,
  muteLeader,
];
