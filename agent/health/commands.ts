/**
 * Runs the commands of probes. Only the host's settings define them: an object names one, and adds nothing to its
 * arguments. A command has no shell, none of the agent's capabilities, variables and files, and a process group of
 * its own, which ends with it.
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import type { ProbeCommand } from "../config.js";
import type { ProbeOutcome } from "./monitor.js";
import type { StartCommand } from "./probe-runner.js";

const PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/** Number of characters that are kept of each stream of output. */
const OUTPUT_MAX = 1_024;
/** Exit codes of `setpriv` and of shells for a program that they cannot start. */
const NOT_STARTED: ReadonlySet<number> = new Set([126, 127]);

/** `commands` returns those that the settings have at this moment. `hideFiles` keeps open files from children. */
export function commandStarter(
  commands: () => Readonly<Record<string, ProbeCommand>>,
  hideFiles?: () => void,
): StartCommand {
  const groups = new Map<string, string>();
  return ({ command: name = "", port }, address, finished) => {
    const output = { stdout: "", stderr: "" };
    let child: ChildProcess | null = null;
    let isOver = false;
    const cancel = (): void => {
      isOver = true;
      if (child?.exitCode === null && child.signalCode === null) killGroup(child);
      child?.stdout?.destroy();
      child?.stderr?.destroy();
    };
    const end = (outcome: ProbeOutcome): void => {
      if (isOver) return;
      cancel();
      finished(outcome);
    };
    const fail = (reason: string): void => end({ ok: false, reason });
    const said = (): string | null => firstLine(output.stdout) ?? firstLine(output.stderr);
    try {
      const all = commands();
      if (!Object.hasOwn(all, name)) throw new Error("probeCommands in the settings of this host lack it");
      const [program = "", ...words] = commandLine(all[name]!, groups); // checked above
      const env = { PATH, ANANTA_MEMBER_ADDRESS: address, ANANTA_MEMBER_PORT: `${port}` };
      hideFiles?.();
      const started = spawn(program, words, { cwd: "/", env, detached: true, stdio: ["ignore", "pipe", "pipe"] });
      child = started;
      started.on("error", (error) => fail(`command ${name}: ${error.message}`));
      started.on("exit", () => killGroup(started));
      started.on("close", (code, signal) => {
        const reason = said() ?? `command ${name} ended with ${signal ?? `status ${code ?? ""}`}`;
        if (code === 0) end({ ok: true });
        else if (code === null || NOT_STARTED.has(code)) fail(reason);
        else end({ ok: false, reason, port: "open" }); // it says "no", like a service that answers
      });
      for (const stream of ["stdout", "stderr"] as const)
        started[stream].setEncoding("utf8").on("data", (text: string) => {
          output[stream] = (output[stream] + text).slice(0, OUTPUT_MAX);
        });
    } catch (caught) {
      queueMicrotask(() => fail(`command ${name}: ${(caught as Error).message}`));
    }
    return { cancel, expire: () => fail([`command ${name} timed out`, said() ?? []].flat().join(": ")) };
  };
}

/** Node cannot drop ambient capabilities or set supplementary groups for a child, so `setpriv` of util-linux does. */
function commandLine({ argv, user }: ProbeCommand, groups: Map<string, string>): readonly string[] {
  if (process.platform !== "linux" && user === undefined) return argv;
  const identity = user === undefined ? [] : [`--reuid=${user}`, `--regid=${groupOf(user, groups)}`, "--init-groups"];
  return ["setpriv", ...identity, "--inh-caps=-all", "--ambient-caps=-all", "--", ...argv];
}

/** Id of the user's primary group, which `setpriv` does not look up. Throws if there is no such user. */
function groupOf(user: string, known: Map<string, string>): string {
  const look = () => spawnSync("id", ["-g", user], { env: { PATH }, encoding: "utf8", timeout: 1_000 });
  const group = known.get(user) ?? /^\d+/.exec(look().stdout)?.[0];
  if (group === undefined) throw new Error(`this host has no user ${user}`);
  known.set(user, group);
  return group;
}

function killGroup({ pid }: ChildProcess): void {
  try {
    if (pid !== undefined) process.kill(-pid, "SIGKILL");
  } catch {
    // the group has ended
  }
}

/** The first line that is not empty, without characters that would control an operator's terminal. */
const firstLine = (text: string): string | null =>
  /\S[^\n]*/
    .exec(text)?.[0]
    .replaceAll(/\p{Cc}/gu, " ")
    .trim() ?? null;
