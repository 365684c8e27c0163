/**
 * Life cycle of a process with one component: start, run until a signal, stop in order, exit.
 *
 * The first SIGTERM or SIGINT stops the component in order; the second one ends the process at once. SIGHUP stops it
 * too when it runs in a terminal. Without a terminal SIGHUP is ignored, because the end of a login session must not
 * stop a process that was started with `nohup` or by a supervisor.
 *
 * Start, stop and watchdog messages are sent to systemd (supervisor.ts).
 *
 * An expected failure (a port in use, a locked folder, a wrong setting) prints one line to stderr and gives exit code
 * 1. A broken invariant or a failed disk ends the process at once, because a half-working replica is worse than a dead
 * one.
 */
import { spawn } from "node:child_process";
import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { isatty } from "node:tty";
import { AnantaError } from "../core/errors.js";
import { type Distribution, type Metric, Metrics } from "./metrics.js";
import { startTimeOf } from "./node/process-stat.js";
import { type Check, OpsServer } from "./ops-http.js";
import { nameProcess } from "./process-name.js";
import { mapStacksOnDemand, stackOf } from "./stacks.js";
import { EXIT_FINAL, supervisorOf } from "./supervisor.js";

export interface Ending {
  /** False after SIGINT. True otherwise: SIGTERM also precedes a restart, so peers may wait for the new process. */
  readonly mayRestart: boolean;
}

export interface Component {
  start(): Promise<void>;
  stop(ending?: Ending): Promise<void>;
}

export interface Running {
  stop(ending?: Ending): Promise<void>;
  /** Returns the readiness checks. systemd shows the failing ones in the unit's status. */
  readonly ready: () => readonly Check[];
  /** Reads the settings again. If present, SIGHUP calls it instead of stopping the process. */
  reload?(): void;
  /** Time limit in ms for `stop`, for a process that must first wait for another one to stop. Default: 10 s. */
  readonly stopMaxMs?: number;
}

export interface Operations {
  readonly metrics: readonly (Metric | Distribution)[];
  readonly ready: () => readonly Check[];
  /** Address "host:port" of the HTTP server; null: none. */
  readonly address: string | null;
  readonly mayListenBeyondLoopback: boolean;
}

/** Time limit in ms for an orderly stop; normal stops are faster. */
const STOP_MAX_MS = 10_000;
const EXIT_FAILED = 1;
/** Time limit in seconds for the last file operations of a process that exits. */
const EXIT_MAX_SECONDS = 2;
/** Time in ms that an orderly stop waits for its last log lines. */
const LAST_LINES_MS = 500;

/** Ends the process at once and logs one line with the reason. */
export function fail(error: unknown): never {
  limitExit(); // first, because the write below blocks if nobody reads stderr
  try {
    writeSync(2, `ananta: ${describe(error)}\n`);
  } catch {
    // The log's disk is full or its pipe is closed. The process must still end.
  }
  process.exit(error instanceof AnantaError && error.facts["isFinal"] === true ? EXIT_FINAL : EXIT_FAILED);
}

/**
 * `process.exit` waits for file operations in progress. With a hung disk or an unread log pipe, the process would
 * never exit and would keep its ports. A detached shell therefore kills it after `EXIT_MAX_SECONDS`.
 */
function limitExit(): void {
  const startedAt = startTimeOf("self");
  if (startedAt === null) return; // without /proc no shell watches the exit
  try {
    const script = `sleep ${EXIT_MAX_SECONDS}; read -r stat </proc/$0/stat && case $stat in *" $1 "*) kill -9 $0;; esac`;
    spawn("/bin/sh", ["-c", script, String(process.pid), startedAt], { detached: true, stdio: "ignore" })
      .on("error", () => undefined)
      .unref();
  } catch {
    // The process must end even if it cannot start a shell.
  }
}

/** Ends the process when its last log lines are written, or after `LAST_LINES_MS`. */
async function exitInOrder(): Promise<never> {
  const isWriting = (): boolean => process.getActiveResourcesInfo().some((name) => name.startsWith("FSReq"));
  const untilMs = performance.now() + LAST_LINES_MS;
  while (isWriting() && performance.now() < untilMs) await sleep(1);
  if (isWriting()) limitExit();
  process.exit(0);
}

/** Starts a component, then the HTTP server for its metrics and health. They stop in reverse order. */
export async function startWithOperations(component: Component, operations: Operations): Promise<Running> {
  const { ready, address, mayListenBeyondLoopback: insecure } = operations;
  const metrics = new Metrics(operations.metrics);
  const server = new OpsServer({ metrics: () => metrics.text(), ready });
  await component.start();
  if (address !== null) await server.listen(address, { insecure });
  return {
    ready,
    stop: async (ending) => {
      await server.stop();
      await component.stop(ending);
    },
  };
}

/** Set by `startProgram`. `runProcess` then passes its `start` function here instead of running it. */
let host: ((start: () => Promise<Running>) => void) | null = null;

/**
 * Starts the program in module `main` inside this process, which saves the memory of a second process. The caller
 * must stop the program. Each module can be started only once.
 */
export async function startProgram(main: URL, words: readonly string[]): Promise<Running> {
  process.argv = [process.execPath, main.pathname, ...words];
  const handedOver = new Promise<() => Promise<Running>>((resolve) => (host = resolve));
  await import(main.href);
  nameProcess();
  return (await handedOver)();
}

/**
 * Runs the component that `start` creates until a signal stops it. Resolves when it has stopped. `--help` prints `help`
 * instead.
 */
export async function runProcess(start: () => Promise<Running>, help: () => string): Promise<void> {
  if (host !== null) {
    host(start);
    return;
  }
  if (process.argv.slice(2).some((word) => word === "--help" || word === "-h")) {
    process.stdout.write(help());
    return;
  }
  nameProcess();
  mapStacksOnDemand();
  process.on("uncaughtException", fail);
  process.on("unhandledRejection", fail);
  let running: Running | null = null;
  const asked = new Promise<Ending>((resolve) => {
    let count = 0;
    const stop = (signal: NodeJS.Signals): void => {
      resolve({ mayRestart: signal !== "SIGINT" });
      if (++count === 1) return;
      limitExit();
      process.exit(EXIT_FAILED);
    };
    process.on("SIGTERM", stop);
    process.on("SIGINT", stop);
    process.on("SIGHUP", () => {
      if (running?.reload !== undefined) running.reload();
      else if ([0, 1, 2].some(isatty)) stop("SIGHUP");
    });
  });
  const supervisor = await supervisorOf(process.env).catch(fail);
  try {
    running = await start();
  } catch (caught) {
    fail(caught);
  }
  supervisor?.started(running.ready);
  const ending = await asked;
  supervisor?.stopping();
  const { stopMaxMs = STOP_MAX_MS } = running;
  setTimeout(() => fail(new Error(`the stop took longer than ${stopMaxMs} ms`)), stopMaxMs).unref();
  await running.stop(ending).catch(fail);
  await exitInOrder();
}

function describe(error: unknown): string {
  if (error instanceof AnantaError && error.code !== "INTERNAL") return `${error.message} (${error.code})`;
  if (error instanceof AnantaError && error.cause instanceof Error) return stackOf(error.cause) ?? error.message;
  return error instanceof Error ? (stackOf(error) ?? error.message) : String(error);
}
