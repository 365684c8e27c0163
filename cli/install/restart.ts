/** `restart`: restarts a server's processes with the installed build, while the other servers carry the traffic. */
import { AnantaError } from "../../lib/core/errors.js";
import type { ServerRecord } from "../../lib/identity/server-folder.js";
import { readSettings } from "../../lib/settings/settings.js";
import { ROLE_FACTS } from "../site/process-settings.js";
import type { Role } from "../site/site-schema.js";
import { drainIfSpare } from "./host-drain.js";
import type { LocalServer } from "./local-server.js";
import { OF_THE_ROUTER } from "./processes.js";
import { filesToWrite, processesOf, programOf, settingsFileOf } from "./server-files.js";
import { type Setup, writeSetup } from "./setup.js";
import { installedServer, rolesText, type Dependencies } from "./dependencies.js";

export async function restart(deps: Dependencies): Promise<void> {
  const { setup, record: known } = await installedServer(deps, "restart the processes by hand");
  const record = { ...known, nodeId: setup.startedNodeId };
  const plan = await planRestart(deps, setup, processesOf(record));
  await performRestart(deps, setup, record, plan);
  const roles = [...plan.keys()];
  if (roles.length === processesOf(record).length) deps.say(`${setup.name} serves again.`);
  else deps.say(roles.length === 0 ? "Nothing was restarted." : `${setup.name} serves again as ${rolesText(roles)}.`);
}

/** Roles to restart, each with the readiness checks that may fail afterwards, usually because they failed before. */
export type RestartPlan = ReadonlyMap<Role, ReadonlySet<string>>;

/** Rejects if a process would not start again. */
export async function planRestart(
  deps: Dependencies,
  { excused }: Setup,
  roles: readonly Role[],
): Promise<RestartPlan> {
  const plan = new Map<Role, ReadonlySet<string>>();
  for (const role of await wantedRoles(deps, roles)) {
    await checkSettings(deps.server, role);
    const failed = await deps.processes.failedChecks(role);
    const before = [...(excused?.[role] ?? failed?.keys() ?? OF_THE_ROUTER)];
    // `before` may come from an earlier, unfinished restart. A check in it that passes now is no longer excused,
    // unless a check outside it fails: that new fault may hide the old one.
    const isMended = failed !== null && [...failed.keys()].every((check) => before.includes(check));
    plan.set(role, new Set(isMended ? failed.keys() : before));
  }
  return plan;
}

/** Stores `setup`, brings the units up to date, and restarts one process after the other. Returns the final setup. */
export async function performRestart(
  deps: Dependencies,
  setup: Setup,
  record: ServerRecord,
  plan: RestartPlan,
): Promise<Setup> {
  const { server, site, processes } = deps;
  const roles = [...plan.keys()];
  const again = async (role: Role): Promise<void> => {
    const its = plan.get(role);
    if (its === undefined) return;
    deps.progress(`restarting the ${rolesText([role])}`);
    await processes.start(role, "restart");
    await processes.untilServing(role, its);
  };
  const excused = Object.fromEntries([...plan].map(([role, checks]) => [role, [...checks]]));
  await writeSetup(server, { ...setup, excused: { ...setup.excused, ...excused } });
  await processes.update(await filesToWrite(server, setup, record), roles);
  await again("manager");
  const isDrained = roles.includes("host") && (await drainIfSpare(deps, setup));
  try {
    await again("host");
  } finally {
    if (isDrained) await site.undrain(setup.name);
  }
  await again("mux");
  const left = Object.entries(setup.excused ?? {}).filter(([role]) => !(role in excused));
  return writeSetup(server, { ...setup, excused: left.length > 0 ? Object.fromEntries(left) : undefined });
}

/** Leaves out the processes that an administrator has switched off (Debian Policy 9.3.3). */
export async function wantedRoles({ processes, warn }: Dependencies, roles: readonly Role[]): Promise<readonly Role[]> {
  const wanted: Role[] = [];
  for (const role of roles) {
    const off = await processes.switchedOff(role);
    if (off === null) wanted.push(role);
    else warn(`${programOf(role)} is ${off}, and stays as it is`);
  }
  return wanted;
}

/** Rejects if the process would not start again. A missing file is no mistake: it is written anew. */
async function checkSettings(server: LocalServer, role: Role): Promise<void> {
  const file = settingsFileOf(role);
  const text = await server.read(file);
  if (text === null) return;
  try {
    const source = { argv: ["--config", file], env: {}, textOf: () => text };
    server.resolve(role, readSettings(ROLE_FACTS[role].schema, source));
  } catch (caught) {
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `nothing was restarted, because ${programOf(role)} would not start: ${AnantaError.from(caught).message}`,
    );
  }
}
