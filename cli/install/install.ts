/**
 * `init` and `join`: set up a new server and start its processes.
 *
 *     check -> setup.json -> identity -> settings and units -> Manager -> agent and MUX -> "installed"
 *
 * (I1) The checks write nothing, and `setup.json` comes before all other files.
 * (I2) Every step may be repeated, so a run after an interruption simply performs them all.
 * (I3) A run that fails undoes its work, unless it continues an earlier one: that server may be in use.
 */
import { isDeepStrictEqual } from "node:util";
import { parseIpAddress } from "../../lib/core/address.js";
import { addressAt, parseRange } from "../../lib/core/address-range.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { given } from "../../lib/core/present.js";
import { SERVER_FOLDER, type ServerRecord } from "../../lib/identity/server-folder.js";
import { processName } from "../../lib/settings/setting-parts.js";
import { type Role, ROLES } from "../site/site-schema.js";
import { EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";
import { takeBack, undo } from "./leave.js";
import { checkServer, checkUnused, chooseInterface } from "./preflight.js";
import { OF_THE_ROUTER } from "./processes.js";
import { prefixAround, routerSide } from "./router-side.js";
import {
  DATA_FOLDER,
  dataFoldersOf,
  filesToWrite,
  FIRST_START_FILE,
  processesOf,
  programOf,
  settingsFileOf,
} from "./server-files.js";
import { choicesIn, hasRoleKeys, readSetup, type Setup, SETUP_FILE, type SiteChoices, writeSetup } from "./setup.js";
import { rolesText, type Dependencies } from "./dependencies.js";

/** Options of the command line. An absent option has its default, or its value from an earlier run. */
interface CommonRequest {
  readonly name?: string | undefined;
  readonly interface?: string | undefined;
  readonly roles?: readonly Role[] | undefined;
  readonly metrics?: boolean | undefined;
  readonly isDryRun: boolean;
}

export interface InitRequest extends CommonRequest {
  readonly command: "init";
  readonly addresses?: readonly string[] | undefined;
  readonly bgp?: SiteChoices["bgp"] | undefined;
  readonly certificateSeconds?: number | undefined;
}

export interface JoinRequest extends CommonRequest {
  readonly command: "join";
  /** Address of a Manager, with or without its port. */
  readonly endpoint: string;
  /** Null: the server has joined before, and needs no token. */
  readonly token: string | null;
}

type Request = InitRequest | JoinRequest;

export async function install(deps: Dependencies, request: Request): Promise<ExitCode> {
  const { server } = deps;
  let earlier = await readSetup(server);
  if ((earlier?.stage === "leaving" || earlier?.stage === "removing") && !request.isDryRun) {
    await undo(deps, earlier);
    earlier = null;
  }
  if (earlier === null) await checkUnused(server);
  else checkSame(earlier, request);
  if (earlier !== null && !request.isDryRun) return complete(deps, earlier, request);

  deps.progress("checking this server");
  const wanted = earlier ?? firstSetup(deps, request);
  const record = await enrol(deps, wanted, request, true);
  const maySeparate = earlier === null && server.hasSystemd && (record.featureLevel ?? 0) >= LEVEL_OF.keys;
  const setup: Setup = {
    ...wanted,
    ...(maySeparate && { roleKeys: "separate" }),
    roles: ROLES.filter((role) => record.roles.includes(role)),
    choices: { ...choicesIn(record.setup), ...given({ metrics: wanted.choices.metrics }) },
  };
  if (setup.roles.length === 0)
    throw new UsageError("this token is for a program that manages the site; a server needs manager, mux or host");
  if (earlier === null) await checkServer(deps, setup, record);
  if (request.isDryRun) return printPlan(deps, setup, record);
  try {
    return await complete(deps, await writeSetup(server, setup), request); // (I1)
  } catch (caught) {
    await takeBack(deps, caught); // (I3)
    throw caught;
  }
}

/** Refuses a command that contradicts the one that has set this server up. */
function checkSame(setup: Setup, request: Request): void {
  const ofInit = request.command === "init" ? request : null;
  const other = (
    [
      ["--name", request.name, setup.name],
      ["--interface", request.interface, setup.interface],
      ["--roles", request.roles, setup.roles],
      ["--addresses", ofInit?.addresses, setup.addresses],
      ["--router or AS numbers", ofInit?.bgp, setup.choices.bgp],
      ["--certificate-life", ofInit?.certificateSeconds, setup.certificateSeconds],
    ] as const
  ).find(([, asked, stored]) => asked !== undefined && !isDeepStrictEqual(asked, stored));
  // Even the server that ran `init` may run `join` later: to get a new Manager, or the replica list after a restore.
  const isRejoin = request.command === "join" && setup.stage === "installed";
  if (request.command !== setup.command && !isRejoin)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `this server belongs to a site as ${setup.name}, by "ananta ${setup.command}"; to begin again, run: ananta leave`,
    );
  if (other?.[0] === "--addresses" && setup.stage === "installed")
    throw new AnantaError(
      "FAILED_PRECONDITION",
      setup.addresses.length > 0
        ? "this server was set up with other --addresses; leave that out, and change them with: ananta edit addresspool default"
        : "this server was set up without --addresses; leave that out, and apply an AddressPool; see: ananta explain addresspool",
    );
  if (request.metrics !== undefined && request.metrics !== (setup.choices.metrics ?? false))
    throw new AnantaError(
      "FAILED_PRECONDITION",
      'this server has its settings; to open or close its metrics, change "opsAddress" in /etc/ananta/*.json, and run: ananta restart',
    );
  if (other !== undefined)
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `this server was set up with other ${other[0]}; leave that out, or to begin again, run: ananta leave`,
    );
}

