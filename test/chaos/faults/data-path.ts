/** Faults of MUXes and hosts. */
import type { Random } from "../../../lib/core/random.js";
import type { ChaosSite } from "../chaos-site.js";
import { type Fault, killed, paused, pick, restarted } from "./fault.js";

/** Time in ms after which a dead host gets no new connections (docs/reference/operations.md). */
const NOTICED_MS = 2_000;
const CONNECTIONS = 60;
const OPENS_PER_SECOND = 60;
/** Time in ms after which connections without an answer have failed. */
const ANSWERED_MS = 10_000;
const anyMux = (chaos: ChaosSite, random: Random): string => pick(random, chaos.site.plan.muxes).name;
const anyHost = (chaos: ChaosSite, random: Random): string => pick(random, chaos.site.plan.hosts).name;

const killMux: Fault = {
  name: "kill -9 of a MUX",
  sparesManagers: true,
  run: (chaos, random) => killed(chaos, random, [anyMux(chaos, random)]),
};

const pauseMux: Fault = {
  name: "SIGSTOP of a MUX",
  sparesManagers: true,
  run: (chaos, random) => paused(chaos, random, anyMux(chaos, random)),
};

const restartMuxes: Fault = {
  name: "rolling restart of the MUXes",
  sparesManagers: true,
  run: (chaos) =>
    rollingRestart(
      chaos,
      chaos.site.plan.muxes.map(({ name }) => name),
    ),
};

const restartAgents: Fault = {
  name: "rolling restart of the Host Agents",
  sparesManagers: true,
  run: (chaos) =>
    rollingRestart(
      chaos,
      chaos.site.plan.hosts.map(({ name }) => name),
    ),
};

async function rollingRestart(chaos: ChaosSite, names: readonly string[]): Promise<string> {
  for (const name of names) {
    await restarted(chaos, name);
    await chaos.repaired();
  }
  return names.join(", ");
}

const deadHost: Fault = {
  name: "a host dies",
  sparesManagers: true,
  async run(chaos, random) {
    const name = anyHost(chaos, random);
    chaos.processes.kill(name);
    await connectWithout(chaos, name);
    chaos.processes.start(name);
    return name;
  },
};

const frozenHost: Fault = {
  name: "a host freezes",
  sparesManagers: true,
  async run(chaos, random) {
    const name = anyHost(chaos, random);
    chaos.processes.pause(name);
    await connectWithout(chaos, name);
    chaos.processes.resume(name);
    return name;
  },
};

/** Opens connections 2 s after a host's death. None of them may fail, although the host stays away. */
export async function connectWithout(chaos: ChaosSite, host: string): Promise<void> {
  const { traffic, promises } = chaos;
  await chaos.work.within(NOTICED_MS, () => false);
  const plan = { flows: CONNECTIONS, opensMax: CONNECTIONS, opensPerSecond: OPENS_PER_SECOND, lifetimeMs: 0 };
  const connections = traffic.toVips(plan);
  const waiting = (): number => {
    const { answeredOnce, brokenCount } = connections.statistics();
    return CONNECTIONS - answeredOnce - brokenCount; // broken ones are judged with all others
  };
  if (!(await chaos.work.within(ANSWERED_MS, () => waiting() === 0)))
    promises.break(
      "connections that begin more than 2 s after a host's death do not fail",
      `${waiting()} of ${CONNECTIONS} have no answer after ${ANSWERED_MS / 1_000} s, without ${host}`,
    );
  traffic.watch(connections, "inbound");
}

export const DATA_PATH_FAULTS: readonly Fault[] = [
  killMux,
  pauseMux,
  restartMuxes,
  restartAgents,
  deadHost,
  frozenHost,
];
