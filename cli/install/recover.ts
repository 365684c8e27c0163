/**
 * `recover`: makes the Manager of this server the only one, when the majority is gone for good (decision 170).
 *
 *     plan -> consent -> stop Manager -> new data folder -> manager.json -> start Manager -> remove the lost servers
 *
 * (R1) Writing `manager.json` is the commit point. A run that ends earlier has no effect, and the next one asks again.
 *      After it, `recovery` in `setup.json` lets the next run finish.
 * (R2) MUX and Host Agent are not touched, and the former data folder stays as it is.
 * (R3) Where another server has recovered the site, the command gives this one a new Manager instead.
 */
import type { Survey } from "../../lib/client/client.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ServerRecord } from "../../lib/identity/server-folder.js";
import { readSettings } from "../../lib/settings/settings.js";
import { type ManagerSettings, managerSettings } from "../../manager/settings.js";
import { SUPERSEDED_FILE } from "../../manager/stopped-replica.js";
import { cleanUpLines } from "../objects/memberships.js";
import { clusterView } from "../status/cluster-view.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";
import { install } from "./install.js";
import { type RecoveryPlan, recoveryPlan } from "./recovery-plan.js";
import { DATA_FOLDER, filesToWrite, settingsFileOf } from "./server-files.js";
import { type Setup, writeSetup } from "./setup.js";
import { installedServer, type Dependencies } from "./dependencies.js";