function firstSetup({ server }: Dependencies, request: Request): Setup {
  const name = request.name ?? server.hostName.toLowerCase().replace(/\..*/, "");
  if (!processName.safeParse(name).success)
    throw new UsageError(`"${name}" cannot name a server; give --name with 1 to 63 of a-z, 0-9 and "-"`);
  const ofInit = request.command === "init" ? request : null;
  const { addresses = [], bgp = null, certificateSeconds = null } = ofInit ?? {};
  const link = chooseInterface(server, request.interface, neighbourOf(request));
  const [{ address, subnet }] = link.addresses;
  const roles = [...(request.roles ?? ROLES)];
  const muxSubnet = bgp === null && roles.includes("mux") ? subnet : null;
  return {
    stage: "installing",
    command: request.command,
    name,
    interface: link.name,
    address,
    roles,
    choices: { bgp, vipPrefixes: addresses.map(prefixAround), muxSubnet, ...given({ metrics: request.metrics }) },
    addresses: [...addresses],
    certificateSeconds,
    startedNodeId: 0,
  };
}

/** Returns an address from the command line whose route selects the interface: a Manager, a router or a VIP. */
function neighbourOf(request: Request): IpAddress | undefined {
  if (request.command === "join") return parseIpAddress(request.endpoint.replace(/:\d+$/, "")) ?? undefined;
  const range = parseRange(request.addresses?.[0] ?? "");
  return request.bgp?.routers[0] ?? (range === null ? undefined : addressAt(range.first));
}

function enrol({ site }: Dependencies, setup: Setup, request: Request, dryRun: boolean): Promise<ServerRecord> {
  const { name, address, roles, certificateSeconds, choices } = setup;
  if (request.command === "join") {
    const { endpoint, token } = request;
    // Without --roles the site chooses: the token may allow only some, and its Manager quota may run out meanwhile.
    const asked = request.roles === undefined && (dryRun || roles.length === ROLES.length) ? {} : { roles };
    return site.join({ endpoint, token, name, address, ...asked, dryRun });
  }
  const life = certificateSeconds === null ? {} : { certificateSeconds };
  return site.found({ name, address, roles, ...life, setup: JSON.stringify(choices), dryRun });
}

