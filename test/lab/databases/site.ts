/**
 * Two or three servers that `ananta init` and `ananta join` have set up, on one switch with 10.0.0.0/24 and no router.
 *
 *     client .2 -- switch -- s1 .11, s2 .12, s3 .13
 *     witness .3 ----'       the witness has the etcd of Patroni, and no part of Ananta
 */
import { rmSync } from "node:fs";
import { defer } from "../checks/check.js";
import { on } from "../site/commands.js";
import { namespaces, removeNamespaces } from "../site/namespaces.js";
import { makeSwitch } from "../site/network.js";
import { FOLDER } from "../site/plan.js";
import { untilOrFallen } from "../site/processes.js";
import { Server } from "./server.js";

export const CLIENT = new Server("client", 2);
export const WITNESS = new Server("witness", 3);
const S1 = new Server("s1", 11);
const SERVERS = [S1, new Server("s2", 12), new Server("s3", 13)];

export type Count = 2 | 3;

/** Number of servers in the site. */
let presentCount = 0;
let joinCommand = "";

export const ananta = (words: string): Promise<string> => S1.run(`ananta ${words}`);

/** Returns the servers of a site of this size. The site of the last check is used again, and grows if necessary. */
export async function given(count: Count): Promise<readonly Server[]> {
  if (presentCount > count) await down();
  if (presentCount === 0) {
    await makeSwitch("switch");
    await Promise.all([CLIENT.create(), WITNESS.create()]);
    // A deleted VIP's address rests for two minutes, so the pool must outlast the VIPs of several checks.
    const output = await setUp(S1, "ananta init --addresses 10.0.0.50-10.0.0.99");
    joinCommand = /ananta join .*/.exec(output)?.[0] ?? "false";
    presentCount = 1;
  }
  for (const server of SERVERS.slice(presentCount, count)) await setUp(server, joinCommand);
  presentCount = count;
  await untilHealthy();
  return SERVERS.slice(0, count);
}

async function setUp(server: Server, command: string): Promise<string> {
  await server.create();
  return enrol(server, command);
}

/** Runs `ananta init` or `join`. Without systemd, it prints how to start the processes, and finishes when repeated. */
export async function enrol(server: Server, command: string): Promise<string> {
  const printed = await server.run(`${command} || test $? = 3`);
  for (const [, variable, start = "", unit = ""] of printed.matchAll(/^ +(\w+=true )?(ananta-(\w+) --config \S+)/gm))
    server.start(unit, variable === undefined ? start : `env $(mkdir booted 2>/dev/null && echo ${variable}) ${start}`);
  return untilOrFallen(`${command} on ${server.name}`, () => server.run(command));
}

export async function untilHealthy(): Promise<void> {
  await untilOrFallen("ananta status to be healthy", () => ananta("status"));
}

/** Types a command `ananta expose NAME ...`, and returns the address. Its objects are deleted after the check. */
export async function expose(command: string): Promise<string> {
  const [, , name = ""] = command.split(" ");
  defer(() => S1.run(`ananta delete vip ${name} && ananta delete pool ${name}`));
  const output = await S1.run(command);
  const address = /\b10\.0\.0\.[5-9]\d\b/.exec(output)?.[0];
  if (address === undefined) throw new Error(`there is no address in:\n${output}`);
  return address;
}

/** The switch passes no frame between the server and `others`. All links stay up. */
export async function cutOff({ name }: Server, others: readonly Server[]): Promise<void> {
  const ports = `{ ${others.map((other) => `"${other.name}"`).join(", ")} }`;
  const rules = `iifname "${name}" oifname ${ports} drop; oifname "${name}" iifname ${ports} drop;`;
  await on("switch", `nft 'table bridge cut { chain forward { type filter hook forward priority 0; ${rules} }; }'`);
}

/** Sends a client's packets for the VIPs to the MUX of one server, whoever answers ARP. Returns what ends that. */
export async function pin(client: Server, vips: readonly string[], { mac }: Server): Promise<() => Promise<unknown>> {
  for (const vip of vips) await on(client.name, `ip neighbour replace ${vip} lladdr ${mac} dev eth0 nud permanent`);
  const unpin = () => on(client.name, "ip neighbour flush dev eth0 nud permanent");
  defer(unpin);
  return unpin;
}

export async function reconnect(): Promise<void> {
  await on("switch", "nft flush ruleset");
}

export async function down(): Promise<void> {
  presentCount = 0;
  await removeNamespaces(await namespaces());
  rmSync(FOLDER, { recursive: true, force: true });
}
