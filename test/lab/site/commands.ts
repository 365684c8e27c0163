/** Runs commands in the namespaces of the site, as a person would type them. */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { resolve } from "node:path";
import { DEADLINE_MS, Unreachable, until as untilState } from "../../kit/until.js";
import { SITE } from "./plan.js";

/** Error of a failed command, with the command and its output. */
export class CommandError extends Error {
  readonly output: string;

  constructor(command: string, output: string, reason: string) {
    super(`${reason}: ${command}`);
    this.output = output.trim();
  }
}

export const DEADLINE_SECONDS = DEADLINE_MS / 1_000;
const OUTPUT_MAX_BYTES = 64 * 1024 * 1024;

function execute(file: string, args: readonly string[], shown: string, seconds: number): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { encoding: "utf8", maxBuffer: OUTPUT_MAX_BYTES, timeout: seconds * 1_000 } as const;
    const child = execFile(file, args, options, (error, stdout, stderr) => {
      if (error === null) resolve(stdout);
      else
        reject(
          new CommandError(
            shown,
            stderr + stdout,
            error.killed === true ? `took more than ${seconds} s` : `exit code ${String(error.code)}`,
          ),
        );
    });
    child.stdin?.end();
  });
}

/** Arguments of a shell. Bash takes our sockets for a remote login, and would run the user's ~/.bashrc first. */
const bash = (script: string): readonly string[] => ["--norc", "-ec", script];

/** Runs a shell script on this machine, outside the site. Resolves with its output. */
export const shell = (script: string, seconds = DEADLINE_SECONDS): Promise<string> =>
  execute("bash", bash(script), script.trim(), seconds);

const inNamespace = (server: string, script: string): readonly string[] => [
  "netns",
  "exec",
  `${SITE}-${server}`,
  "bash",
  ...bash(script),
];

/** Runs a shell script on a server of the site. */
export const on = (server: string, script: string, seconds = DEADLINE_SECONDS): Promise<string> =>
  execute("ip", inNamespace(server, script), `on ${server}: ${script.trim()}`, seconds);

/** Returns the command that starts a program of `test/lab/programs/`. */
export const labProgram = (name: string): string => `node ${resolve("dist", "test", "lab", "programs", `${name}.js`)}`;

/** A program that runs beside a check. */
export class Program {
  readonly stays: boolean;
  readonly #child: ChildProcess;
  readonly #ended: Promise<void>;
  #output = "";

  /**
   * `command` is one command without pipes, because it receives signals. `stays`: it keeps running after the check that
   * started it.
   */
  constructor(server: string, command: string, { stays = false }: { readonly stays?: boolean } = {}) {
    this.#child = spawn("ip", inNamespace(server, `exec ${command}`), { stdio: ["pipe", "pipe", "pipe"] });
    this.stays = stays;
    running.add(this);
    for (const stream of [this.#child.stdout, this.#child.stderr])
      stream?.setEncoding("utf8").on("data", (text: string) => {
        this.#output += text;
      });
    this.#child.stdin?.on("error", () => undefined); // the program has ended, which `ended` reports
    this.#ended = new Promise((resolve) => {
      this.#child.on("close", () => {
        running.delete(this);
        resolve();
      });
    });
  }

  /** Output so far. */
  get output(): string {
    return this.#output;
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  /** The signal that has ended it; null: none has. */
  get endingSignal(): NodeJS.Signals | null {
    return this.#child.signalCode;
  }

  get hasEnded(): boolean {
    return !running.has(this);
  }

  write(text: string): void {
    this.#child.stdin?.write(text);
  }

  /** Writes a line, and resolves with the line of JSON that the program answers. */
  async ask(question = ""): Promise<unknown> {
    this.#output = "";
    this.write(`${question}\n`);
    await untilState("the answer of a program", () => {
      if (this.hasEnded) throw new Unreachable(`a program has ended: ${this.#output}`);
      return this.#output.endsWith("\n");
    });
    return JSON.parse(this.#output) as unknown;
  }

  /** Resolves with the complete output once the program has ended by itself. */
  async ended(): Promise<string> {
    await this.#ended;
    return this.#output;
  }

  /** Does nothing if the program has ended. */
  signal(signal: NodeJS.Signals): void {
    this.#child.kill(signal);
  }

  async stop(signal: NodeJS.Signals = "SIGINT"): Promise<string> {
    this.signal(signal);
    return this.ended();
  }
}

const running = new Set<Program>();

/** Ends the programs that a check has left running. */
export async function stopPrograms(): Promise<void> {
  await Promise.all([...running].filter(({ stays }) => !stays).map((program) => program.stop("SIGKILL")));
}

export const sleep = (ms: number): Promise<void> =>
  new Promise((wake) => {
    setTimeout(wake, ms);
  });

/**
 * Repeats `test` until it returns something other than false, null or undefined, without an error. Throws after
 * `seconds`. Checks use `until` of the kit, unless the shared deadline is too short, as for an emulated guest.
 */
export async function until<T>(
  what: string,
  seconds: number,
  test: () => Promise<T | false | null | undefined> | T | false | null | undefined,
): Promise<T> {
  let last: unknown = null;
  const endMs = performance.now() + seconds * 1_000;
  for (;;) {
    try {
      const answer = await test();
      if (answer !== false && answer !== null && answer !== undefined) return answer;
      last = null;
    } catch (caught) {
      last = caught;
    }
    if (performance.now() > endMs) throw new Error(`waited ${seconds} s for ${what}`, { cause: last });
    await sleep(100);
  }
}
