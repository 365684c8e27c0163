/**
 * Runs the commands of probes. Only the host's settings define them: an object names one, and adds nothing to its
 * arguments. A command runs in the server's network, where a member's address may be another tenant's machine, so it
 * serves only the tenants that it lists.
 */
import type { DipId } from "../../lib/core/brands.js";
import { commandRunner } from "../../lib/runtime/node/child-command.js";
import type { ProbeCommand } from "../config.js";
import type { StartCommand } from "./probe-runner.js";

/** Exit codes of `setpriv` and of shells for a program that they cannot start. */
const NOT_STARTED: ReadonlySet<number> = new Set([126, 127]);

/** `commands` returns those that the settings have at this moment. `hideFiles` keeps open files from children. */
export function commandStarter(
  commands: () => Readonly<Record<string, ProbeCommand>>,
  tenantOf: (dipId: DipId) => string,
  hideFiles?: () => void,
): StartCommand {
  const run = commandRunner(hideFiles);
  return ({ command: name = "", port, dipId }, address, finished) =>
    run({
      title: `command ${name}`,
      command: () => {
        const all = commands();
        if (!Object.hasOwn(all, name)) throw new Error("probeCommands in the settings of this host lack it");
        const { tenants = ["default"], ...command } = all[name]!; // checked above
        if (!tenants.includes(tenantOf(dipId))) throw new Error(`its tenants on this host lack ${tenantOf(dipId)}`);
        return command;
      },
      variables: {
        ANANTA_MEMBER_ADDRESS: address,
        ANANTA_MEMBER_PORT: `${port}`,
        ANANTA_MEMBER_TENANT: tenantOf(dipId),
      },
      ended: ({ code, reason }) => {
        if (code === 0) finished({ ok: true });
        else if (code === null || NOT_STARTED.has(code)) finished({ ok: false, reason });
        else finished({ ok: false, reason, port: "open" }); // it says "no", like a service that answers
      },
    });
}
