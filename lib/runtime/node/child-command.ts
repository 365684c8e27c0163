/**
 * Runs a command that the process's own settings name. The command runs without a shell, in its own session, and
 * inherits no capabilities, niceness, environment or files. All processes of the session are killed when it ends.
 */
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { getPriority } from "node:os";
import { orNull } from "../../core/errors.js";
import { processStat } from "./process-stat.js";

const PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/** Number of characters kept from each of stdout and stderr. */
const OUTPUT_MAX = 1_024;

interface ChildCommand {
  readonly argv: readonly string[];
  readonly user?: string;
}

export interface CommandEnd {
  /** Exit code. Null: the command was killed by a signal, or could not be started. */
  readonly code: number | null;
  /** First line of the command's output, or else a sentence on how it ended. */
  readonly reason: string;
}

export interface CommandRun {
  /** Name of the command in error messages, such as "command pg". */
  readonly title: string;
  /** Returns the command to run. If it throws, that counts as a failure to start. */
  readonly command: () => ChildCommand;
  readonly variables: Readonly<Record<string, string>>;
  /** Called once, in a later turn, unless the run is cancelled. */
  readonly ended: (end: CommandEnd) => void;
}

/** Starts a command. `cancel` and `expire` both kill it; `expire` also reports a timeout to `ended`. */
export type RunCommand = (run: CommandRun) => { readonly cancel: () => void; readonly expire: () => void };

/** `hideFiles` is called before each spawn, to mark this process's open files close-on-exec. */
export function commandRunner(hideFiles?: () => void): RunCommand {
  const groups = new Map<string, string>();
  return ({ title, command, variables, ended }) => {
    const output = { stdout: "", stderr: "" };
    let child: ChildProcess | null = null;
    let isOver = false;
    const cancel = (): void => {
      isOver = true;
      if (child?.exitCode === null && child.signalCode === null) killSession(child);
      child?.stdout?.destroy();
      child?.stderr?.destroy();
    };
    const end = (reason: string, code: number | null = null): void => {
      if (isOver) return;
      cancel();
      ended({ code, reason });
    };
    const said = (): string | null => firstLine(output.stdout) ?? firstLine(output.stderr);
    try {
      const [program = "", ...words] = commandLine(command(), groups);
      const env = { PATH, ...variables };
      hideFiles?.();
      const started = spawn(program, words, { cwd: "/", env, detached: true, stdio: ["ignore", "pipe", "pipe"] });
      child = started;
      started.on("error", (error) => end(`${title}: ${error.message}`));
      started.on("exit", (code, signal) => {
        killSession(started);
        const report = (): void => end(said() ?? `${title} ended with ${signal ?? `status ${code ?? ""}`}`, code);
        // A daemon may keep the pipes open for ever. One whole turn of the event loop reads what the command wrote.
        setImmediate(() => setImmediate(report));
      });
      for (const stream of ["stdout", "stderr"] as const)
        started[stream].setEncoding("utf8").on("data", (text: string) => {
          output[stream] = (output[stream] + text).slice(0, OUTPUT_MAX);
        });
    } catch (caught) {
      queueMicrotask(() => end(`${title}: ${(caught as Error).message}`));
    }
    return { cancel, expire: () => end([`${title} timed out`, said() ?? []].flat().join(": ")) };
  };
}

/** Wraps the command in `setpriv`, because Node cannot drop a child's ambient capabilities or set its groups. */
function commandLine({ argv, user }: ChildCommand, groups: Map<string, string>): readonly string[] {
  if (process.platform !== "linux" && user === undefined) return argv;
  const identity = user === undefined ? [] : [`--reuid=${user}`, `--regid=${groupOf(user, groups)}`, "--init-groups"];
  return [...withoutPriority(), "setpriv", ...identity, "--inh-caps=-all", "--ambient-caps=-all", "--", ...argv];
}

/** Returns wrapper commands that reset a negative nice value or OOM score adjustment, which a child would inherit. */
function withoutPriority(): readonly string[] {
  const nice = getPriority();
  const isSpared = Number(orNull(() => readFileSync("/proc/self/oom_score_adj", "latin1"))) < 0;
  return [...(nice < 0 ? ["nice", "-n", String(-nice)] : []), ...(isSpared ? ["choom", "-n", "0", "--"] : [])];
}

/** Id of the user's primary group, which `setpriv` does not look up. Throws if there is no such user. */
function groupOf(user: string, known: Map<string, string>): string {
  const look = () => spawnSync("id", ["-g", user], { env: { PATH }, encoding: "utf8", timeout: 1_000 });
  const group = known.get(user) ?? /^\d+/.exec(look().stdout)?.[0];
  if (group === undefined) throw new Error(`this host has no user ${user}`);
  known.set(user, group);
  return group;
}

/** Kills the child's process group, and the groups that `timeout` or a shell with job control have split off. */
function killSession({ pid }: ChildProcess): void {
  if (pid === undefined) return;
  killGroup(pid);
  if (process.platform === "linux") for (const group of groupsOfSession(pid)) killGroup(group);
}

function killGroup(group: number): void {
  try {
    process.kill(-group, "SIGKILL");
  } catch {
    // the group has ended
  }
}

/** Process groups in the leader's session. A server has thousands of processes, so only newer pids are read. */
function groupsOfSession(leader: number): ReadonlySet<number> {
  const newest = Number(orNull(() => readFileSync("/proc/loadavg", "latin1"))?.split(" ")[4] ?? Infinity);
  // Process ids wrap around.
  const isYounger = (id: number): boolean =>
    newest >= leader ? id > leader && id <= newest : id > leader || id <= newest;
  const groups = new Set<number>();
  for (const id of (orNull(() => readdirSync("/proc")) ?? []).map(Number).filter(isYounger)) {
    const [, , group, session] = processStat(id) ?? [];
    if (Number(session) === leader) groups.add(Number(group));
  }
  return groups;
}

/** Returns the first non-empty line, without control characters, which could affect an operator's terminal. */
const firstLine = (text: string): string | null =>
  /\S[^\n]*/
    .exec(text)?.[0]
    .replaceAll(/\p{Cc}/gu, " ")
    .trim() ?? null;
