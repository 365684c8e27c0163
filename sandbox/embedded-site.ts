/**
 * The whole system on one machine: data folder, network, child processes, and a client of the public API. `npm start`
 * and the demo use it.
 *
 * Start, in order: check that the ports are free; write the configurations; bind the network; start the children; wait
 * for a leader, both MUXes and all hosts. Stop in reverse.
 */
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { given } from "../lib/core/present.js";
import { type Env, sleep } from "../lib/runtime/env.js";
import { hex } from "../lib/core/hex.js";
import { ManagerApi, type ApiObject } from "./control/manager-api.js";
import { Fabric } from "./fabric.js";
import { type DataFolder, LauncherError, type Site } from "./launcher/data-folder.js";
import { firstPortInUse } from "./launcher/ports.js";
import { processorWaits } from "./launcher/processor-waits.js";
import { createSiteCertificates } from "./launcher/site-certificates.js";
import { Supervisor, type ChildEvent } from "./launcher/supervisor.js";
import { routerEventText } from "./live-view.js";
import type { EcmpMode } from "./router-model.js";
import {
  type ChildPlan,
  childPlans,
  type PlanOptions,
  planSite,
  portsOf,
  type SitePlan,
  type SiteSettings,
} from "./site.js";
import { connectedHosts, leaderOf, muxesOf, SiteWatch, type SiteStatus } from "./site-status.js";
import { type Missing, Waiter } from "./waiter.js";
import { WorkingTime } from "./working-time.js";

export interface SiteOptions extends Pick<PlanOptions, "locators" | "managers"> {
  /** Data folder, locked by the caller. */
  readonly folder: DataFolder;
  readonly portBase: number;
  /** True: dead children are started again after 2 s. */
  readonly restart: boolean;
  /** True: pending waits fail whenever a child exits unexpectedly. Default: only while the site is starting. */
  readonly needsAllChildren?: boolean;
  readonly ecmp: EcmpMode;
  /** Zone of the Managers' DNS servers; null: they have none. */
  readonly dnsZone?: string | null;
  /** Election timeout of the Managers; absent: their default. */
  readonly electionTimeoutMs?: number;
  /** Build that the children use at first, and the function that plans their settings; default: this build. */
  readonly children?: { readonly build: string; readonly plans: typeof childPlans };
  /** False: the caller starts the children, in an order of its own. Default: true. */
  readonly startsChildren?: boolean;
  /** Called with one line for each event that is of interest to a person. */
  readonly onEvent: (text: string) => void;
}

/** Name of the folder with the certificates. */
const CERTIFICATES = "certificates";
/**
 * Shortest retransmission time-out in ms. With less, a machine that is busy while processes start would send most
 * packets twice.
 */
const RTO_MIN_MS = 500;
/** Time limits of one attempt to apply objects. */
const APPLY_LIMITS = { deadlineMs: 20_000, hedgeMs: 3_000 };

export class EmbeddedSite {
  readonly env: Env;
  readonly plan: SitePlan;
  readonly fabric: Fabric;
  readonly supervisor: Supervisor;
  readonly api: ManagerApi;
  readonly watch: SiteWatch;
  readonly work: WorkingTime;
  readonly wait: Waiter;
  readonly folder: DataFolder;
  #site: Site;
  readonly #childPlans: typeof childPlans;
  readonly #chosen: Pick<SiteSettings, "dnsZone" | "electionTimeoutMs">;
  #starting = true;

