/** The site of `npm start` as real processes on loopback, and the command line as a user types it. */
import { execFile, spawn, spawnSync, type ChildProcess } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { rangeKey, rangesOf } from "../../sandbox/ownership.js";
import { ManagerApi, type ReplicaView } from "../../sandbox/control/manager-api.js";
import { createNodeEnv } from "../../lib/runtime/node/env.js";
import { DEADLINE_MS, type Probe, Unreachable, until } from "../kit/until.js";

const ROOT = resolve(import.meta.dirname, "../..");
const CLI = join(ROOT, "dist/cli/main.js");

const variables = (endpoints: string): NodeJS.ProcessEnv => ({
  ...process.env,
  ANANTA_ENDPOINTS: endpoints,
  ANANTA_TIMEOUT: `${DEADLINE_MS / 1_000}s`,
  NO_COLOR: "1",
});

export interface CommandResult {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

export interface ReplicaRow {
  readonly name: string;
  readonly role: string;
  readonly pid: number;
  readonly appliedIndex: number;
}

export interface Status {
  readonly health: string;
  readonly leader: number | null;
  readonly appliedIndex: number;
  readonly replicas: readonly ReplicaRow[];
}

/** Deadline in ms of one question to a replica. */
const ASK_MS = 5_000;

export class Site {
  readonly portBase: number;
  readonly dataFolder: string;
  /** Client within this process. Repeated questions use it, because each start of `ananta` takes half a second. */
  readonly api: ManagerApi;
  readonly #process: ChildProcess;
  /** True if the site begins without data, and so applies its example. */
  readonly #isNew: boolean;
  #output = "";
  #exitCode: number | null = null;

  constructor(portBase: number, options: { readonly dataFolder?: string; readonly args?: readonly string[] } = {}) {
    this.portBase = portBase;
    this.dataFolder = options.dataFolder ?? mkdtempSync(join(tmpdir(), "ananta-e2e-"));
    this.#isNew = options.dataFolder === undefined;
    this.api = new ManagerApi(createNodeEnv({ logLevel: "silent" }), this.endpoints.split(","));
    const args = ["--port-base", String(portBase), "--data", this.dataFolder, ...(options.args ?? [])];
    this.#process = spawn(process.execPath, [join(ROOT, "dist/fabric/main.js"), ...args], {
      cwd: ROOT,
      stdio: ["ignore", "pipe", "pipe"],
      env: { ...process.env, UV_THREADPOOL_SIZE: "8" },
    });
    const collect = (chunk: Buffer): void => {
      this.#output += chunk.toString("utf8");
    };
    this.#process.stdout?.on("data", collect);
    this.#process.stderr?.on("data", collect);
    this.#process.once("exit", (code) => (this.#exitCode = code ?? -1));
  }

  get output(): string {
    return this.#output;
  }

  get endpoints(): string {
    return [1, 2, 3, 4, 5].map((id) => `127.0.0.1:${this.portBase + id}`).join(",");
  }

  /** Environment of commands that belong to this site. */
  get variables(): NodeJS.ProcessEnv {
    return variables(this.endpoints);
  }

  endpoint(id: number): string {
    return `127.0.0.1:${this.portBase + id}`;
  }

  /** Runs `ananta ARGS`, with the endpoints in the environment. */
  ananta(...args: readonly string[]): CommandResult {
    return this.anantaAt(this.endpoints, ...args);
  }

  anantaAt(endpoints: string, ...args: readonly string[]): CommandResult {
    const run = spawnSync(process.execPath, [CLI, ...args], {
      cwd: ROOT,
      encoding: "utf8",
      env: variables(endpoints),
      timeout: 2 * DEADLINE_MS, // the test's own limit cannot end a synchronous call
    });
    return { code: run.status ?? -1, stdout: run.stdout, stderr: run.stderr };
  }

  /** Like `ananta`, but other commands may run at the same time. */
  anantaBeside(...args: readonly string[]): Promise<CommandResult> {
    const options = { cwd: ROOT, env: variables(this.endpoints) };
    return new Promise((resolve) => {
      const child = execFile(process.execPath, [CLI, ...args], options, (_error, stdout, stderr) =>
        resolve({ code: child.exitCode ?? -1, stdout, stderr }),
      );
    });
  }

  /** Status of all replicas that answer. */
  async replicas(): Promise<readonly ReplicaView[]> {
    const asked = this.api.endpoints.map((_, at) => this.api.status(at, ASK_MS).catch(() => null));
    return (await Promise.all(asked)).filter((replica) => replica !== null);
  }

  /** Waits until all five replicas answer, and returns their status. */
  allReplicas(): Promise<readonly ReplicaView[]> {
    return this.until("all replicas to answer", async () => {
      const replicas = await this.replicas();
      return replicas.length === this.api.endpoints.length && replicas;
    });
  }

  /** Replica that leads in the newest term. */
  async leader(): Promise<ReplicaView | null> {
    const leaders = (await this.replicas()).filter(({ role }) => role === "leader");
    return leaders.sort((a, b) => b.term - a.term)[0] ?? null;
  }

  /** DIP by "VIP/protocol/range", for every owned range of SNAT ports. */
  async owners(): Promise<ReadonlyMap<string, string>> {
    const { blocks } = await this.api.snatList({ endpoint: null, stale: false });
    const owned = blocks.filter(({ state }) => state === "owned");
    return new Map(owned.flatMap((block) => rangesOf(block).map((range) => [rangeKey(block, range), block.dip])));
  }

  status(): Status {
    return JSON.parse(this.ananta("status", "-o", "json").stdout) as Status;
  }

  /** The shared `until`, which also fails when the site ends, and then shows its output. */
  async until<T>(what: string, probe: Probe<T>): Promise<T> {
    try {
      return await until(what, () => {
        if (this.#exitCode !== null) throw new Unreachable(`the site ended with ${this.#exitCode}`);
        return probe();
      });
    } catch (cause) {
      throw new Error(`no sign of ${what}; the site said:\n${this.#output}`, { cause });
    }
  }

  async untilHealthy(): Promise<Status> {
    await this.until("a leader", () => this.leader());
    await this.until("the example's VIP", async () => (await this.api.vips()).some(({ name }) => name === "demo"));
    // The site is healthy for moments while it starts, and is busiest with its first objects.
    if (this.#isNew) await this.until("the end of the start", () => this.#output.includes("in force on all MUXes"));
    return this.until("a healthy site", () => {
      const status = this.status();
      return status.health === "healthy" && this.ananta("get", "vips", "demo", "-o", "name").code === 0 && status;
    });
  }

  /** Ends the site like Ctrl-C. Returns its exit code. */
  async stop(): Promise<number> {
    this.api.close();
    if (this.#exitCode === null) this.#process.kill("SIGINT");
    try {
      return await this.stopped();
    } finally {
      this.#process.kill("SIGKILL");
    }
  }

  stopped(): Promise<number> {
    return until("the site to end", () => this.#exitCode);
  }

  removeData(): void {
    rmSync(this.dataFolder, { recursive: true, force: true });
  }
}
