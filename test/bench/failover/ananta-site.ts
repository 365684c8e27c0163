/**
 * The site of `npm start` (five Managers, two MUXes, three hosts) with one client process that requests SNAT ports
 * continuously. It injects faults into the Managers, and at the end checks that every grant was kept.
 */
import { fileURLToPath } from "node:url";
import { assert } from "../../../lib/core/assert.js";
import type { ApiObject, ReplicaView } from "../../../sandbox/control/manager-api.js";
import { EmbeddedSite } from "../../../sandbox/embedded-site.js";
import { GrantWorkload } from "../../../sandbox/grant-workload.js";
import { DataFolder } from "../../../sandbox/launcher/data-folder.js";
import { doublyOwned } from "../../../sandbox/ownership.js";
import { childPlans, exampleObjects, PORT_SPAN } from "../../../sandbox/site.js";
import { leaderOf } from "../../../sandbox/site-status.js";
import { CLUSTER_TRANSFER_LEADERSHIP } from "../../../manager/api/methods.js";
import { createNodeEnv } from "../../../lib/runtime/node/env.js";
import { atExit, temporaryFolder } from "../measure/cleanup.js";
import { freePortBlock } from "../measure/ports.js";
import { pause } from "./gaps.js";
import { PhaseReader } from "./phases.js";

/**
 * Load of one client. Requesters are DIPs. Each pool of them has its own VIP, whose 8,064 ranges are quarantined for
 * 120 s after each release. A VIP can therefore sustain 67 grants/s; a higher rate would measure refusals.
 */
export interface Load {
  readonly pools: number;
  readonly dipsPerPool: number;
  /** Time in ms between two requests of a DIP; 0: no pause. */
  readonly periodMs: number;
}

export interface Victim {
  readonly name: string;
  readonly nodeId: number;
  readonly pid: number;
  readonly term: number;
}

export const OWN_BUILD = fileURLToPath(new URL("../../..", import.meta.url));
const BACK_MS = 30_000;
const POLL_MS = 50;
const BLOCKS_KEPT = 10;

/** Managers that know of no built-in network are as impatient with hosts as in a data centre. */
const impatient: typeof childPlans = (plan, site) =>
  childPlans(plan, site).map((child) =>
    child.role === "manager" ? { ...child, config: { ...child.config, builtInNetwork: null } } : child,
  );

/** The MUXes of the releases keep no copy of their view, and refuse the setting. */
const forReleases: typeof childPlans = (plan, site) =>
  impatient(plan, site).map((child) =>
    child.role === "mux" ? { ...child, config: { ...child.config, dataFolder: undefined } } : child,
  );

export class AnantaSite {
  readonly phases: PhaseReader;
  readonly #site: EmbeddedSite;
  readonly #grants: GrantWorkload;
  readonly #discard: () => void;

  /** `build`: the `dist` folder of Managers, MUXes and agents. */
  static async start(load: Load, portsFrom: number, build = OWN_BUILD): Promise<AnantaSite> {
    const temporary = temporaryFolder("site");
    const folder = new DataFolder(temporary.path);
    folder.lock();
    const env = createNodeEnv({ name: "benchmark", dataFolder: folder.path, logTo: folder.logPath("benchmark") });
    const portBase = (await freePortBlock(PORT_SPAN + 1, portsFrom)) - 1;
    const children = { build, plans: build === OWN_BUILD ? impatient : forReleases };
    const options = { folder, portBase, restart: false, ecmp: "plain", children, onEvent: () => undefined } as const;
    const site = await EmbeddedSite.start(env, options);
    const forget = atExit(() => {
      for (const { pid } of site.supervisor.list()) if (pid !== null) process.kill(pid, "SIGKILL");
    });
    await site.whenReady();
    const pools = poolsOf(load);
    await site.apply([...exampleObjects(site.plan), ...pools.flatMap(({ objects }) => objects)]);
    const grants = new GrantWorkload(env, site.api, {
      host: "benchmark",
      dips: pools.flatMap(({ dips }) => dips),
      periodMs: load.periodMs,
      blocksKept: BLOCKS_KEPT,
    });
    return new AnantaSite(site, grants, () => {
      forget();
      folder.unlock();
      temporary.remove();
    });
  }

  private constructor(site: EmbeddedSite, grants: GrantWorkload, discard: () => void) {
    this.#site = site;
    this.#grants = grants;
    this.#discard = discard;
    this.phases = new PhaseReader(site.plan.managers.map(({ name }) => site.folder.logPath(name)));
  }

  get embedded(): EmbeddedSite {
    return this.#site;
  }

  /** Times in ms of the grants, on this process's clock. */
  get answeredMs(): readonly number[] {
    return this.#grants.answeredMs;
  }

