/**
 * `leave`: undoes `init` or `join`.
 *
 *     may it leave? -> drain -> stop MUX and agent -> leave the site -> "removing" -> network, files -> setup.json
 *
 * The server keeps its key until the site has removed it, so that an interrupted run can be repeated.
 */
import { basename, dirname } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import { roleFolderOf, SERVER_FOLDER } from "../../lib/identity/server-folder.js";
import { cleanUpLines } from "../objects/memberships.js";
import { type Role, ROLES } from "../site/site-schema.js";
import { survivalText } from "../status/survival.js";
import { drainIfSpare } from "./host-drain.js";
import type { Outlook } from "./outlook.js";
import { unitPathsOf } from "./processes.js";
import { DATA_FOLDER, dataFoldersOf, FIRST_START_FILE, programOf, settingsFileOf, USERS_FILE } from "./server-files.js";
import { readSetup, SETTINGS_FOLDER, type Setup, SETUP_FILE, writeSetup } from "./setup.js";
import type { Dependencies } from "./dependencies.js";

interface LeaveRequest {
  /** True: the server is cleaned up even if the site refuses, or if it is the site's last server. */
  readonly isForced: boolean;
  readonly isDryRun: boolean;
}

/** Roles that forward packets, in the order of stopping. The MUX is first, so that others take over its VIPs. */
const FORWARDERS = ["mux", "host"] as const;

export async function leave(deps: Dependencies, { isForced, isDryRun }: LeaveRequest): Promise<void> {
  const { server, say } = deps;
  if ((await server.read(SETUP_FILE)) === null) {
    say("Neither `ananta init` nor `ananta join` has set this server up. Nothing was changed.");
    return;
  }
  const setup = await readSetup(server).catch((caught: unknown) => (isForced ? null : Promise.reject(caught as Error)));
  const name = setup?.name ?? "this server";
  const parting = setup === null ? "unheard" : await askSite(deps, setup, isForced);
  if (isDryRun) {
    for (const path of await presentPaths(deps)) say(`would remove ${path}`);
    say(`${name} would leave ${parting === "last" ? "and end " : ""}the site. Nothing was changed.`);
    return;
  }
  const aftermath = setup !== null && parting === "agreed" ? await part(deps, setup) : [];
  if (setup !== null) await writeSetup(server, { ...setup, stage: "removing" });
  await removeAll(deps);
  say(`${name} has left ${parting === "last" ? "and ended " : ""}the site. Its network is as it was before.`);
  for (const line of aftermath) say(line);
  if (parting === "unheard")
    say(`If the site still lists it, run on another server: ananta server remove ${setup?.name ?? "NAME"}`);
  if ((await server.list(DATA_FOLDER)).includes("backups"))
    say(`The backups stay in ${DATA_FOLDER}/backups. They have no keys of servers, and a new site would replace them.`);
}

/**
 * - `agreed`: the site will remove the server.
 * - `last`: the site has no other server.
 * - `unheard`: the site refuses, does not answer, or cannot be asked.
 * - `alone`: the site was never started, or an interrupted run is already cleaning up.
 */
type Parting = "agreed" | "last" | "unheard" | "alone";

async function askSite({ site, progress }: Dependencies, setup: Setup, isForced: boolean): Promise<Parting> {
  if (setup.stage === "removing" || (setup.command === "init" && setup.startedNodeId === 0)) return "alone";
  progress("asking the site");
  try {
    await site.leave({ dryRun: true });
    return "agreed";
  } catch (caught) {
    if (!(caught instanceof AnantaError)) throw caught;
    if (caught.facts["isLast"] !== true) {
      if (isForced) return "unheard";
      throw new AnantaError(caught.code, `${caught.message}; --force cleans up this server without the site`);
    }
  }
  if (isForced || (await site.vipCount()) === 0) return "last";
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `${setup.name} is the last server, and the site has VIPs; --force ends the site with all its objects`,
  );
}

/**
 * Removes the server from the site, and returns lines to print about the remaining site. If the site refuses after all,
 * the server's processes are started again.
 */
