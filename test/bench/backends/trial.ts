/** One measurement: new services behind one load balancer, and a client with Poisson arrivals. */
import { until } from "../../kit/until.js";
import { callsIn, countOf, membersIn, type Call } from "../../lab/checks/calls.js";
import { listening } from "../../lab/checks/tools.js";
import { labProgram, Program, sleep } from "../../lab/site/commands.js";
import { fallen, lastLines, startProcess, stopProcess } from "../../lab/site/processes.js";
import { progress } from "../measure/benchmark.js";
import { SERVICE } from "./site.js";
import type { Balancer } from "./balancers.js";

/** Length in s of the load that shows that all members serve. It is not counted. */
const WARM_SECONDS = 1;

/** Kills the service of the member with this index, and starts it again after `awayMs`. */
export type Restart = (member: number, awayMs: number) => Promise<void>;

export interface Trial {
  readonly title: string;
  /** Mean time in ms that each member needs for a request. */
  readonly meansMs: readonly number[];
  readonly perSecond: number;
  readonly seconds: number;
  readonly seed: number;
  /** Runs from the first request on. `ended` resolves after the last one. */
  readonly disturb?: (restart: Restart, ended: Promise<unknown>) => Promise<void>;
}

/** Each trial has a port of its own, so it meets no flows or sockets of earlier ones. */
let lastPort = 9_000;

export async function runTrial(trial: Trial, variant: Balancer): Promise<readonly Call[]> {
  const { title, meansMs, perSecond, seconds, seed, disturb } = trial;
  progress(`${title}; ${variant.title}: ${seconds} s`);
  const port = ++lastPort;
  const members = variant.backends.slice(0, meansMs.length);
  const services = members.map(({ name }, at) => ({
    start: () => startProcess(`${name}-service`, name, [SERVICE, name, String(port), String(meansMs[at])]),
    kill: () => stopProcess(`${name}-service`, "SIGKILL"),
  }));
  const restart: Restart = async (member, awayMs) => {
    await Promise.all([services[member]?.kill(), sleep(awayMs)]);
    services[member]?.start();
  };
  const startClient = (length: number): Program =>
    new Program("client", [labProgram("arrivals"), variant.address, port, perSecond, length, seed].join(" "));

  for (const service of services) service.start();
  await Promise.all(members.map(({ name }) => listening(name, port)));
  await variant.start(members, port);
  expectAllServe(callsIn(await startClient(WARM_SECONDS).ended()), members.length);

  const client = startClient(seconds);
  await until("the first request", () => client.output !== "");
  await disturb?.(restart, client.ended());
  const calls = callsIn(await client.ended());

  const [ended] = fallen();
  if (ended !== undefined) throw new Error(`${ended} has ended:\n${lastLines(ended)}`);
  await variant.stop();
  await Promise.all(services.map((service) => service.kill()));
  return calls;
}

function expectAllServe(calls: readonly Call[], members: number): void {
  const [answered, { size }] = [countOf(calls, "answered"), membersIn(calls)];
  if (answered < calls.length || size < members)
    throw new Error(
      `before the measurement, ${size} of ${members} members answer ${answered} of ${calls.length} calls`,
    );
}