/** Performs all steps that follow the writing of `setup.json` (I2). */
async function complete(deps: Dependencies, begun: Setup, request: Request): Promise<ExitCode> {
  const { server, site, processes } = deps;
  let setup = begun;
  deps.progress(request.command === "init" ? "making the site's keys" : "joining the site");
  await server.makeFolder(DATA_FOLDER);
  const record = await enrol(deps, setup, request, false);
  if (setup.command === "init" && !record.isFounder) setup = await writeSetup(server, { ...setup, command: "join" });
  const granted = setup.roles.filter((role) => record.roles.includes(role));
  if (granted.length < setup.roles.length) setup = await writeSetup(server, { ...setup, roles: granted });
  if (hasRoleKeys(setup)) await site.writeRoleFolders(record);
  const roles = processesOf(record);
  const isFirstStart = record.nodeId !== setup.startedNodeId;
  if (isFirstStart && setup.startedNodeId !== 0) setup = await forgetManager(deps, setup);
  const firstStart = record.isFounder ? "ANANTA_BOOTSTRAP=true" : "ANANTA_JOIN=true";
  const needsFirstStart = isFirstStart && roles.includes("manager");
  if (needsFirstStart && server.hasSystemd) await server.write(FIRST_START_FILE, `${firstStart}\n`);
  await processes.install(await filesToWrite(server, setup, record), roles);
  if (!server.hasSystemd && (await printMissing(deps, roles, needsFirstStart ? firstStart : ""))) return EXIT.unhealthy;

  if (roles.includes("manager")) {
    deps.progress("starting the Manager");
    await processes.start("manager");
    await processes.untilServing("manager", new Set(["votes"])); // the leader decides when the new Manager may vote
    await server.remove(FIRST_START_FILE);
    if (isFirstStart) setup = await writeSetup(server, { ...setup, startedNodeId: record.nodeId });
  }
  const isFounding = record.isFounder && setup.stage === "installing";
  if (isFounding) await site.registerFounder();
  const others = roles.filter((role) => role !== "manager").reverse();
  deps.progress(`starting ${rolesText(others)}`);
  for (const role of others) await processes.start(role);
  for (const role of others) await processes.untilServing(role, setup.choices.bgp === null ? NO_VIP : OF_THE_ROUTER);
  if (isFounding && setup.addresses.length > 0) await site.setAddresses(setup.addresses);
  const joinCommand = request.command === "init" ? await site.joinCommand() : null;
  if (setup.stage === "installing") await writeSetup(server, { ...setup, stage: "installed" });
  printResult(deps, setup, roles, joinCommand);
  return EXIT.ok;
}

/** Checks that may fail without BGP: the path to a VIP may need a route that the operator has yet to add. */
const NO_VIP: ReadonlySet<string> = new Set(["path"]);

/** Removes a Manager that has left the Raft membership. Its successor needs an empty data folder. */
async function forgetManager({ server, processes }: Dependencies, setup: Setup): Promise<Setup> {
  await processes.stop("manager");
  for (const path of [...(await dataFoldersOf(server, "manager")), settingsFileOf("manager")])
    await server.remove(path);
  await processes.uninstall(["manager"]);
  return writeSetup(server, { ...setup, startedNodeId: 0 });
}

/** Prints how to start the processes that are not running, and returns true if there are any. */
async function printMissing(deps: Dependencies, roles: readonly Role[], firstStart: string): Promise<boolean> {
  const commands: string[] = [];
  for (const role of roles) {
    if ((await deps.processes.failedChecks(role)) !== null) continue;
    const command = `${programOf(role)} --config ${settingsFileOf(role)}`;
    commands.push(
      role === "manager" && firstStart !== "" ? `${firstStart} ${command}   # later without the variable` : command,
    );
  }
  if (commands.length === 0) return false;
  deps.say("This server has no systemd. Start these as root, also at each boot, and then repeat this command:");
  for (const command of commands) deps.say(`  ${command}`);
  return true;
}

async function printPlan({ server, say }: Dependencies, setup: Setup, record: ServerRecord): Promise<ExitCode> {
  for (const { path, text } of await filesToWrite(server, setup, record)) say(`# ${path}\n${text}`);
  say(`# ${SETUP_FILE}: the options of this command\n# ${SERVER_FOLDER}/: the key and the certificates\n`);
  if (setup.addresses.length > 0) say(`The AddressPool "default" would have ${setup.addresses.join(", ")}.`);
  say(`${setup.name} would serve as ${placeText(setup, processesOf(record))}. Nothing was changed.`);
  return EXIT.ok;
}

const placeText = (setup: Setup, roles: readonly Role[]): string =>
  `${roles.length === 0 ? "a spare for a Manager" : rolesText(roles)} at ${setup.address} (${setup.interface})`;

/** Prints what the server now serves as, and the next steps. `setup` has the stage at which this run began. */
function printResult({ say }: Dependencies, setup: Setup, roles: readonly Role[], joinCommand: string | null): void {
  const { name, addresses, choices } = setup;
  const already = setup.stage === "installed" ? " was set up already, and" : "";
  say(`${name}${already} serves as ${placeText(setup, roles)}.`);
  if (choices.bgp !== null && roles.includes("mux")) say(`\n${routerSide(setup, choices.bgp, choices.vipPrefixes)}`);
  if (joinCommand === null) return;
  say(`\nOn each further server, within 24 hours:\n  ${joinCommand}`);
  const address = addresses.length > 0 ? "" : " --address ADDRESS";
  say(`\nThen give a service an address:\n  ananta expose web --port 80 --to ${name}${address}`);
}
