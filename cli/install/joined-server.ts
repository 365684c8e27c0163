/** Defaults of the command line on a server that has joined a site: its Managers, and its operator certificate. */
import { existsSync } from "node:fs";
import { AnantaError } from "../../lib/core/errors.js";
import { changedAddress } from "../../lib/identity/changed-address.js";
import { identitySettings, knownManagers, readServer } from "../../lib/identity/server-folder.js";
import type { JoinedServer } from "../terminal/shell.js";

/** Returns null if this server has not joined. Throws FAILED_PRECONDITION for a user who may not read the folder. */
export function joinedServer(folder: string): JoinedServer | null {
  const server = existsSync(folder) ? readServer(folder) : null;
  if (server === null) return null;
  return {
    endpoints: knownManagers(folder),
    warning: changedAddress(server),
    operator: () => {
      if (server.roles.includes("manager")) return identitySettings(folder, "operator");
      const message = "this server is no operator; run this on a server with the role manager, or give --certificates";
      throw new AnantaError("FAILED_PRECONDITION", message);
    },
  };
}
