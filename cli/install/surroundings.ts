/** The parts that `init`, `join`, `leave` and `restart` work with. */
import { AnantaError } from "../../lib/core/errors.js";
import type { Role } from "../site/site-schema.js";
import type { LocalServer } from "./local-server.js";
import type { Processes } from "./processes.js";
import type { SiteAccess } from "./site-access.js";

export interface Surroundings {
  readonly server: LocalServer;
  readonly site: SiteAccess;
  readonly processes: Processes;
  /** Prints a line of the result. */
  readonly say: (line: string) => void;
  readonly warn: (line: string) => void;
  /** Shows on a terminal what the command waits for. */
  readonly progress: (text: string) => void;
}

/** Runs a command as the only one that changes this server. */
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

const TITLES: Readonly<Record<Role, string>> = { manager: "Manager", mux: "MUX", host: "host" };

/** Returns a text such as "Manager, MUX and host". */
export const rolesText = (roles: readonly Role[]): string =>
  roles
    .map((role) => TITLES[role])
    .join(", ")
    .replace(/, (\w+)$/, " and $1");
