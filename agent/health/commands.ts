/**
 * Runs the commands of health checks and of role changes. Only the host's settings define commands: an object names one
 * and cannot add arguments. A command runs in the server's network, where a member's address may be another tenant's
 * backend, so it runs only for the tenants that it lists.
 */
import type { DipId } from "../../lib/core/brands.js";
import type { CommandEnd, RunCommand } from "../../lib/runtime/node/child-command.js";
import type { DipConfig, CommandConfig } from "../config.js";
import type { StartCommand } from "./check-runner.js";

/** Exit codes of `setpriv` and of shells for a program that they cannot start. */
const NOT_STARTED: ReadonlySet<number> = new Set([126, 127]);

export interface HostCommands {
  /** Setting that defines the commands. There are two, so that a health check can never run a member command. */
  readonly setting: "probeCommands" | "memberCommands";
  /** Returns the commands in the current settings. */
  readonly commands: () => Readonly<Record<string, CommandConfig>>;
  readonly backendOf: (dipId: DipId) => Pick<DipConfig, "tenant" | "address"> | null;
  readonly run: RunCommand;
}

export type StartHostCommand = (
  start: { readonly name: string; readonly dipId: DipId; readonly variables: Readonly<Record<string, string>> },
  ended: (end: CommandEnd) => void,
) => ReturnType<RunCommand>;

export const hostCommandStarter =
  ({ setting, commands, backendOf, run }: HostCommands): StartHostCommand =>
  ({ name, dipId, variables }, ended) => {
    const { tenant = "", address = "" } = backendOf(dipId) ?? {};
    return run({
      title: `command ${name}`,
      command: () => {
        const all = commands();
        if (!Object.hasOwn(all, name)) throw new Error(`${setting} in the settings of this host lack it`);
        const { tenants = ["default"], ...command } = all[name]!; // checked above
        if (!tenants.includes(tenant)) throw new Error(`its tenants on this host lack ${tenant}`);
        return command;
      },
      variables: { ANANTA_MEMBER_ADDRESS: address, ANANTA_MEMBER_TENANT: tenant, ...variables },
      ended,
    });
  };

/** Runs commands as health checks. */
export const commandStarter =
  (start: StartHostCommand): StartCommand =>
  ({ command: name = "", port, dipId }, address, finished) =>
    start(
      { name, dipId, variables: { ANANTA_MEMBER_ADDRESS: address, ANANTA_MEMBER_PORT: `${port}` } },
      ({ code, reason }) => {
        if (code === 0) finished({ ok: true });
        else if (code === null || NOT_STARTED.has(code)) finished({ ok: false, reason });
        else finished({ ok: false, reason, port: "open" }); // like a service that replies with an error
      },
    );