  /** Number of requests that finally got no grant, by error. */
  get refusals(): ReadonlyMap<string, number> {
    return this.#grants.refusals;
  }

  async startGrants(): Promise<void> {
    await this.#grants.start();
  }

  /** Returns the leader, once all five follow it. */
  async leader(): Promise<Victim> {
    let found: ReplicaView | null = null;
    await this.#until("all Managers to follow one leader", async () => {
      const status = await this.#site.watch.refresh(false);
      const leader = leaderOf(status);
      found = leader;
      return leader !== null && status.replicas.every((replica) => replica?.leader === leader.nodeId);
    });
    const { nodeId, pid, term } = found!; // the condition above
    const name = this.#site.supervisor.nameOf(pid);
    assert(name !== null, "the leader is a child of this process");
    return { name, nodeId, pid, term };
  }

  kill({ name }: Victim): void {
    this.#site.supervisor.killAndHold(name);
  }

  /** Starts a dead replica again. Resolves when it has caught up. */
  async restart(victim: Victim): Promise<void> {
    this.#site.supervisor.start(victim.name);
    await this.inStep(victim.nodeId, victim.pid);
  }

  pause({ pid }: Victim): void {
    process.kill(pid, "SIGSTOP");
  }

  async resume({ pid, nodeId }: Victim): Promise<void> {
    process.kill(pid, "SIGCONT");
    await this.inStep(nodeId, null);
  }

  /** Transfers leadership to another voter, like `ananta cluster transfer`. Resolves when that is leader. */
  async transfer({ nodeId }: Victim): Promise<void> {
    const { env, plan } = this.#site;
    const leader = plan.managers.find((manager) => manager.nodeId === nodeId)!; // every Manager is in the plan
    const channel = env.network.connect(leader.api);
    try {
      const target = (nodeId % plan.managers.length) + 1;
      await channel.call(CLUSTER_TRANSFER_LEADERSHIP, { nodeId: target }, { deadlineMs: BACK_MS });
    } finally {
      channel.close();
    }
  }

  /**
   * Resolves when the replica has applied everything that was committed at the time of the call. The process `notPid`
   * does not count.
   */
  async inStep(nodeId: number, notPid: number | null): Promise<void> {
    const target = leaderOf(await this.#site.watch.refresh(false))?.commitIndex ?? 0;
    await this.#until(`replica ${nodeId} to catch up`, async () => {
      const replica = await this.#site.api.status(nodeId - 1, 1_000).catch(() => null);
      return replica !== null && replica.pid !== notPid && replica.appliedIndex >= target && replica.leader !== 0;
    });
  }

  /** Total number of changes of the MUXes' active replica. It increases when a replica that serves a MUX fails. */
  async muxSwitches(): Promise<number> {
    const pages = await Promise.all(
      this.#site.plan.muxes.map(async ({ ops }) => (await fetch(`http://${ops}/metrics`)).text()),
    );
    return pages.reduce(
      (sum, page) => sum + Number(/^ananta_mux_stream_switches_total(?:\{.*\})? (\d+)$/m.exec(page)?.[1]),
      0,
    );
  }

  /** Ends the requests and checks all grants. Throws an error for the first one that was lost. */
  async verify(): Promise<void> {
    await this.#grants.stop();
    const { ledger } = this.#grants;
    const { blocks } = await this.#site.api.snatList({ endpoint: null, stale: false });
    const broken = [...ledger.conflicts, ...ledger.lost(blocks), ...doublyOwned(blocks)];
    assert(
      broken.length === 0,
      `every grant has one owner and stands; ${broken.length} do not, the first: ${broken[0] ?? ""}`,
    );
  }

  async stop(): Promise<void> {
    await this.#site.stop();
    this.#discard();
  }

  async #until(what: string, condition: () => Promise<boolean>): Promise<void> {
    const endMs = performance.now() + BACK_MS;
    while (!(await condition())) {
      if (performance.now() > endMs) throw new Error(`waited ${BACK_MS / 1_000} s for ${what}`);
      await pause(POLL_MS);
    }
  }
}

interface Pool {
  readonly dips: readonly string[];
  readonly objects: readonly ApiObject[];
}

function poolsOf({ pools, dipsPerPool }: Load): readonly Pool[] {
  return Array.from({ length: pools }, (_, at) => {
    const name = `grants-${at + 1}`;
    const dips = Array.from({ length: dipsPerPool }, (__, dip) => `10.9.${at}.${dip + 1}`);
    return {
      dips,
      objects: [
        { metadata: { tenant: "default", name }, backendPool: { members: dips.map((dip) => ({ dip })) } },
        {
          metadata: { tenant: "default", name },
          vip: { address: `203.0.113.${at + 11}`, outbound: { pools: [name], maxPorts: 1_024 } },
        },
      ],
    };
  });
}
