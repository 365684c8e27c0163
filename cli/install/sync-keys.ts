/**
 * `sync-keys`: updates the key folders of MUX and Host Agent from the server's folder, which needs root (decision 175).
 * On a server that was set up before feature level 9, it first gives them their own keys and Unix users:
 *
 *     shared --its turn--> switching --they serve--> separate
 *                              '--failure--> reverting --> failed --an operator runs the command--> switching
 *
 * (S1) Unattended runs take turns, so that the other servers serve meanwhile. An operator's run starts at once.
 * (S2) A failure may have the same cause on all servers, so it is undone, and not tried again unattended.
 * (S3) Each state is written to `setup.json` before its work begins. The next run redoes interrupted work at once.
 */
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import type { ServerRecord } from "../../lib/identity/server-folder.js";
import { isKeyedRole } from "../../lib/tls/role-keys.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";
import { performRestart, planRestart } from "./restart.js";
import { processesOf } from "./server-files.js";
import { readSetup, writeSetup } from "./setup.js";
import { exclusively, installedServer, type Dependencies } from "./dependencies.js";

/** Time in ms between two requests for this server's turn to restart. */
const ASK_MS = 5_000;
/** Time in ms in which the Managers notice a host that gets no packets. They then let no other server restart. */
const SETTLE_MS = 3_000;
const REMEDY = "its processes share one key";

export async function syncKeys(deps: Dependencies, isUnattended: boolean): Promise<ExitCode> {
  try {
    return await sync(deps, isUnattended);
  } catch (caught) {
    if (!(caught instanceof AnantaError) || caught.facts["removed"] !== true) throw caught;
    deps.warn(caught.message);
    return EXIT.unhealthy; // systemd does not try again
  }
}

async function sync(deps: Dependencies, isUnattended: boolean): Promise<ExitCode> {
  const { server, site } = deps;
  const [record, roleKeys] = [site.record(), (await readSetup(server))?.roleKeys];
  // Updating separate keys takes no lock on the server, so that it never makes an operator's command fail.
  if (record !== null && roleKeys === "separate") return keepInStep(deps, record);
  const installed = await installedServer(deps, REMEDY);
  const { name, roles } = installed.setup;
  if (roleKeys === undefined || roleKeys === "failed") {
    if (!roles.some(isKeyedRole)) return said(deps, `${name} has neither a MUX nor a Host Agent.`);
    if (site.heardLevel() < LEVEL_OF.keys) return said(deps, `${name} keeps one key until: ananta cluster upgrade`);
    if (roleKeys === "failed" && isUnattended) return stillShared(deps); // (S2)
    // A server with wrong settings must not hold up the others.
    await planRestart(deps, installed.setup, roles.filter(isKeyedRole));
    if (isUnattended) await untilTurn(deps); // (S1)
  }
  return (await exclusively(server, () => separate(deps))) ? keepInStep(deps, installed.record) : stillShared(deps);
}

async function untilTurn({ site, processes, say }: Dependencies): Promise<void> {
  let before = "";
  for (;;) {
    const other = await site.separateKeys({ done: false });
    if (other === "") return;
    if (other !== before) say(`Waiting for ${other}, which has its turn, or does not answer after it.`);
    before = other;
    await processes.pause(ASK_MS);
  }
}

async function keepInStep(deps: Dependencies, record: ServerRecord): Promise<ExitCode> {
  // A path unit starts this command when the server's keys change, but not while it runs. So the copy to the roles'
  // folders comes last, and misses as few changes as possible.
  const tell = (): Promise<string> => deps.site.separateKeys({ done: true });
  const told = await tell().catch(() => null);
  await deps.site.syncFolders(record);
  if (told === null) await tell(); // retry: the folder may have a new CA by now
  return said(deps, `Each role of ${record.name} has its own key and user.`);
}

/** Returns false if the processes share the server's key again. */
async function separate(deps: Dependencies): Promise<boolean> {
  const { server, site } = deps;
  const { setup, record: known } = await installedServer(deps, REMEDY);
  if (setup.roleKeys === "separate") return true;
  const record = { ...known, nodeId: setup.startedNodeId };
  const plan = await planRestart(deps, setup, processesOf(record).filter(isKeyedRole));
  if (setup.roleKeys !== "reverting") {
    if (setup.roleKeys !== "switching") await site.writeRoleFolders(known);
    try {
      const switched = await performRestart(deps, { ...setup, roleKeys: "switching" }, record, plan); // (S3)
      await writeSetup(server, { ...switched, roleKeys: "separate" });
      await deps.processes.pause(SETTLE_MS);
      return true;
    } catch (caught) {
      if (!(caught instanceof AnantaError)) throw caught;
      deps.warn(caught.message);
    }
  }
  const reverting = await writeSetup(server, { ...setup, roleKeys: "reverting" });
  const reverted = await performRestart(deps, reverting, record, plan).catch((caught: unknown) => {
    deps.warn(AnantaError.from(caught).message);
    return null;
  });
  await writeSetup(server, { ...(reverted ?? setup), roleKeys: "failed" }); // (S2)
  return false;
}

function said({ say }: Dependencies, line: string): ExitCode {
  say(line);
  return EXIT.ok;
}

function stillShared({ warn }: Dependencies): ExitCode {
  warn(
    "MUX and Host Agent did not serve as users of their own, and share one key as before; mend that, and run: ananta sync-keys",
  );
  return EXIT.unhealthy;
}
