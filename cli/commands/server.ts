/** `ananta server` lists the servers that have joined the site, and removes them. */
import { Command } from "commander";
import { servers } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { listed } from "../../lib/core/listed.js";
import type { ananta } from "../../proto/gen/wire.js";
import { clusterView, type ClusterView } from "../status/cluster-view.js";
import type { Context } from "../context.js";
import { cleanUpLines, membershipsOf } from "../objects/memberships.js";
import { STALE } from "../reading.js";
import { scrapeConfigs, targetsOf } from "../site/prometheus.js";
import { EXIT } from "../terminal/exit-codes.js";
import { type Format, formatOption, isStructured, serializeAs } from "../terminal/output.js";
import { timeText } from "../terminal/times.js";

/** Connect timeout in ms for the check that a metrics port is reachable. */
const PROBE_MS = 2_000;

interface Options {
  readonly output: Format;
  readonly stale?: boolean;
  readonly dryRun?: boolean;
  readonly keepToken?: boolean;
}

export function serverCommand(context: Context): Command {
  const server = new Command("server").description("servers that have joined the site");
  server
    .command("list")
    .description("list the servers, with the state of their Manager, MUX and host")
    .option(...STALE)
    .addOption(formatOption(["table", "json", "yaml", "name"]))
    .action(context.runsWithOptions(list));
  server
    .command("remove")
    .description("remove a server, also a dead one: its Manager, its MUX, its host, and the trust in its certificates")
    .argument("<server>", "name of the server")
    .option("--keep-token", "do not revoke the token with which it has joined")
    .option("--dry-run", "check the removal, and change nothing")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runsWithOptions(remove, { isChange: true }));
  server
    .command("prometheus")
    .description("print the configuration with which Prometheus scrapes all servers")
    .action(context.runs(prometheus));
  return server;
}

async function prometheus(context: Context, command: Command) {
  const targets = targetsOf(
    (await context.client(command).read(servers.listServers, { stale: true })).response.servers,
  );
  if (targets.length === 0)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      'no servers have joined this site; scrape the "opsAddress" of each process',
    );
  context.print(scrapeConfigs(targets));
  const reaches = await Promise.all(targets.map(({ address }) => context.shell.env.network.probe(address, PROBE_MS)));
  const closed = targets.filter((_, at) => reaches[at] !== "listening").map(({ address }) => address);
  if (closed.length > 0)
    context.warn(
      `nothing answers at ${listed(closed)}; on a server that was set up without ` +
        '--metrics, put 0.0.0.0 into "opsAddress" in /etc/ananta/*.json, and run: ananta restart',
    );
  return EXIT.ok;
}

async function list(context: Context, { output, stale = false }: Options, command: Command) {
  const client = context.client(command);
  const [{ response }, surveys] = await Promise.all([
    client.read(servers.listServers, { stale }),
    client.survey({ digest: false }),
  ]);
  const view = clusterView(surveys, context.shell.env.clock.wallMs());
  const items = response.servers.map((server) => described(server, view));
  if (isStructured(output)) context.print(serializeAs("ServerList", { items }, output));
  else if (output === "name") context.print(items.map(({ name }) => `server/${name}\n`).join(""));
  else if (items.length === 0) context.notify("No servers have joined: this site was not created by `ananta init`.");
  else {
    const rows = items.map(({ name, address, nodeId, manager, mux, host, leaving }) => [
      leaving ? `${name} (leaving)` : name,
      address,
      ...[nodeId === 0 ? "" : String(nodeId), manager, mux, host].map((text) => text || "-"),
    ]);
    context.printTable(["NAME", "ADDRESS", "NODE", "MANAGER", "MUX", "HOST"], rows);
    const sharing = items.filter(({ sharesKey, leaving }) => sharesKey && !leaving).map(({ name }) => name);
    if (sharing.length > 0)
      context.notify(`The roles share one key on ${listed(sharing)}. If that stays so, run there: ananta sync-keys`);
  }
  return EXIT.ok;
}

/** Returns the server with the state of each role; "" for a role that it does not have. */
function described(server: ananta.v1.Server, view: ClusterView) {
  const { name, address, roles, nodeId, leaving, sharesKey } = server;
  const mux = view.muxes.find((row) => row.mux.name === name)?.mux;
  const host = view.hosts.find((row) => row.host.name === name);
  const hostState = host === undefined ? "not started" : host.connectedTo.length > 0 ? "connected" : "not connected";
  return {
    name,
    address,
    roles,
    nodeId,
    leaving,
    sharesKey,
    tenant: server.tenant,
    joined: timeText(server.joinedAtMs),
    manager: roles.includes("manager") ? managerState(server, view) : "",
    mux: roles.includes("mux") ? (mux?.drain ? "drained" : (mux?.state ?? "not started")) : "",
    host: roles.includes("host") ? hostState : "",
  };
}

function managerState({ nodeId, replica }: ananta.v1.Server, view: ClusterView): string {
  if (nodeId === 0) return "spare";
  const row = view.replicas.find((one) => one.nodeId === nodeId);
  if (row === undefined || replica === "") return "no member";
  if (row.answer === null) return `${replica}, unreachable`;
  return row === view.leader ? "leader" : replica;
}

async function remove(context: Context, name: string, options: Options, command: Command) {
  const { output, dryRun = false, keepToken = false } = options;
  const client = context.client(command);
  // Errors are ignored here: `removeServer` below reports an unreachable site or a missing permission.
  const memberships = dryRun ? [] : await membershipsOf(client, name).catch(() => []);
  const { response } = await client.changeAgain(servers.removeServer, { name, dryRun, keepToken });
  const { voters, revokedTokens, keptTokens } = response;
  const removal = { name, dryRun, voters, revokedTokens, keptTokens };
  if (isStructured(output)) context.print(serializeAs("ServerRemoval", removal, output));
  else context.print(`server/${name} removed${dryRun ? " (dry run)" : ""}; voters: ${voters.join(", ")}\n`);
  for (const id of revokedTokens)
    context.notify(`token/${id} ${dryRun ? "would be " : ""}revoked, because ${name} knows it`);
  for (const id of keptTokens) context.warn(`${name} may know a valid token; run: ananta token revoke ${id}`);
  if (!dryRun) context.notify(`If ${name} still exists, run there as root: ananta leave`);
  const roles = dryRun ? [] : (response.server?.roles ?? []);
  if (roles.includes("manager"))
    context.notify(`${name} may know the key of the CA; unless its disk is erased, run: ananta ca rotate --stolen`);
  else if (roles.includes("mux"))
    context.notify(`${name} knows the key of the MUXes; unless its disk is erased, run: ananta mux rotate-key`);
  for (const line of cleanUpLines(name, memberships)) context.notify(line);
  return EXIT.ok;
}
