/**
 * Keeps the child processes of the site running: starts them, writes their output to files, restarts a dead one after
 * 2 s, and ends all of them when the site stops.
 *
 *     down --start--> running --exit--> down (held, or restarts are off)
 *                        |   ^--2 s--- waiting (otherwise)
 *                        '--stop--> stopping --exit--> down
 *
 * Every child has its own process group. Ctrl-C at the terminal therefore reaches only the launcher, which then stops
 * the children in order. If the launcher is killed, the tether ends them (tether.ts).
 */
import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, existsSync, fstatSync, openSync, readSync } from "node:fs";
import { relative } from "node:path";
import { shellWord } from "../../lib/core/quoting.js";
import { giveWay } from "./priority.js";

export interface ChildSpec {
  readonly name: string;
  readonly role: "manager" | "mux" | "agent";
  /** Absolute path of the program's main file. */
  readonly program: string;
  /** Path of the Node.js that runs it. Default: that of this process. */
  readonly node?: string;
  readonly configFile: string;
  readonly logFile: string;
}

export type ChildEvent =
  | { readonly kind: "started"; readonly name: string; readonly pid: number }
  | { readonly kind: "not-started"; readonly name: string; readonly reason: string }
  /** `reason` is the child's last log message, or the signal that ended it. */
  | {
      readonly kind: "ended";
      readonly name: string;
      readonly pid: number;
      readonly reason: string;
      /** True: `killAndHold` ended the child. */
      readonly isHeld: boolean;
      readonly next: "restart" | "stays-down";
    };

type State =
  | { readonly kind: "down" }
  | {
      readonly kind: "running" | "stopping";
      readonly process: ChildProcess;
      readonly pid: number;
      readonly logFrom: number;
    }
  | { readonly kind: "waiting"; readonly timer: NodeJS.Timeout };

interface Child {
  spec: ChildSpec;
  state: State;
  /** True: the child stays down when it ends. */
  held: boolean;
}

const RESTART_AFTER_MS = 2_000;
const KILL_AFTER_MS = 5_000;
/** Part of a log that is read for the last message: enough for an error with its stack. */
const LOG_TAIL_BYTES = 16_384;

export class Supervisor {
  onEvent: (event: ChildEvent) => void = () => undefined;
  readonly #children = new Map<string, Child>();
  readonly #restart: boolean;
  readonly #tether: string;
  #stopping = false;

  /** `tether` is the URL of the module that is preloaded into children. */
  constructor(specs: readonly ChildSpec[], options: { readonly restart: boolean; readonly tether: string }) {
    for (const spec of specs) this.#children.set(spec.name, { spec, state: { kind: "down" }, held: false });
    this.#restart = options.restart;
    this.#tether = options.tether;
  }

