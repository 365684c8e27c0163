/** The dependencies of the commands in this folder, and their common checks. */
import { AnantaError } from "../../lib/core/errors.js";
import type { ServerRecord } from "../../lib/identity/server-folder.js";
import type { Role } from "../site/site-schema.js";
import type { LocalServer } from "./local-server.js";
import type { Processes } from "./processes.js";
import { readSetup, type Setup } from "./setup.js";
import type { SiteAccess } from "./site-access.js";

export interface Dependencies {
  readonly server: LocalServer;
  readonly site: SiteAccess;
  readonly processes: Processes;
  /** Prints a line of the result. */
  readonly say: (line: string) => void;
  readonly warn: (line: string) => void;
  /** Shows on a terminal what the command waits for. */
  readonly progress: (text: string) => void;
}

/** Runs a command under this server's lock, so that no other command changes the server. Needs root. */
export async function exclusively<Result>(server: LocalServer, run: () => Promise<Result>): Promise<Result> {
  if (!server.isRoot)
    throw new AnantaError("PERMISSION_DENIED", "only root can set up this server; repeat the command with sudo");
  const unlock = await server.lock();
  try {
    return await run();
  } finally {
    unlock();
  }
}

/** Rejects with the `remedy` unless the server is set up, and has systemd. */
export async function installedServer(
  { server, site }: Dependencies,
  remedy: string,
): Promise<{ readonly setup: Setup; readonly record: ServerRecord }> {
  const [setup, record] = [await readSetup(server), site.record()];
  if (setup?.stage === "installed" && record !== null && server.hasSystemd) return { setup, record };
  throw new AnantaError(
    "FAILED_PRECONDITION",
    `this needs systemd, and a server on which "ananta init" or "ananta join" has finished; ${remedy}`,
  );
}

const TITLES: Readonly<Record<Role, string>> = { manager: "Manager", mux: "MUX", host: "host" };

/** Returns a text such as "Manager, MUX and host". */
export const rolesText = (roles: readonly Role[]): string =>
  roles
    .map((role) => TITLES[role])
    .join(", ")
    .replace(/, (\w+)$/, " and $1");
