/**
 * The site of `npm start` with a proxy on every link to a Manager, one replica and all logs on small disks, and
 * functions for each fault.
 */
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { atExit } from "../bench/measure/cleanup.js";
import { freePortBlock } from "../bench/measure/ports.js";
import type { ApiObject, ReplicaView } from "../../sandbox/control/manager-api.js";
import { EmbeddedSite } from "../../sandbox/embedded-site.js";
import { DataFolder } from "../../sandbox/launcher/data-folder.js";
import { childPlans, planSite, PORT_SPAN } from "../../sandbox/site.js";
import { leaderOf } from "../../sandbox/site-status.js";
import { createNodeEnv, type NodeEnv } from "../../lib/runtime/node/env.js";
import { assert } from "../../lib/core/assert.js";
import type { Clients } from "./clients.js";
import { JoinedServers } from "./joined-servers.js";
import { LINKS_MAX, linksOf, preload, withHostNames } from "./links.js";
import { missingPart } from "./missing-part.js";
import { Operator } from "./operator.js";
import { Processes } from "./processes.js";
import { Promises } from "./promises/promises.js";
import { SiteHistory } from "./promises/site-history.js";
import { Traffic } from "./promises/traffic.js";
import { ProxyMesh } from "./proxy-mesh.js";
import { LOG_DISK } from "./reroute.js";
import { shopObjects, steadyObjects } from "./shop.js";
import { SmallDisk } from "./small-disk.js";
import { WorkClock } from "./work-clock.js";

/** Time limit in ms until everything serves after a fault. */
const REPAIRED_MS = 60_000;
/** Interval in ms at which this program reads which hosts are silent. */
const WATCH_MS = 400;
/** Time limit in ms of a second question for the leader, which a busy machine may have kept from answering. */
const BUSY_STATUS_MS = 3_000;

interface Parts {
  readonly env: NodeEnv;
  readonly site: EmbeddedSite;
  readonly mesh: ProxyMesh;
  readonly dataDisk: SmallDisk;
  readonly logDisk: SmallDisk;
  /** Name of the replica with the small disk. */
  readonly diskOwner: string;
  readonly servers: JoinedServers | null;
  readonly say: (text: string) => void;
}

export class ChaosSite {
  readonly env: NodeEnv;
  readonly site: EmbeddedSite;
  readonly mesh: ProxyMesh;
  readonly dataDisk: SmallDisk;
  readonly logDisk: SmallDisk;
  readonly diskOwner: string;
  readonly history = new SiteHistory();
  readonly promises: Promises;
  readonly traffic: Traffic;
  readonly operator: Operator;
  readonly work: WorkClock;
  readonly processes: Processes;
  /** Null: the site has certificates by hand, like that of `npm start`. */
  readonly servers: JoinedServers | null;
  #clients: Clients | null = null;
  readonly #say: (text: string) => void;
  readonly #discard: () => void;
  #isOver = false;

  static async start(options: {
    /** An empty folder for data and logs. */
    readonly path: string;
    readonly seed: number;
    readonly portsFrom: number;
    /** False: processes reach the Managers directly, without the proxies that cut links. */
    readonly cutsLinks: boolean;
    /** True: processes know the Managers by name, and must look them up. */
    readonly usesHostNames: boolean;
    /** True: the servers found and join the site, as with `ananta init` and `join`. */
    readonly isJoined: boolean;
    readonly managers: number;
    readonly onEvent: (text: string) => void;
  }): Promise<ChaosSite> {
    const folder = new DataFolder(options.path);
    folder.lock();
    const block = await freePortBlock(PORT_SPAN + 1 + LINKS_MAX, options.portsFrom);
    const portBase = block - 1;
    const plan = planSite(portBase, options);
    const plans = options.usesHostNames ? withHostNames : childPlans;
    const servers = options.isJoined ? await JoinedServers.found(folder, plan, plans) : null;
    const env = createNodeEnv({
      name: "chaos",
      dataFolder: folder.path,
      logTo: join(folder.path, "chaos.log"), // not on the small disk of the other logs
      seed: options.seed,
      ...(servers === null ? {} : { tls: servers.operatorTls }),
    });
    const links = options.cutsLinks ? linksOf(plan, block + PORT_SPAN) : [];
    const mesh = await ProxyMesh.start(links);
    const flags = preload(options.path, links);
    const diskOwner = plan.managers[env.random.below(plan.managers.length)]!.name; // below its length
    const dataDisk = new SmallDisk(join(folder.path, diskOwner), flags, diskOwner);
    const logDisk = new SmallDisk(join(folder.path, "log"), flags, LOG_DISK);
    const { onEvent } = options;
    const build = fileURLToPath(new URL("../..", import.meta.url));
    const children = { build, plans: servers?.plans ?? plans };
    const site = await EmbeddedSite.start(env, {
      folder,
      portBase,
      managers: options.managers,
      restart: false,
      ecmp: "plain",
      children,
      startsChildren: servers === null,
      onEvent,
    });
    const forget = atExit(() => {
      for (const { name } of site.supervisor.list()) site.supervisor.killAndHold(name);
    });
    const tell = site.supervisor.onEvent;
    site.supervisor.onEvent = (event) => {
      if (event.kind === "ended") mesh.processEnded(event.name);
      else if (event.kind === "started") mesh.processStarted(event.name);
      tell(event);
    };
    const started = new ChaosSite({ env, site, mesh, dataDisk, logDisk, diskOwner, servers, say: onEvent }, () => {
      forget();
      folder.unlock();
    });
    const ready = async (): Promise<void> => {
      await servers?.enrol(site);
      await site.whenReady();
    };
    await ready().catch((cause: unknown) => {
      const ends = started.promises.broken.map(({ detail }) => detail);
      throw ends.length === 0 ? cause : new Error(`the site did not start: ${ends.join("\n")}`);
    });
    void started.#watch();
    return started;
  }