  /** Lists all children; `pid` is null while one is down. */
  list(): readonly { readonly name: string; readonly role: ChildSpec["role"]; readonly pid: number | null }[] {
    return [...this.#children.values()].map(({ spec, state }) => ({
      name: spec.name,
      role: spec.role,
      pid: state.kind === "running" || state.kind === "stopping" ? state.pid : null,
    }));
  }

  nameOf(pid: number): string | null {
    return [...this.#children].find(([, { state }]) => state.kind === "running" && state.pid === pid)?.[0] ?? null;
  }

  startAll(): void {
    for (const name of this.#children.keys()) this.start(name);
  }

  /** Starts a child unless it is running, and undoes `killAndHold`. `program` and `node` stay for later starts. */
  start(name: string, program?: string, node = process.execPath): void {
    const child = this.#child(name);
    if (program !== undefined) child.spec = { ...child.spec, program, node };
    child.held = false;
    if (child.state.kind === "running" || child.state.kind === "stopping" || this.#stopping) return;
    this.#cancelRestart(child);
    this.#spawn(child);
  }

  /** Kills a child with `signal`. It stays down until `start`. */
  killAndHold(name: string, signal: NodeJS.Signals = "SIGKILL"): void {
    const child = this.#child(name);
    child.held = true;
    if (child.state.kind === "running") child.state.process.kill(signal);
    else this.#cancelRestart(child);
  }

  #cancelRestart(child: Child): void {
    if (child.state.kind !== "waiting") return;
    clearTimeout(child.state.timer);
    child.state = { kind: "down" };
  }

  /** Returns the command that starts the child by hand. */
  commandOf(name: string): string {
    const { program, configFile } = this.#child(name).spec;
    const quoted = [program, "--config", configFile].map((part) => {
      const short = relative(process.cwd(), part);
      return shellWord(part.startsWith("/") && short.length < part.length ? short : part);
    });
    return `node ${quoted.join(" ")}`;
  }

  /** Stops all children: MUXes and Host Agents first, then the Managers. Resolves when none is left. */
  async stop(): Promise<void> {
    this.#stopping = true;
    const killAt = setTimeout(() => this.#signalAll("SIGKILL"), KILL_AFTER_MS);
    try {
      await this.#stopRole((role) => role !== "manager");
      await this.#stopRole(() => true);
    } finally {
      clearTimeout(killAt);
    }
  }

  async #stopRole(matches: (role: ChildSpec["role"]) => boolean): Promise<void> {
    const ends: Promise<void>[] = [];
    for (const child of this.#children.values()) {
      if (!matches(child.spec.role)) continue;
      this.#cancelRestart(child);
      const { state } = child;
      if (state.kind !== "running" && state.kind !== "stopping") continue;
      ends.push(new Promise((resolve) => state.process.once("exit", () => resolve())));
      if (state.kind === "stopping") continue;
      child.state = { ...state, kind: "stopping" };
      state.process.kill("SIGTERM");
    }
    await Promise.all(ends);
  }

  #signalAll(signal: NodeJS.Signals): void {
    for (const { state } of this.#children.values()) {
      if (state.kind === "running" || state.kind === "stopping") state.process.kill(signal);
    }
  }

  #child(name: string): Child {
    const child = this.#children.get(name);
    if (child === undefined) throw new Error(`there is no child "${name}"`);
    return child;
  }

  #spawn(child: Child): void {
    const { spec } = child;
    const notStarted = (reason: string): void => this.onEvent({ kind: "not-started", name: spec.name, reason });
    if (!existsSync(spec.program)) {
      notStarted(`${spec.program} is missing: build first (npm run build)`);
      return;
    }
    const log = openSync(spec.logFile, "a");
    const logFrom = fstatSync(log).size;
    const started = spawn(
      spec.node ?? process.execPath,
      ["--enable-source-maps", "--import", this.#tether, spec.program, "--config", spec.configFile],
      {
        stdio: ["ignore", log, log, "pipe"],
        detached: process.platform !== "win32",
        env: { ...process.env, ANANTA_LAUNCHER_FD: "3" },
      },
    );
    closeSync(log);
    started.stdio[3]?.on("error", () => undefined); // the child has ended, which is reported below
    const { pid } = started;
    if (pid === undefined) {
      started.once("error", (error) => notStarted(error.message));
      return;
    }
    child.state = { kind: "running", process: started, pid, logFrom };
    void giveWay(pid);
    started.once("exit", (code, signal) => this.#ended(child, { pid, logFrom, code, signal }));
    this.onEvent({ kind: "started", name: spec.name, pid });
  }

  #ended(
    child: Child,
    end: {
      readonly pid: number;
      readonly logFrom: number;
      readonly code: number | null;
      readonly signal: NodeJS.Signals | null;
    },
  ): void {
    const { name, logFile } = child.spec;
    const wasStopping = child.state.kind === "stopping" || this.#stopping;
    child.state = { kind: "down" };
    if (wasStopping) return;
    const reason =
      end.signal === null ? lastLogMessage(logFile, end.logFrom, `exit code ${end.code ?? 0}`) : `signal ${end.signal}`;
    const next = this.#restart && !child.held ? "restart" : "stays-down";
    if (next === "restart") {
      const timer = setTimeout(() => this.#spawn(child), RESTART_AFTER_MS);
      child.state = { kind: "waiting", timer };
    }
    this.onEvent({ kind: "ended", name, pid: end.pid, reason, isHeld: child.held, next });
  }
}

/** Returns the last meaningful line of a child's log: the message of a log record, or plain text, but no stack. */
function lastLogMessage(logFile: string, from: number, otherwise: string): string {
  const file = openSync(logFile, "r");
  try {
    const { size } = fstatSync(file);
    const start = Math.max(from, size - LOG_TAIL_BYTES);
    const bytes = Buffer.alloc(Math.max(0, size - start));
    readSync(file, bytes, 0, bytes.length, start);
    const lines = bytes
      .toString("utf8")
      .split("\n")
      .filter((line) => line.trim() !== "" && !/^\s+at |^Node\.js v|^\s*[\^{}]/.test(line));
    const messages = lines.map(plain);
    return messages.findLast((line) => line.isError)?.text ?? messages.at(-1)?.text ?? otherwise;
  } catch {
    return otherwise;
  } finally {
    closeSync(file);
  }
}

function plain(line: string): { readonly text: string; readonly isError: boolean } {
  if (!line.startsWith("{")) return { text: line.trim(), isError: true };
  try {
    const { level, event, error, message } = JSON.parse(line) as Record<string, unknown>;
    const details = [event, error ?? message].filter((part) => typeof part === "string" && part !== "");
    return { text: details.length === 0 ? line : details.join(": "), isError: level === "error" };
  } catch {
    return { text: line, isError: false };
  }
}