export interface RecoverRequest {
  /** Path of a backup. Default: the data of this server's Manager. */
  readonly from?: string;
  /** The new cluster epoch. Default: one above the highest that this server has seen. */
  readonly epoch?: number;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

const FILE = settingsFileOf("manager");
/** Time in ms for the MUX or agent of a running server to connect to the new Manager. */
const CONNECT_MS = 3_000;

const settingsIn = (text: string): ManagerSettings =>
  readSettings(managerSettings, { argv: ["--config", FILE], env: {}, textOf: () => text });

const newerThan = (own: { readonly clusterEpoch: number }, surveys: readonly Survey[]): Survey | undefined =>
  surveys.find(({ answer }) => (answer?.identity?.clusterEpoch ?? 0) > own.clusterEpoch);

export async function recover(deps: Dependencies, request: RecoverRequest): Promise<ExitCode> {
  const { server, site, say } = deps;
  const { setup, record } = await installedServer(deps, "follow docs/reference/operations.md to restore by hand");
  const text = await server.read(FILE);
  if (record.nodeId !== setup.startedNodeId) return rejoin(deps, site.managers()[0] ?? "", request); // unfinished join
  const isSpare = text === null && record.roles.includes("manager");
  const recovered = isSpare ? newerThan(record, await site.survey()) : undefined;
  if (recovered !== undefined) return rejoin(deps, recovered.endpoint, request);
  if (text === null)
    throw new AnantaError("FAILED_PRECONDITION", "this server runs no Manager; recover the site on one that does");
  const former = settingsIn(text);
  const isInterrupted = setup.recovery?.clusterEpoch === former.clusterEpoch;
  if (isInterrupted && (request.epoch ?? former.clusterEpoch) !== former.clusterEpoch)
    deps.warn(`--epoch has no effect: an interrupted recovery has begun epoch ${former.clusterEpoch}`);
  if (isInterrupted)
    return request.dryRun === true
      ? unchanged(deps, "An interrupted recovery would be finished.")
      : finish(deps, setup, record, former);
  if (setup.recovery !== undefined && request.dryRun !== true) await startAgain(deps);

  deps.progress("asking the Managers");
  const surveys = await site.survey();
  const newer = newerThan(former, surveys);
  if (newer !== undefined) return rejoin(deps, newer.endpoint, request);
  if ((await server.list(former.dataFolder)).includes(SUPERSEDED_FILE))
    throw new AnantaError(
      "FAILED_PRECONDITION",
      "another server has recovered the site, and does not answer this one; if this one was removed, run: ananta leave",
    );
  let plan = await planOf(deps, { setup, former, surveys, ...request });
  for (const line of plan.lines) say(line);
  if (request.dryRun === true) return unchanged(deps, "This was a dry run.");
  if (request.yes !== true) {
    if (!(await server.confirm("Recover the site?")))
      throw new AnantaError("FAILED_PRECONDITION", "nothing was changed; to agree without a question, add --yes");
    // Plan again, because the site may have changed while the prompt was open.
    const { clusterEpoch, lost } = await planOf(deps, { setup, former, surveys: await site.survey(), ...request });
    plan = { ...plan, clusterEpoch, lost: plan.lost.filter((name) => lost.includes(name)) };
  }
  const { clusterEpoch } = plan;
  const begun = await writeSetup(server, { ...setup, recovery: { clusterEpoch, lost: plan.lost } });
  return finish(deps, begun, record, await beginEpoch(deps, text, { clusterEpoch, ...request }));
}

function unchanged({ say }: Dependencies, line: string): ExitCode {
  say(`${line} Nothing was changed.`);
  return EXIT.ok;
}

/** (R3) Joins the recovered site with a new Manager. */
async function rejoin(
  deps: Dependencies,
  endpoint: string,
  { dryRun, from, epoch }: RecoverRequest,
): Promise<ExitCode> {
  const line =
    "Another server has recovered the site. This one gets a new Manager, with that state instead of its own.";
  if (from !== undefined) deps.warn("--from has no effect: the site has been recovered");
  if (epoch !== undefined) deps.warn("--epoch has no effect: the site has been recovered");
  if (dryRun === true) return unchanged(deps, line);
  deps.say(line);
  return install(deps, { command: "join", endpoint, token: null, isDryRun: false });
}

async function planOf(
  { site }: Dependencies,
  known: RecoverRequest & {
    readonly setup: Setup;
    readonly former: ManagerSettings;
    readonly surveys: readonly Survey[];
  },
): Promise<RecoveryPlan> {
  const { setup, former, surveys, from: path } = known;
  let backup = null;
  if (path !== undefined) {
    const { clusterId, clusterEpoch, snapshot } = await site.backupFacts(path);
    if (clusterId !== former.clusterId || snapshot.meta.membership.members.every(({ id }) => id !== former.nodeId))
      throw new AnantaError("FAILED_PRECONDITION", `${path} is of another site, or older than this server's Manager`);
    backup = { path, index: snapshot.meta.index, clusterEpoch };
  }
  const servers = surveys.some(({ answer }) => answer !== null) ? await site.servers() : [];
  const epochs = { clusterEpoch: former.clusterEpoch, heardEpochs: site.heardEpochs(), epoch: known.epoch };
  return recoveryPlan({ name: setup.name, nodeId: former.nodeId, surveys, servers, backup, ...epochs });
}

/** (R1) Restarts the former Manager. A failure only warns: its damaged data may be the reason for the recovery. */
const startAgain = ({ processes, warn }: Dependencies): Promise<void> =>
  processes.start("manager").catch((caught: unknown) => warn(AnantaError.from(caught).message));

/** Writes the data folder and the settings of the new epoch. `text` has the former settings. */
async function beginEpoch(
  deps: Dependencies,
  text: string,
  { clusterEpoch, from }: RecoverRequest & { readonly clusterEpoch: number },
): Promise<ManagerSettings> {
  const { server, site, processes } = deps;
  const former = settingsIn(text);
  const usual = `${DATA_FOLDER}/manager-${clusterEpoch}`;
  // Avoid the former folder's name: an operator may have named it after a node id that equals the new epoch.
  const dataFolder = `${former.dataFolder}/`.startsWith(`${usual}/`)
    ? `${DATA_FOLDER}/manager-0${clusterEpoch}`
    : usual;
  const replicas = former.replicas.filter(({ nodeId }) => nodeId === former.nodeId);
  const changes = { clusterEpoch, dataFolder, replicas, join: undefined, bootstrap: undefined };
  const next = `${JSON.stringify({ ...(JSON.parse(text) as object), ...changes }, null, 2)}\n`;
  deps.progress("writing the new data folder");
  await processes.stop("manager");
  try {
    await server.remove(dataFolder);
    await site.restore(from ?? former, settingsIn(next), deps.warn);
    await server.flush(DATA_FOLDER);
    await server.write(FILE, next); // (R1)
  } catch (caught) {
    await startAgain(deps);
    throw caught;
  }
  return settingsIn(next);
}

async function finish(
  deps: Dependencies,
  setup: Setup,
  known: ServerRecord,
  settings: ManagerSettings,
): Promise<ExitCode> {
  const { server, site, processes, say } = deps;
  const { clusterEpoch, replicas } = settings;
  const record = { ...known, clusterEpoch, replicas };
  await site.amend(
    record,
    replicas.map(({ apiAddress }) => apiAddress),
  );
  await processes.install(await filesToWrite(server, setup, record), ["manager"]);
  deps.progress("starting the Manager");
  await processes.start("manager", "restart");
  await processes.untilServing("manager", new Set());
  await processes.pause(CONNECT_MS);
  const { muxes, hosts } = clusterView(await site.survey(), 0);
  const connected = new Set([
    ...muxes.flatMap(({ mux, connectedTo }) => (connectedTo.length > 0 ? mux.name : [])),
    ...hosts.flatMap(({ host, connectedTo }) => (connectedTo.length > 0 ? host.name : [])),
  ]);
  say(`\n${setup.name} leads the site in epoch ${clusterEpoch}.`);
  for (const { name, roles, nodeId } of await site.servers()) {
    if (!roles.includes("manager") || name === setup.name) continue;
    if (setup.recovery?.lost.includes(name) === true && !connected.has(name)) {
      const memberships = await site.removeServer(name);
      say(`${name} is removed. If it ever returns, run there: ananta leave`);
      for (const line of cleanUpLines(name, memberships)) say(line);
    } else if (nodeId === 0)
      say(`${name} stays. Run "ananta recover" there, or if it is gone: ananta server remove ${name}`);
  }
  if (await site.needsRotation())
    say(
      "\nThe backup is older than the CA, and may list a stolen server. No server can join, recover or renew until you\n" +
        'have removed such servers from "ananta server list", and then run: ananta ca rotate',
    );
  const joinCommand = await site.joinCommand();
  await writeSetup(server, { ...setup, recovery: undefined });
  say(`\nOn each new server, within 24 hours:\n  ${joinCommand}`);
  return EXIT.ok;
}
