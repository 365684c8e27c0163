/**
 * The parts of a site that a SNAT grant needs: five Managers with synced storage and two MUXes that acknowledge, each
 * as a process, on loopback, in a temporary folder. There are no agents and no traffic; the benchmark acts as the
 * agents.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, mkdirSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { assert } from "../../../lib/core/assert.js";
import { hex } from "../../../lib/core/hex.js";
import { CLUSTER_TRANSFER_LEADERSHIP } from "../../../manager/api/methods.js";
import { ManagerApi, type ApiObject } from "../../../sandbox/control/manager-api.js";
import { createSiteCertificates } from "../../../sandbox/launcher/site-certificates.js";
import { childPlans, planSite, PORT_SPAN, type SitePlan, type SiteSettings } from "../../../sandbox/site.js";
import type { Env, Network } from "../../../lib/runtime/env.js";
import { createNodeEnv, type NodeEnv } from "../../../lib/runtime/node/env.js";
import { atExit, temporaryFolder, type TemporaryFolder } from "./cleanup.js";
import { freePortBlock } from "./ports.js";

/** Name of the folder with certificates. */
const CERTIFICATES = "certificates";
const READY_MS = 120_000;
const POLL_MS = 50;
/** Time limits that also suffice on a busy machine. */
const APPLY_LIMITS = { deadlineMs: 300_000, hedgeMs: 60_000 };

export interface ManagerSiteOptions {
  readonly portsFrom: number;
  readonly muxCapacity: { readonly rules: number; readonly snatRanges: number };
  /** True makes every Manager and MUX write a CPU profile to the current folder when it ends. */
  readonly profile: boolean;
  /** Names of agents that connect over TLS; all processes then require it. Absent: plain text. */
  readonly tlsAgents?: readonly string[];
  /**
   * Program that runs as a Manager instead of its own main file, relative to the root of the build, with additional
   * settings.
   */
  readonly manager?: {
    readonly program: string;
    readonly settings: Readonly<Record<string, unknown>>;
    /** Environment of the Manager with this name. */
    readonly env: (name: string, folder: string) => Readonly<Record<string, string>>;
  };
}

export interface SiteProcess {
  readonly name: string;
  readonly role: "manager" | "mux";
  readonly pid: number;
}

interface ProcessPlan {
  readonly name: string;
  readonly role: "manager" | "mux";
  readonly program: string;
  readonly config: Readonly<Record<string, unknown>>;
}

interface Child {
  readonly plan: ProcessPlan;
  readonly child: ChildProcess;
  /** True when the process was asked to end. */
  isEnding: boolean;
}

export class ManagerSite {
  readonly env: Env;
  readonly plan: SitePlan;
  readonly clusterId: string;
  readonly api: ManagerApi;
  readonly #folder: TemporaryFolder;
  readonly #children: Child[] = [];
  readonly #options: ManagerSiteOptions;
  /** Networks of agents by name. */
  readonly #networks = new Map<string, Network>();
  readonly #forget: () => void;
  #stopping = false;

  /** Resolves when there is a leader that all follow, and both MUXes are live. */
  static async start(options: ManagerSiteOptions): Promise<ManagerSite> {
    const portBase = (await freePortBlock(PORT_SPAN + 1, options.portsFrom)) - 1;
    const folder = temporaryFolder("managers");
    const plan = planSite(portBase);
    if (options.tlsAgents !== undefined) {
      const hosts = options.tlsAgents.map((name) => ({ name }));
      await createSiteCertificates(join(folder.path, CERTIFICATES), { ...plan, hosts }, Date.now());
    }
    const site = new ManagerSite(plan, folder, options);
    await site.leadership();
    return site;
  }

  private constructor(sitePlan: SitePlan, folder: TemporaryFolder, options: ManagerSiteOptions) {
    this.#options = options;
    this.#folder = folder;
    this.env = this.#environment("operator");
    this.clusterId = hex(this.env.entropy(16));
    this.plan = sitePlan;
    this.#forget = atExit(() => this.#killAll());
    const site: SiteSettings = {
      clusterId: this.clusterId,
      dataFolder: folder.path,
      bootstrap: true,
      ...(options.tlsAgents === undefined
        ? {}
        : { tls: { mode: "required", folder: join(folder.path, CERTIFICATES) } as const }),
    };
    for (const plan of childPlans(this.plan, site)) {
      if (plan.role === "agent") continue;
      if (plan.role === "mux")
        this.#spawn({ ...plan, role: plan.role, config: { ...plan.config, capacity: options.muxCapacity } });
      else this.#spawn({ ...plan, role: plan.role });
    }
    this.api = new ManagerApi(
      this.env,
      this.plan.managers.map(({ api }) => api),
    );
  }