async function part(deps: Dependencies, setup: Setup): Promise<readonly string[]> {
  const { name } = setup;
  const { server, site, processes } = deps;
  const present: Role[] = [];
  for (const role of FORWARDERS) if ((await server.read(settingsFileOf(role))) !== null) present.push(role);
  const outlook = await outlookOf(deps, setup);
  const isDrained = await drainIfSpare(deps, setup);
  deps.progress("leaving the site");
  try {
    for (const role of present) await processes.stop(role);
    const { voters } = await site.leave({});
    return aftermathOf(setup, outlook, voters);
  } catch (caught) {
    if (caught instanceof AnantaError && caught.outcomeUnknown) throw caught; // it may have been removed
    for (const role of present.toReversed()) await processes.start(role);
    if (isDrained) await site.undrain(name).catch(() => deps.warn(`${name} stays drained; run: ananta restart`));
    throw caught;
  }
}

/** Predicts the site without this server. Null: the site does not answer, or the server lacks the role `manager`. */
async function outlookOf({ site }: Dependencies, { name, roles }: Setup): Promise<Outlook | null> {
  if (!roles.includes("manager")) return null;
  return site.outlookWithout(name).catch((caught: unknown) => {
    if (caught instanceof AnantaError) return null;
    throw caught;
  });
}

function aftermathOf(
  { name, address, roles }: Setup,
  outlook: Outlook | null,
  voters: readonly string[],
): readonly string[] {
  if (outlook !== null && voters.length > 0)
    return [
      `Without ${name}, the site survives: ${survivalText(outlook.survival(voters))}`,
      ...cleanUpLines(name, outlook.memberships),
    ];
  const pools = `If a pool lists ${name}, run there: ananta pool remove POOL ${address}`;
  return ["To see what the site survives, run on a Manager: ananta status", ...(roles.includes("host") ? [pools] : [])];
}

/** Undoes a first run of `init` or `join` that has failed for this `cause`. It warns if it cannot finish. */
export async function takeBack(deps: Dependencies, cause: unknown): Promise<void> {
  const { server, site, warn } = deps;
  try {
    const setup = await readSetup(server);
    if (setup === null) return;
    const isJoin = setup.command === "join";
    // The join may have succeeded. Keep the key, because the site would refuse this name with any other key.
    if (isJoin && site.record() === null && cause instanceof AnantaError && cause.outcomeUnknown) return;
    // If the site does not answer, the next run finishes this one and needs no new token.
    if (isJoin) await site.leave({ dryRun: true });
    await undo(deps, await writeSetup(server, { ...setup, stage: isJoin ? "leaving" : "removing" }));
  } catch (caught) {
    if (!(caught instanceof AnantaError)) throw caught;
    warn(`the setup is unfinished (${caught.message}); repeat the command, or undo it with: ananta leave`);
  }
}

/** Finishes the stage "leaving" or "removing", after which the server is no longer set up. */
export async function undo(deps: Dependencies, setup: Setup): Promise<void> {
  if (setup.stage === "leaving") {
    for (const role of FORWARDERS) await deps.processes.stop(role);
    await deps.site.leave({});
    await writeSetup(deps.server, { ...setup, stage: "removing" });
  }
  await removeAll(deps);
}

/** Removes all that `init` or `join` has made on this server, except backups and the users. */
async function removeAll(deps: Dependencies): Promise<void> {
  const { server, processes } = deps;
  deps.progress("cleaning up this server");
  for (const role of [...FORWARDERS, "manager"] as const) await processes.stop(role);
  await processes.uninstall(ROLES);
  for (const role of FORWARDERS)
    if ((await server.read(settingsFileOf(role))) !== null) await processes.run(programOf(role), "--remove");
  for (const path of await ownPaths(deps)) await server.remove(path);
  if ((await server.list(DATA_FOLDER)).length === 0) await server.remove(DATA_FOLDER);
  await server.remove(SETUP_FILE);
  if ((await server.list(SETTINGS_FOLDER)).length === 0) await server.remove(SETTINGS_FOLDER);
}

const ownPaths = async ({ server }: Dependencies): Promise<readonly string[]> => [
  ...(await dataFoldersOf(server)),
  ...FORWARDERS.map((role) => roleFolderOf(SERVER_FOLDER, role)),
  SERVER_FOLDER,
  FIRST_START_FILE,
  USERS_FILE,
  ...ROLES.map(settingsFileOf),
];

async function presentPaths(deps: Dependencies): Promise<readonly string[]> {
  const found: string[] = [];
  for (const path of [...unitPathsOf(ROLES), ...(await ownPaths(deps)), SETUP_FILE])
    if ((await deps.server.list(dirname(path))).includes(basename(path))) found.push(path);
  return found;
}
