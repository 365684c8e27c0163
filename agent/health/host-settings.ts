/** Connects health checks and the commands of members to what the host's settings and files define. */
import { commandRunner, type RunCommand } from "../../lib/runtime/node/child-command.js";
import type { AgentConfig } from "../config.js";
import { commandStarter, hostCommandStarter, type HostCommands, type StartHostCommand } from "./commands.js";
import { type FindLogin, loginFinder } from "./logins.js";
import type { StartCommand } from "./check-runner.js";

type Defined = Partial<Pick<AgentConfig, "probeCommands" | "memberCommands" | "probeLogins">>;

export interface HostSettings {
  /** Returns the currently configured commands and logins. Default: the settings at startup. */
  readonly settings?: () => Defined;
  /** Reads the password of a login. Default: this host has no files. */
  readonly readFile?: (path: string) => string;
  /** Sets close-on-exec on the open files of this process, so that commands do not inherit them. */
  readonly hideFiles?: () => void;
  /** Default: commands are child processes. */
  readonly runCommand?: RunCommand;
}

export function definedByHost(
  atStart: Defined,
  { settings = () => atStart, readFile, hideFiles, runCommand: run = commandRunner(hideFiles) }: HostSettings,
  backendOf: HostCommands["backendOf"],
): {
  readonly startCommand: StartCommand;
  readonly startMemberCommand: StartHostCommand;
  readonly findLogin: FindLogin;
} {
  const starter = (setting: HostCommands["setting"]) =>
    hostCommandStarter({ setting, commands: () => settings()[setting] ?? {}, backendOf, run });
  return {
    startCommand: commandStarter(starter("probeCommands")),
    startMemberCommand: starter("memberCommands"),
    findLogin: loginFinder(
      () => settings().probeLogins ?? {},
      (dipId) => backendOf(dipId)?.tenant ?? "",
      readFile,
    ),
  };
}