  /** Network of an agent: over TLS with its own certificate if the site uses TLS. */
  networkOf(agent: string): Network {
    if (this.#options.tlsAgents === undefined) return this.env.network;
    const network = this.#networks.get(agent) ?? this.#environment(agent).network;
    this.#networks.set(agent, network);
    return network;
  }

  #environment(name: string): NodeEnv {
    const log = { name: "benchmark", logLevel: "warn", logTo: join(this.#folder.path, "benchmark.log") } as const;
    const certificates = join(this.#folder.path, CERTIFICATES, name);
    return createNodeEnv(
      this.#options.tlsAgents === undefined ? log : { ...log, tls: { tls: "required", certificates } },
    );
  }

  get folder(): string {
    return this.#folder.path;
  }

  /** Waits for `leader` and returns its term. Another term is another leadership, even of the same replica. */
  async leadership(): Promise<{ readonly leader: number; readonly term: number }> {
    const endMs = performance.now() + READY_MS;
    for (;;) {
      const leader = await this.leader();
      if (leader !== null) return { leader, term: (await this.api.status(leader, READY_MS)).term };
      assert(performance.now() < endMs, `a leader and two live MUXes within ${READY_MS} ms`);
      await pause(POLL_MS);
    }
  }

  /** Index of the leader that all Managers follow; null while there is none or a MUX is not live. */
  async leader(): Promise<number | null> {
    const seen = await Promise.all(this.api.endpoints.map((_, at) => this.api.status(at, 1_000).catch(() => null)));
    const leader = seen.findIndex((replica) => replica?.role === "leader");
    const inStep = seen.every((replica) => replica !== null && replica.leader === leader + 1);
    const live = seen[leader]?.muxes.filter(({ state }) => state === "live").length ?? 0;
    return leader >= 0 && inStep && live === this.plan.muxes.length ? leader : null;
  }

  /** Transfers leadership to the next voter, like `ananta cluster transfer`. Resolves when that is leader. */
  async transferLeadership(): Promise<void> {
    const { leader } = await this.leadership();
    const { endpoints } = this.api;
    const channel = this.env.network.connect(endpoints[leader]!); // an index of this list
    try {
      const nodeId = ((leader + 1) % endpoints.length) + 1;
      await channel.call(CLUSTER_TRANSFER_LEADERSHIP, { nodeId }, { deadlineMs: READY_MS });
    } finally {
      channel.close();
    }
  }

  /** Applies the objects and waits until all MUXes use them. */
  async apply(objects: readonly ApiObject[]): Promise<void> {
    const { inForce } = await this.api.apply(this.api.newSession(), objects, APPLY_LIMITS);
    assert(inForce, "the objects are in force on all MUXes");
  }

  processes(): readonly SiteProcess[] {
    return this.#children
      .filter(({ isEnding }) => !isEnding)
      .map(({ plan: { name, role }, child }) => ({ name, role, pid: child.pid ?? 0 }));
  }

  /** Kills the process with SIGKILL and starts it again with its data; `ended` runs in between. */
  async restart(name: string, ended: () => Promise<void>): Promise<void> {
    const at = this.#children.find(({ plan, isEnding }) => plan.name === name && !isEnding);
    assert(at !== undefined, `${name} runs`);
    at.isEnding = true;
    at.child.kill("SIGKILL");
    await ended();
    const { plan } = at;
    this.#spawn(plan.role === "manager" ? { ...plan, config: { ...plan.config, bootstrap: false } } : plan);
  }

  /** Starts a sixth replica with an empty folder. The caller must add it to the cluster. */
  startSixth(): { readonly nodeId: number; readonly raftAddress: string; readonly apiAddress: string } {
    const first = this.#children.find(({ plan }) => plan.name === "manager-1")?.plan;
    assert(first !== undefined, "the first Manager was started");
    const [host = "", port = ""] = (this.plan.managers[0]?.api ?? "").split(":");
    const at = (offset: number): string => `${host}:${Number(port) + offset}`;
    const own = { nodeId: 6, raftAddress: at(15), apiAddress: at(5) };
    const replicas = [...(first.config["replicas"] as readonly unknown[]), own];
    this.#spawn({
      ...first,
      name: "manager-6",
      config: {
        ...first.config,
        nodeId: 6,
        bootstrap: false,
        join: true,
        dataFolder: join(this.#folder.path, "manager-6"),
        opsAddress: at(25),
        replicas,
      },
    });
    return own;
  }

  /** Sends SIGTERM first, so that a profiled process writes its profile, and SIGKILL later. */
  async stop(): Promise<void> {
    this.#stopping = true;
    this.api.close();
    const gone = this.#children.map(
      ({ child }) =>
        new Promise<void>((resolve) => {
          if (child.exitCode !== null || child.signalCode !== null) resolve();
          else child.once("exit", () => resolve());
        }),
    );
    for (const { child } of this.#children) child.kill("SIGTERM");
    const killer = setTimeout(() => this.#killAll(), this.#options.profile ? 60_000 : 5_000);
    await Promise.all(gone);
    clearTimeout(killer);
    this.#forget();
    this.#folder.remove();
  }

  #spawn(plan: ProcessPlan): void {
    const { manager, profile } = this.#options;
    const isManager = plan.role === "manager";
    const folder = join(this.#folder.path, plan.name);
    mkdirSync(folder, { recursive: true });
    const configFile = join(this.#folder.path, `${plan.name}.json`);
    writeFileSync(configFile, JSON.stringify({ ...plan.config, ...(isManager ? manager?.settings : {}) }));
    const logFile = join(this.#folder.path, `${plan.name}.log`);
    const log = openSync(logFile, "a");
    const own = isManager && manager !== undefined ? manager.program : plan.program;
    const program = fileURLToPath(new URL(`../../../${own}`, import.meta.url));
    const profiling = profile ? ["--cpu-prof", "--cpu-prof-name", `${plan.name}.cpuprofile`] : [];
    const args = ["--enable-source-maps", ...profiling, program, "--config", configFile];
    const env = { ...process.env, ...(isManager ? manager?.env(plan.name, this.#folder.path) : {}) };
    const started: Child = {
      plan,
      child: spawn(process.execPath, args, { stdio: ["ignore", log, log], env }),
      isEnding: false,
    };
    closeSync(log);
    this.#children.push(started);
    started.child.once("exit", () => {
      if (this.#stopping || started.isEnding) return;
      process.stderr.write(`${plan.name} ended:\n${readFileSync(logFile, "utf8").slice(-4_000)}\n`);
      process.exit(1); // results without this process would be meaningless
    });
  }

  #killAll(): void {
    for (const { child } of this.#children) child.kill("SIGKILL");
  }
}

export const pause = (delayMs: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, delayMs));