  private constructor(parts: Parts, discard: () => void) {
    const { env, site } = parts;
    this.env = env;
    this.site = site;
    this.mesh = parts.mesh;
    this.dataDisk = parts.dataDisk;
    this.logDisk = parts.logDisk;
    this.diskOwner = parts.diskOwner;
    this.servers = parts.servers;
    this.#say = parts.say;
    this.#discard = discard;
    this.promises = new Promises(() => env.clock.nowMs());
    this.traffic = new Traffic(site, env.random.fork());
    this.operator = new Operator(site);
    this.work = new WorkClock(env.clock, site.work);
    this.processes = new Processes(site, this);
  }

  /** Applies the first configuration, with further objects. */
  async configure(objects: readonly ApiObject[]): Promise<void> {
    const { site, operator } = this;
    const first = [...steadyObjects(site.plan), ...shopObjects(site.plan, operator.shop), ...objects];
    await site.apply(first);
  }

  /** Sets the name of the fault in progress. Broken promises are attributed to it. */
  during(fault: string): void {
    this.promises.fault = fault;
    this.traffic.during(fault);
  }

  /** The clients of the run, for faults that concern them. */
  get clients(): Clients {
    assert(this.#clients !== null, "the clients start before the first fault");
    return this.#clients;
  }

  set clients(clients: Clients) {
    this.#clients = clients;
  }

  get managers(): readonly string[] {
    return this.site.plan.managers.map(({ name }) => name);
  }

  /** The current leader; null: none answers. */
  async leader(): Promise<{ readonly name: string; readonly view: ReplicaView } | null> {
    const { watch } = this.site;
    const view = leaderOf(await watch.refresh(false)) ?? leaderOf(await watch.refresh(false, BUSY_STATUS_MS));
    const name = view === null ? null : this.site.supervisor.nameOf(view.pid);
    return view === null || name === null ? null : { name, view };
  }

  /** Ends every fault. */
  heal(): void {
    this.mesh.heal(false);
    this.dataDisk.empty();
    this.logDisk.empty();
    this.processes.resumeAll();
  }

  /** Starts processes that are down, and waits until everything serves except stopped processes. */
  async repaired(): Promise<void> {
    const { site, env, processes, promises } = this;
    let missing: string | null = null;
    const isWhole = await this.work.within(REPAIRED_MS, async () => {
      processes.startAll();
      missing = missingPart(site, await site.watch.refresh(false), (name) => processes.isStopped(name));
      return missing === null;
    });
    if (!isWhole) promises.break("everything serves again after a fault", missing ?? "");
    this.history.allServe(env.clock.nowMs());
  }

  sleep(ms: number): Promise<void> {
    return this.site.pause(ms);
  }

  async stop(): Promise<void> {
    this.#isOver = true;
    this.work.stop();
    this.processes.resumeAll(); // a stopped process handles SIGTERM only after SIGCONT
    this.operator.close();
    this.servers?.close();
    await this.site.stop();
    this.mesh.stop();
    this.dataDisk.remove();
    this.logDisk.remove();
    this.#discard();
  }

  /** Notes when hosts become silent and when they are back, as the leader sees them. */
  async #watch(): Promise<void> {
    while (!this.#isOver) {
      const leader = leaderOf(await this.site.watch.refresh(false));
      const silent = leader?.hosts.filter((host) => host.silent !== "").map(({ name }) => name);
      if (silent !== undefined && this.history.hostsSilent(silent, this.env.clock.nowMs()))
        this.#say(silent.length === 0 ? "all hosts answer" : `hosts without an answer: ${silent.join(" ")}`);
      await this.sleep(WATCH_MS);
    }
  }
}
