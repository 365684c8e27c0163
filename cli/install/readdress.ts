/**
 * `readdress`: updates the site and this server after its interface's address has changed (decision 171).
 *
 *     settings and record -> Manager -> the site's record and new certificates -> agent, MUX -> pools -> setup.json
 *
 * The Manager restarts first, because the site's update may need its vote. `setup.json` keeps the former address until
 * the end, so a run after an interruption performs all steps again.
 */
import { endpointText } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF, needsLevel } from "../../lib/core/feature-level.js";
import { listed } from "../../lib/core/listed.js";
import { API_PORT } from "../site/process-settings.js";
import type { Role } from "../site/site-schema.js";
import { clusterView } from "../status/cluster-view.js";
import { chooseInterface, isOutsideMuxSubnet } from "./preflight.js";
import { OF_THE_ROUTER } from "./processes.js";
import { wantedRoles } from "./restart.js";
import { routerSide } from "./router-side.js";
import { processesOf, settingsFileOf } from "./server-files.js";
import { type Setup, writeSetup } from "./setup.js";
import { installedServer, rolesText, type Dependencies } from "./dependencies.js";

interface ReaddressRequest {
  /** Address of a Manager, for a server that reaches none at its stored addresses. */
  readonly manager: IpAddress | undefined;
  readonly isDryRun: boolean;
}

export async function readdress(deps: Dependencies, { manager, isDryRun }: ReaddressRequest): Promise<void> {
  const { server, site, processes, say } = deps;
  const { setup, record } = await installedServer(deps, "leave the site, and join again");
  const { name, address: from, choices } = setup;
  const [{ address: to }] = chooseInterface(server, setup.interface).addresses;
  // After an interrupted run, the record may have a third address.
  const formers = [...new Set([from, record.address])].filter((address) => address !== to);
  if (formers.length === 0 && manager === undefined) {
    say(`${name} still has the address ${to}. Nothing was changed.`);
    return;
  }
  const next = { ...setup, address: to };
  if (isOutsideMuxSubnet(next))
    deps.warn(`${to} is outside ${choices.muxSubnet ?? ""}, where the site's MUXes answer ARP`);
  if (from !== to && setup.roles.includes("manager")) await checkSite(deps, setup);
  if (isDryRun) {
    say(`${name} would ${from === to ? "restart" : `move from ${from} to ${to}`}. Nothing was changed.`);
    return;
  }

  /** Replaces the address in the strings of a JSON text, with or without a port. */
  const moved = (text: string): string =>
    text.replaceAll(/(?<=")[\d.]+(?=(:\d+)?")/g, (address) => (formers.includes(address) ? to : address));
  const movedIn = <Value>(value: Value): Value => JSON.parse(moved(JSON.stringify(value))) as Value;
  const named = manager === undefined ? [] : [endpointText(manager, API_PORT)];
  const managers = [...new Set([...named, ...movedIn(site.managers())])];
  for (const role of processesOf(record)) {
    const text = await server.read(settingsFileOf(role));
    if (text !== null && moved(text) !== text) await server.write(settingsFileOf(role), moved(text));
  }
  await site.amend(movedIn(record), managers);
  const roles = await wantedRoles(deps, processesOf(record));
  const again = async (role: Role, excused: ReadonlySet<string>): Promise<void> => {
    if (!roles.includes(role)) return;
    deps.progress(`restarting the ${rolesText([role])}`);
    await processes.start(role, "restart");
    await processes.untilServing(role, excused);
  };
  await again("manager", new Set(["votes"]));
  deps.progress("telling the site");
  await site.join({ endpoint: managers[0] ?? "", token: null, moved: true, name, address: to });
  for (const role of ["host", "mux"] as const) await again(role, OF_THE_ROUTER);
  for (const former of formers) await followInPools(deps, next, former);
  await writeSetup(server, next);
  say(`${name} serves at ${to}.`);
  if (choices.bgp !== null && roles.includes("mux")) say(`\n${routerSide(next, choices.bgp, choices.vipPrefixes)}`);
}

/** Refuses a move that is known to fail. A silent site is accepted, since its only Manager may be this server's. */
async function checkSite({ server, site, progress }: Dependencies, { address, startedNodeId }: Setup): Promise<void> {
  progress("asking the Managers");
  const surveys = await site.survey();
  const level = clusterView(surveys, 0).featureLevel ?? LEVEL_OF.serverMoves;
  if (level < LEVEL_OF.serverMoves) needsLevel("another address of a server", LEVEL_OF.serverMoves, level);
  const isStillOwn = server.interfaces().some(({ addresses }) => addresses.some((one) => one.address === address));
  const there = surveys.find(({ endpoint }) => endpoint === endpointText(address, API_PORT))?.answer;
  if (!isStillOwn && there?.identity?.node === String(startedNodeId))
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `this server is a copy of the one that still runs at ${address}; purge the package here, install it, and join`,
    );
}

async function followInPools(
  { site, say }: Dependencies,
  { name, address, roles }: Setup,
  from: string,
): Promise<void> {
  if (!roles.includes("host")) return;
  if (!roles.includes("manager")) {
    say(`This server may not change pools. For each one that lists ${from}, run on a Manager:`);
    say(`  ananta pool add POOL ${address} && ananta pool remove POOL ${from}`);
    return;
  }
  const pools = await site.moveMembers({ host: name, from, to: address });
  if (pools.length > 0)
    say(`Pools that list ${address} in place of ${from} now: ${listed(pools)}. Change your files, too.`);
}
