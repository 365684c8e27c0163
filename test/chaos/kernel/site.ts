/** The site of `--kernel`: the lab's parts around one BGP router, with three Managers, two MUXes and three hosts. */
import { NewConnections } from "../../lab/checks/open-connections.js";
import { randomFile } from "../../lab/checks/tools.js";
import { ananta, isReady, startAgent, startManager, startMux } from "../../lab/site/ananta.js";
import { on } from "../../lab/site/commands.js";
import { service, TENANT } from "../../lab/site/objects.js";
import {
  type Addresses,
  APP,
  CLIENT,
  CONTAINER,
  FAMILIES,
  hostsOf,
  SERVER,
  urlHost,
  VIP,
  VIP_PREFIXES,
  vipOf,
} from "../../lab/site/plan.js";
import { untilOrFallen } from "../../lab/site/processes.js";
import { up } from "../../lab/site/site.js";
import { LAB_STATE } from "../../lab/site/state.js";

export type Role = "manager" | "mux" | "agent";

/** A process of Ananta. MUXes and agents have the name of their server. */
export interface Process {
  readonly name: string;
  readonly role: Role;
  readonly start: () => void;
}

/** One on each host: a container behind a veth, a server itself, and a container on a bridge. */
export const BACKENDS = [CONTAINER, SERVER, APP] as const;

const startHost = (n: number): void => startAgent(n, BACKENDS);

const numbered = (role: Role, prefix: string, numbers: readonly number[], start: (n: number) => void) =>
  numbers.map((n): Process => ({ name: `${prefix}${n}`, role, start: () => start(n) }));

export const MANAGERS = numbered("manager", "manager", [1, 2, 3], startManager);
export const MUXES = numbered("mux", "mux", [1, 2], startMux);
export const AGENTS = numbered("agent", "host", hostsOf(BACKENDS), startHost);

/** Megabytes of the file whose beginning shows that an address serves. */
const SAMPLE_MEGABYTES = 1;

export async function makeSite(): Promise<void> {
  const manifests = [
    TENANT,
    ...service("web", VIP, BACKENDS, true),
    ...BACKENDS.flatMap((backend) => service(backend.name, vipOf(backend), [backend], false)),
  ];
  await up(
    { muxes: MUXES.length, managers: MANAGERS.length, wiring: "star" },
    { backends: BACKENDS, agents: hostsOf(BACKENDS), startMux, startAgent: startHost, manifests, vip: VIP },
  );
  // BIRD changes an IPv6 route by deleting and adding it. In between, the router would refuse a SYN now and then.
  for (const prefix of Object.values(VIP_PREFIXES)) await on("router", `ip route add blackhole ${prefix}`);
  await randomFile(BACKENDS, SAMPLE_MEGABYTES);
  await untilWhole();
}

/** Waits until these VIPs serve every new connection in both families. */
export async function untilServing(vips: readonly Addresses[]): Promise<void> {
  const connections = new NewConnections("client", `/${SAMPLE_MEGABYTES}M`);
  await connections.untilWorking(vips.flatMap(({ ipv4, ipv6 }) => [ipv4, ipv6])).finally(connections.stop);
}

/** Waits until `ananta status` is healthy, the router uses all MUXes, and each backend serves and calls out. */
export async function untilWhole(): Promise<void> {
  await untilOrFallen("the site to be whole", async () => {
    const problems = await LAB_STATE.problems();
    if (problems.length > 0) throw new Error(problems.join("\n"));
    return true;
  });
  for (const { name } of [...MUXES, ...AGENTS]) await untilOrFallen(`${name} to be ready`, () => isReady(name));
  await untilServing([VIP, ...BACKENDS.map(vipOf)]);
  const calls = FAMILIES.map((family) => `curl -sSf -m 10 http://${urlHost(CLIENT, family)}:8080/who`).join("\n");
  await Promise.all(BACKENDS.map(({ name }) => untilOrFallen(`outbound calls of ${name}`, () => on(name, calls))));
}

export const leader = (): Promise<Process> =>
  untilOrFallen("a leader", async () => {
    const { leader: nodeId } = JSON.parse(await ananta("status -o json || true")) as { readonly leader: number };
    return MANAGERS[nodeId - 1];
  });
