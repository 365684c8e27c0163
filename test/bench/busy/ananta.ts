/** Ananta as `ananta init`, `join` and `expose` set it up, with their defaults. The Manager runs on lb1. */
import { readFileSync } from "node:fs";
import type { Server } from "../../lab/databases/server.js";
import { enrol } from "../../lab/databases/site.js";
import { CommandError } from "../../lab/site/commands.js";
import { signal, untilOrFallen } from "../../lab/site/processes.js";
import { addressesOf, HOSTS, LB1, LB2, PORTS, VIPS } from "./site.js";
import type { Variant } from "./variant.js";

/** Maximum number of flows that `ananta flow list` returns. */
const LIMIT = 1_000;
const EXPOSED = { web: `--port ${PORTS.web}`, dns: `--port ${PORTS.dns}/udp`, out: "--outbound" };

const untilHealthy = (): Promise<string> => untilOrFallen("a healthy site", () => LB1.run("ananta status"));

/** After `ananta join`, only the IPv4 address of a server is a backend. */
function addIpv6Backend(host: Server): void {
  const file = "etc/ananta/agent.json";
  const { ipv4, ipv6 } = addressesOf(host);
  const settings = JSON.parse(readFileSync(host.pathOf(file), "utf8")) as object;
  host.write(file, JSON.stringify({ ...settings, dips: [{ address: ipv4 }, { address: ipv6 }] }));
  signal(host.processOf("agent"), "SIGHUP");
}

/** Makes lb1 and lb2 a site with these roles, and adds the hosts. */
async function makeSite(roles: string, hosts: readonly Server[]): Promise<void> {
  const ranges = `${VIPS.web.ipv4}-${VIPS.held.ipv4},${VIPS.web.ipv6}-${VIPS.out.ipv6}`;
  const output = await enrol(LB1, `ananta init --roles ${roles} --addresses ${ranges}`);
  const join = /ananta join .*/.exec(output)?.[0] ?? "false";
  await Promise.all([
    enrol(LB2, `${join} --roles ${roles}`),
    ...hosts.map((host) => enrol(host, `${join} --roles host`)),
  ]);
  await untilHealthy();
}

async function expose(names: readonly (keyof typeof EXPOSED)[], flags = ""): Promise<void> {
  const commands = (["ipv4", "ipv6"] as const).flatMap((family) => {
    const to = HOSTS.map((host) => addressesOf(host)[family]).join();
    return names.map(
      (name) => `ananta expose ${name}-${family} ${EXPOSED[name]} --address ${VIPS[name][family]} --to ${to}`,
    );
  });
  await Promise.all(commands.map((command) => LB1.run(`${command} ${flags} --within 60s`)));
}

async function start(): Promise<void> {
  await makeSite("mux", HOSTS);
  for (const host of HOSTS) addIpv6Backend(host);
  await expose(["web", "dns", "out"]);
}

async function startAgentless(): Promise<void> {
  await makeSite("mux,host", []);
  await expose(["web", "dns"], "--agentless");
}

async function openConnections(): Promise<readonly string[]> {
  const output = await untilOrFallen("the flows of all hosts", () =>
    LB1.run(`ananta flow list --open --protocol tcp --limit ${LIMIT} -o json`),
  );
  const { items } = JSON.parse(output) as {
    readonly items: readonly Record<"flow" | "host" | "firstPacketAt", string>[];
  };
  return items.map(({ flow, host, firstPacketAt }) => `${flow} at ${host} since ${firstPacketAt}`);
}

function throwWithOutput(caught: unknown): never {
  throw caught instanceof CommandError ? new Error(`${caught.message}\n${caught.output}`) : caught;
}

export const ANANTA: Variant = {
  name: "ananta",
  title: "Ananta",
  hasUdp: true,
  outboundSources: [VIPS.out],
  start: () => start().catch(throwWithOutput),
  untilHealthy,
  openConnections,
};

/** lb1 and lb2 carry the backends, which have no agent. Their outbound calls would not pass Ananta. */
export const AGENTLESS: Variant = {
  ...ANANTA,
  name: "agentless",
  title: "Ananta, agentless",
  outboundSources: [],
  start: () => startAgentless().catch(throwWithOutput),
};
