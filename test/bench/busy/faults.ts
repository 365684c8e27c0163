/** The faults of `bench -- busy`. All but one hit the processes of a load balancer and their children. */
import { createRandom } from "../../../lib/core/random.js";
import type { Server } from "../../lab/databases/server.js";
import { on, Program, sleep } from "../../lab/site/commands.js";
import { isAlive, pidOf, stopProcess } from "../../lab/site/processes.js";
import { familyOf } from "../idle/footprint.js";
import { cpuHierarchy, withQuota } from "./quota.js";
import { BALANCERS, HOSTS, startService, VIPS, WEB1 } from "./site.js";

export type FaultOptions = Readonly<Record<"stall" | "down" | "seconds" | "seed", number>>;

export interface Fault {
  readonly name: string;
  readonly seconds: number;
  /** Time in s for which the load continues after the fault. */
  readonly recoverySeconds: number;
  /** True if it kills services. No load balancer can save their open connections. */
  readonly killsServices?: boolean;
  /** Throws if this machine cannot cause the fault. */
  check?(): unknown;
  cause(): Promise<unknown>;
}

/** Upper bound of a random stall, and of the time between two of them. */
const RANDOM_STALL_MAX_MS = 2_000;
/** The processes of a starved server share this part of a processor with so many busy loops. */
const STARVED = { processors: 0.3, loops: 24 };
/** Time for which a service is away, and from its start to the kill of the next. */
const RESTART_MS = 500;

interface Unit {
  readonly server: Server;
  readonly name: string;
  readonly command: string;
}

const unitsOn = (servers: readonly Server[] = [...BALANCERS, ...HOSTS]): readonly Unit[] =>
  servers.flatMap((server) => [...server.units].map(([name, command]) => ({ server, name, command })));

function pidsOf({ server, name }: Unit): readonly number[] {
  const pid = pidOf(server.processOf(name));
  if (pid === null) throw new Error(`${name} does not run on ${server.name}`);
  return familyOf(pid);
}

function signalAll(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids) if (isAlive(pid)) process.kill(pid, signal);
}

async function stall(units: readonly Unit[], ms: number): Promise<void> {
  const pids = units.flatMap(pidsOf);
  signalAll(pids, "SIGSTOP");
  await sleep(ms);
  signalAll(pids, "SIGCONT");
}

async function killAndStart(ms: number): Promise<void> {
  const units = unitsOn();
  const pids = units.flatMap(pidsOf);
  signalAll(pids, "SIGSTOP"); // no process may react to the end of another
  signalAll(pids, "SIGKILL");
  await sleep(ms);
  for (const { server, name, command } of units) server.start(name, command);
}

/** Stalls a process for about half of the time. */
async function stallAtRandom(unit: Unit, ms: number, seed: number): Promise<void> {
  const random = createRandom(seed);
  const endMs = performance.now() + ms;
  const nextMs = (): number => Math.min(random.nextFloat() * RANDOM_STALL_MAX_MS, endMs - performance.now());
  while (performance.now() < endMs) {
    await sleep(nextMs());
    if (performance.now() < endMs) await stall([unit], nextMs());
  }
}

async function ownerOfVip(): Promise<Server> {
  const neighbour = await on("router", `ip neighbour show ${VIPS.web.ipv4}`);
  const owner = BALANCERS.find(({ mac }) => neighbour.includes(mac));
  if (owner === undefined) throw new Error(`no server has ${VIPS.web.ipv4}: ${neighbour}`);
  return owner;
}

async function starve(server: Server, ms: number): Promise<void> {
  // Each loop waits for a line, so that it never runs outside the quota.
  const loop = "sh -c 'read line && while :; do :; done'";
  const loops = Array.from({ length: STARVED.loops }, () => new Program(server.name, loop));
  const pids = [...unitsOn([server]).flatMap(pidsOf), ...loops.map(({ pid }) => pid)];
  await withQuota(STARVED.processors, pids, async () => {
    for (const program of loops) program.write("\n");
    await sleep(ms);
    for (const program of loops) program.signal("SIGKILL");
    await Promise.all(loops.map((program) => program.ended()));
  });
}

async function restartServices(count: number): Promise<void> {
  for (let at = 0; at < count; at++) {
    const { name } = HOSTS[at % HOSTS.length]!; // below its length
    await stopProcess(`${name}-service`, "SIGKILL");
    await sleep(RESTART_MS);
    startService(name);
    await sleep(RESTART_MS);
  }
}

export const faultsOf = ({ stall: stallSeconds, down, seconds, seed }: FaultOptions): readonly Fault[] => [
  { name: "stop", seconds: stallSeconds, recoverySeconds: 5, cause: () => stall(unitsOn(), stallSeconds * 1_000) },
  { name: "kill", seconds: down, recoverySeconds: 10, cause: () => killAndStart(down * 1_000) },
  {
    name: "random",
    seconds,
    recoverySeconds: 2,
    cause: () => Promise.all(unitsOn().map((unit, at) => stallAtRandom(unit, seconds * 1_000, seed + at))),
  },
  {
    name: "starve",
    seconds,
    recoverySeconds: 2,
    check: cpuHierarchy,
    async cause() {
      for (const server of [await ownerOfVip(), WEB1]) await starve(server, (seconds * 1_000) / 2);
    },
  },
  { name: "restart", seconds, recoverySeconds: 3, killsServices: true, cause: () => restartServices(seconds) },
];