  private constructor(
    env: Env,
    options: SiteOptions,
    parts: { folder: DataFolder; site: Site; plan: SitePlan; fabric: Fabric },
  ) {
    this.env = env;
    this.folder = parts.folder;
    this.#site = parts.site;
    this.plan = parts.plan;
    this.fabric = parts.fabric;
    this.api = new ManagerApi(
      env,
      parts.plan.managers.map((manager) => manager.api),
    );
    this.watch = new SiteWatch(
      env,
      this.api,
      [...this.plan.muxes, ...this.plan.hosts].map(({ name, ops }) => ({ name, address: ops })),
    );
    this.#childPlans = options.children?.plans ?? childPlans;
    this.#chosen = given({ dnsZone: options.dnsZone, electionTimeoutMs: options.electionTimeoutMs });
    const build = options.children?.build ?? fileURLToPath(new URL("..", import.meta.url));
    this.supervisor = new Supervisor(
      this.#writeConfigs().map(({ name, role, program, configFile }) => ({
        name,
        role,
        program: join(build, program),
        configFile,
        logFile: this.folder.logPath(name),
      })),
      { restart: options.restart, tether: new URL("./launcher/tether.js", import.meta.url).href },
    );
    this.fabric.onRouterEvent = (event) => options.onEvent(routerEventText(event));
    this.watch.onLeader = ({ nodeId, term }) => options.onEvent(`manager-${nodeId} leads, term ${term}`);
    const pids = (): number[] => [process.pid, ...this.supervisor.list().flatMap(({ pid }) => pid ?? [])];
    this.work = new WorkingTime(env.clock, () => processorWaits(pids()));
    const logs = join(this.folder.path, "log");
    this.wait = new Waiter({ clock: env.clock, work: this.work, say: options.onEvent, logs });
    this.supervisor.onEvent = (event) => this.#report(event, options);
  }

  /** Starts the site. Throws a LauncherError with one clear line when it cannot. */
  static async start(env: Env, options: SiteOptions): Promise<EmbeddedSite> {
    const plan = planSite(options.portBase, { ...options, ipv6Backends: true });
    const { folder } = options;
    const site = folder.site(() => hex(env.entropy(16)));
    const taken = await firstPortInUse(portsOf(plan));
    if (taken !== null) {
      const { address, transport, usedBy } = taken.port;
      const why = taken.code === "EADDRINUSE" ? "is in use" : `cannot be used (${taken.code})`;
      throw new LauncherError(
        `${transport.toUpperCase()} port ${address} (${usedBy}) ${why}: stop what uses it, or move all ports with --port-base`,
      );
    }
    await createSiteCertificates(join(folder.path, CERTIFICATES), plan, env.clock.wallMs());
    const fabric = await Fabric.start(env, plan, { ecmp: options.ecmp, rtoMinMs: RTO_MIN_MS });
    const started = new EmbeddedSite(env, options, { folder, site, plan, fabric });
    if (options.startsChildren !== false) started.supervisor.startAll();
    return started;
  }

  /** True when the cluster was formed by an earlier start and has its VIPs. */
  get formed(): boolean {
    return this.#site.formed;
  }

  /**
   * Resolves when a leader is elected, all MUXes are live and all hosts are connected. Throws when a child cannot
   * start.
   */
  async whenReady(): Promise<void> {
    const { managers, muxes, hosts } = this.plan;
    const missing = (status: SiteStatus): Missing => {
      const connected = connectedHosts(status);
      const silent = status.replicas.filter((replica) => replica === null).length;
      const noLeader = leaderOf(status) === null ? 1 : 0;
      const notLive = Math.max(0, muxes.length - muxesOf(status).filter((mux) => mux.state === "live").length);
      const away = hosts.filter((host) => !connected.has(host.name)).length;
      if (noLeader + notLive + away === 0) return null;
      const parts = [
        `${managers.length - silent} of ${managers.length} Managers answer`,
        noLeader === 1 ? "none leads" : "one leads",
        `${muxes.length - notLive} of ${muxes.length} MUXes are live`,
        `${hosts.length - away} of ${hosts.length} hosts are connected`,
      ];
      return { text: parts.join(", "), count: silent + noLeader + notLive + away };
    };
    await this.wait.until("the site to be ready", async () => missing(await this.watch.ask()));
    this.#starting = false;
  }

  /** Applies objects through the public API, and waits until they are in force. Returns the changes. */
  async apply(objects: readonly ApiObject[]): Promise<readonly string[]> {
    const session = this.api.newSession();
    const { changes } = await this.wait.answer(
      "the objects to be applied",
      () => this.api.apply({ ...session }, objects, APPLY_LIMITS),
      ({ inForce }) => (inForce ? null : "they are not yet in force on all MUXes"),
    );
    if (!this.#site.formed) {
      this.#site = { ...this.#site, formed: true };
      this.folder.writeSite(this.#site);
      this.#writeConfigs(); // turns `bootstrap` off: from now on an empty replica folder means lost data
    }
    return changes;
  }

  pause(delayMs: number): Promise<void> {
    return sleep(this.env.clock, delayMs);
  }

  async stop(): Promise<void> {
    this.wait.stop();
    this.watch.stop();
    await this.supervisor.stop();
    this.api.close();
    this.fabric.stop();
  }

  #writeConfigs(): readonly (ChildPlan & { readonly configFile: string })[] {
    const { clusterId, formed } = this.#site;
    const dataFolder = this.folder.path;
    // Mode "both" lets commands without certificates reach the site, too.
    const tls = { mode: "both", folder: join(dataFolder, CERTIFICATES) } as const;
    const settings = { clusterId, dataFolder, bootstrap: !formed, tls, ...this.#chosen };
    return this.#childPlans(this.plan, settings).map((child) => ({
      ...child,
      configFile: this.folder.writeConfig(child.name, child.config),
    }));
  }

  #report(event: ChildEvent, { onEvent: say, needsAllChildren = false }: SiteOptions): void {
    if (event.kind === "started") {
      say(`${event.name} started, pid ${event.pid}`);
      return;
    }
    if (event.kind === "not-started" || (!event.isHeld && (this.#starting || needsAllChildren))) {
      const what = event.kind === "not-started" || this.#starting ? "did not start" : "died";
      const text = `${event.name} ${what}: ${event.reason} (log: ${this.folder.logPath(event.name)})`;
      this.wait.fail(text);
      if (!this.#starting) say(text);
      return;
    }
    const stays = event.next === "stays-down";
    const next = stays ? "it stays down; this starts it again:" : "starting it again in 2 s";
    say(`${event.name} (pid ${event.pid}) ended: ${event.reason}; ${next}`);
    if (stays) say(this.supervisor.commandOf(event.name)); // alone on its line, so that it can be copied
  }
}
