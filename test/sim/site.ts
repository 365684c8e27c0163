/**
 * The whole site in one virtual world: Manager replicas, MUXes, Host Agents, the router with its clients, servers and
 * backends. All of them run the product's own code. Each process has a supervisor that starts it again, as in `npm
 * start`.
 */
import type { Agent } from "../../agent/agent.js";
import { InvariantError } from "../../lib/core/assert.js";
import { type IpAddress, nodeId } from "../../lib/core/brands.js";
import { FEATURE_LEVEL_FIRST } from "../../lib/core/feature-level.js";
import { AnantaError } from "../../lib/core/errors.js";
import { given } from "../../lib/core/present.js";
import type { CarrierPlan } from "../../lib/dataplane/carried-flows.js";
import { decodeFrame } from "../../lib/dataplane/fabric-frame.js";
import type { HostLayout, MuxLayout } from "../../lib/dataplane/layouts.js";
import type { Fabric } from "../../sandbox/fabric.js";
import type { ReplicaAddresses } from "../../manager/config.js";
import type { Manager } from "../../manager/manager.js";
import { AVOID_MS } from "../../mux/hosts/host-health.js";
import type { Mux } from "../../mux/mux.js";
import type { Env } from "../../lib/runtime/env.js";
import type { CrashOptions, VirtualWorld } from "../kit/virtual-world.js";
import { addressesOf, createReplica, replicaName } from "../site/virtual-managers.js";
import { hostPlan, VirtualSite } from "../site/virtual-site.js";
import { Violation } from "./violation.js";
import type { WorldPlan } from "./world-plan.js";

/** Reason of damage for a replica whose disk was erased. */
export const WIPED = "wiped";
/** Reason of damage for a replica whose folder was replaced by an older copy. It recovers by itself. */
export const SET_BACK = "set back";
export const CLONE_DIP = "10.7.0.1" as IpAddress;
/** Name of the server on which a second agent runs with the name of a host. */
const CLONE = "clone";
const IPV4_DESTINATION = 16;
const RESTART_MIN_MS = 100;
const RESTART_MAX_MS = 900;
/** With the product's 4 s, every burst would make its host request thousands of ranges. */
const RESERVE_AHEAD_MS = 200;

/** Number of ports of a carrier. With the product's 28,000, two flows would hardly ever try the same one. */
const CARRIER_PORTS = 64;

/** Small tables, sufficient for three hosts and fast to create, because processes start a dozen times in a world. */
const SMALL_MUX: Partial<MuxLayout> = {
  vips: 256,
  pools: 256,
  nats: 256,
  members: 1_024,
  dips: 256,
  trustedFlows: 4_096,
  untrustedFlows: 4_096,
  fragments: 64,
  heldFragments: 16,
};
const SMALL_HOST: Partial<HostLayout> = {
  dips: 64,
  counters: 512,
  endpoints: 256,
  outbounds: 256,
  ranges: 4_096,
  flows: 4_096,
  held: 128,
  endedFlows: 1_024,
};

/** One process of the site, running or not. `unit` is the product's object while it runs. */
export interface Process<Unit> {
  readonly name: string;
  unit: Unit | null;
  /** True when its start has succeeded. */
  ready: boolean;
  /** Number of starts. Results of an earlier start are ignored. */
  starts: number;
  restartPending: boolean;
}

export interface ManagerProcess extends Process<Manager> {
  readonly id: number;
  readonly joined: boolean;
  /**
   * Reason why its durable state is lost or damaged; null: it is intact. It counts against the fault budget until the
   * replica is replaced.
   */
  damaged: string | null;
  /** True for a replica that is or will be removed from the cluster. It is never started again. */
  retired: boolean;
}

export interface SiteObserver {
  managerStarted(process: ManagerProcess, manager: Manager): void;
  muxStarted(process: Process<Mux>, mux: Mux): void;
  agentStarted(process: Process<Agent>, agent: Agent): void;
  /** Called after an event was delivered to this process. */
  touched(name: string): void;
  /** Called when a host sends this datagram to the router. */
  hostSends(host: string, bytes: Uint8Array): void;
  /** Called when a host sends this datagram to one of its backends. */
  hostDelivers(bytes: Uint8Array): void;
  /** Called when all Managers have ended, and will start with the state of this log index. */
  rolledBack(backupIndex: number): void;
  /** True if a clone has the name of this host in the log. */
  hasLostItsName(host: string): boolean;
}

export class SimSite {
  /** Log index from which the site has its objects. */
  builtIndex = 0;
  readonly world: VirtualWorld;
  readonly plan: WorldPlan;
  readonly layout: VirtualSite["plan"];
  readonly apiAddresses: readonly string[];
  readonly managers: ManagerProcess[] = [];
  readonly muxes: Process<Mux>[];
  readonly agents: Process<Agent>[];
  fabric: Fabric | null = null;
  /** Processes that ended by themselves, with the reason. */
  readonly ended: string[] = [];
  /** Last time in ms at which a server lost its power, and thus its eBPF programs. */
  readonly powerLostMs = new Map<string, number>();
  /** Set when an invariant is violated. The world then ends after the current event. */
  violation: Violation | null = null;
  /** While false, supervisors do not restart processes, because the world is being built or shut down. */
  supervised = true;
  /** Time in ms before which no Manager starts again. */
  managersAwayUntilMs = 0;
  /** Epoch of the Managers that run now or start next. It rises when the former ones end. */
  clusterEpoch = 1;
  /** Replicas of the latest restore. None starts before all folders are written. */
  #restored: { readonly replicas: readonly ReplicaAddresses[]; isWritten: boolean } | null = null;
  #clone: { readonly original: Process<Agent>; readonly agent: Agent } | null = null;
  readonly #site: VirtualSite;
  readonly #observer: SiteObserver;
  /** Number of boots by host. */
  readonly #boots = new Map<string, number>();
  /** MUXes and hosts by their IPv4 addresses in tunnels. Only in worlds with services: see `#isCut`. */
  readonly #tunnelEnds = new Map<string, string>();
  /** True if the workload judges what clients of the VIP see. */
  readonly #hasServices: boolean;
  #nextNode: number;

  constructor(world: VirtualWorld, plan: WorldPlan, observer: SiteObserver) {
    this.world = world;
    this.plan = plan;
    this.#observer = observer;
    const hosts = Array.from({ length: plan.hosts }, (_, at) => {
      const dips = [`10.1.${at + 1}.1`, `10.1.${at + 1}.2`] as const;
      // Pods are reached at the address of their node.
      return dips.map((dip) => ({ dip, locator: plan.sharesLocators === true ? dips[0] : dip }));
    });
    const agentless = plan.backends?.agentless?.addresses;
    this.#site = new VirtualSite({ hosts, muxes: plan.muxes, managers: plan.managers, ...given({ agentless }) });
    this.layout = this.#site.plan;
    this.apiAddresses = this.#site.apiAddresses;
    for (let id = 1; id <= plan.managers; id++) this.managers.push(managerProcess(id, false));
    this.#nextNode = plan.managers + 1;
    this.muxes = this.layout.muxes.map(({ name }) => process(name));
    this.agents = this.layout.hosts.map(({ name }) => process(name));
    for (const [name, clockRate] of plan.clockRates) world.env(name, { clockRate });
    this.#hasServices = plan.pools !== undefined || plan.backends !== undefined;
    if (!this.#hasServices) return;
    for (const { name, address } of this.layout.muxes) this.#tunnelEnds.set(address, name);
    for (const { name, backends } of this.layout.hosts)
      for (const { locator } of backends) this.#tunnelEnds.set(locator, name);
  }

  get founders(): readonly ReplicaAddresses[] {
    return this.#restored?.replicas ?? this.managers.filter(({ joined }) => !joined).map(({ id }) => addressesOf(id));
  }

  get runningManagers(): readonly (ManagerProcess & { readonly unit: Manager })[] {
    return this.managers.filter((one): one is ManagerProcess & { unit: Manager } => one.unit !== null && one.ready);
  }

  /** True if MUXes and hosts have their eBPF programs. */
  get hasKernels(): boolean {
    return this.#site.kernels !== null;
  }

  /** Leader of the highest term, even if it may not serve yet; null: none. */
  leader(): ManagerProcess | null {
    let best: { readonly process: ManagerProcess; readonly term: number } | null = null;
    for (const one of this.runningManagers) {
      const { role, term } = one.unit.raftStatus();
      if (role === "leader" && term > (best?.term ?? -1)) best = { process: one, term };
    }
    return best?.process ?? null;
  }

  leading(): ManagerProcess | null {
    return this.runningManagers.find((one) => one.unit.pipeline.isLeading) ?? null;
  }

  // ---- start ----

  async startNetwork(): Promise<void> {
    this.fabric = await this.#site.startFabric(this.world, (env) => {
      const kernel = this.world.kernelOf(env);
      const send: typeof kernel.send = (bytes, from, to) => {
        if (this.#passes(kernel.name, bytes, to)) kernel.send(bytes, from, to);
      };
      return { ...kernel, send };
    });
  }

  /** Frees the eBPF programs. Time must not advance afterwards. */
  close(): void {
    this.#site.kernels?.close();
  }

  startManager(one: ManagerProcess, mode: "bootstrap" | "join" | "again"): void {
    const env = this.#watched(one.name);
    const start = this.#begin(one);
    const { founders, clusterEpoch } = this;
    const join = !founders.some((founder) => founder.nodeId === one.id);
    const settings = {
      nodeId: nodeId(one.id),
      clusterEpoch,
      bootstrap: mode === "bootstrap",
      initialFeatureLevel: this.plan.featureLevel ?? FEATURE_LEVEL_FIRST,
      join,
      replicas: join ? [...founders, addressesOf(one.id)] : founders,
      raft: this.plan.raft,
    };
    const manager = createReplica(env, settings, (error) => this.#endedByItself(one, start, error));
    one.unit = manager;
    this.#observer.managerStarted(one, manager);
    this.#follow(one, start, manager.start());
  }

  startMux(one: Process<Mux>): void {
    const planned = this.layout.muxes.find(({ name }) => name === one.name);
    if (planned === undefined) return;
    const start = this.#begin(one);
    const settings = {
      dataFolder: `/data/${one.name}`,
      ...(this.plan.backends?.agentless === undefined && { addressIpv6: null }),
      capacity: { rules: 1_000, snatRanges: 20_000 },
    };
    const env = this.#watched(one.name);
    const parts = { layout: SMALL_MUX, ...(this.#hasServices && { avoidMs: AVOID_MS }) };
    const mux = this.#site.createMux({ ...env, datagrams: this.#tapped(one.name, env) }, planned, settings, parts);
    one.unit = mux;
    this.#observer.muxStarted(one, mux);
    this.#follow(one, start, mux.start());
  }

  startAgent(one: Process<Agent>): void {
    const planned = this.layout.hosts.find(({ name }) => name === one.name);
    if (planned === undefined) return;
    const start = this.#begin(one);
    const env = this.#watched(one.name);
    const agent = this.#site.createAgent(
      { ...env, datagrams: this.#tapped(one.name, env) },
      planned,
      {
        failed: (error) => this.#endedByItself(one, start, error),
        layout: SMALL_HOST,
        ...(this.#hasServices && { serverBootId: `boot ${this.#boots.get(one.name) ?? 0}` }),
      },
      { timings: { reserveAheadMs: RESERVE_AHEAD_MS } },
    );
    if (this.plan.backends?.agentless !== undefined) limitCarrierPorts(agent);
    one.unit = agent;
    this.#observer.agentStarted(one, agent);
    this.#follow(one, start, agent.start());
  }

  /** Runs a second agent with the name of this one, and a backend of its own. Returns false while another one runs. */
  cloneHost(original: Process<Agent>, forMs: number): boolean {
    if (this.#clone !== null) return false;
    if (!this.world.names.includes(CLONE)) this.world.env(CLONE);
    const planned = { ...hostPlan(0, [CLONE_DIP]), name: original.name };
    const outside = { failed: () => undefined, layout: SMALL_HOST };
    const agent = this.#site.createAgent(this.world.restart(CLONE), planned, outside, { dataFolder: "/data" });
    this.#clone = { original, agent };
    void agent.start();
    this.world.clock.schedule(forMs, () => this.#clone?.agent === agent && this.endClone());
    return true;
  }

  /** Ends the clone. An original that has lost its name starts again. */
  endClone(): void {
    if (this.#clone === null) return;
    const { original } = this.#clone;
    this.#clone = null;
    this.world.crash(CLONE);
    if (this.#observer.hasLostItsName(original.name)) this.crash(original, { disk: "process" }, 0);
  }

  /** Adds a replica that was never part of the cluster. It starts as a learner that asks to join. */
  addManager(): ManagerProcess {
    const one = managerProcess(this.#nextNode++, true);
    this.managers.push(one);
    this.startManager(one, "join");
    return one;
  }

  /** Begins a restore of these replicas. Call the returned function when their folders are written. */
  beginEpoch(backupIndex: number, replicas: readonly ReplicaAddresses[]): () => void {
    const restored = { replicas, isWritten: false };
    this.#restored = restored;
    this.clusterEpoch++;
    this.world.log.note(this.world.nowMs, `restore of index ${backupIndex} as epoch ${this.clusterEpoch}`);
    this.#observer.rolledBack(backupIndex);
    return () => {
      restored.isWritten = true;
    };
  }

  // ---- end ----

  /** Ends the process and starts it again after `backMs`; null: never. */
  crash(one: Process<unknown>, options: CrashOptions, backMs: number | null): void {
    one.unit = null;
    one.ready = false;
    one.starts++;
    if (options.disk !== "process") this.powerLostMs.set(one.name, this.world.nowMs);
    this.world.crash(one.name, options);
    if (backMs !== null) this.restartLater(one, backMs);
  }

  /** Ends all Managers. None starts again within this time in ms. */
  switchManagersOff(forMs: number, sockets: "close" | "silent"): void {
    this.managersAwayUntilMs = Math.max(this.managersAwayUntilMs, this.world.nowMs + forMs);
    for (const one of this.managers) if (one.unit !== null) this.crash(one, { sockets }, forMs);
  }

  /** Switches the host off, and lets it boot after `backMs`. */
  bootHost(one: Process<Agent>, backMs: number): void {
    this.#boots.set(one.name, (this.#boots.get(one.name) ?? 0) + 1);
    this.crash(one, { disk: "power-loss", sockets: "silent" }, backMs);
  }

  restartLater(one: Process<unknown>, delayMs: number): void {
    if (one.restartPending) return;
    one.restartPending = true;
    this.world.clock.schedule(delayMs, () => {
      one.restartPending = false;
      if (one.unit !== null) return;
      const awayMs = isManager(one) ? this.managersAwayUntilMs - this.world.nowMs : 0;
      if (awayMs > 0) this.restartLater(one, Math.ceil(awayMs));
      else this.restart(one);
    });
  }

  restart(one: Process<unknown>): void {
    if (!this.supervised || ("retired" in one && one.retired === true)) return;
    if (isManager(one) && this.#restored?.isWritten === false) return;
    this.world.restart(one.name, { disk: "process" });
    if (isManager(one)) this.startManager(one, "again");
    else if (this.muxes.includes(one as Process<Mux>)) this.startMux(one as Process<Mux>);
    else this.startAgent(one as Process<Agent>);
  }

  drawRestartMs(share: number): number {
    return RESTART_MIN_MS + (RESTART_MAX_MS - RESTART_MIN_MS) * share;
  }

  // ---- internals ----

  #begin(one: Process<unknown>): number {
    one.ready = false;
    return ++one.starts;
  }

  #follow(one: Process<unknown>, start: number, started: Promise<void>): void {
    started.then(
      () => {
        if (one.starts === start) one.ready = true;
      },
      (caught: unknown) => this.#endedByItself(one, start, AnantaError.from(caught)),
    );
  }

  #endedByItself(one: Process<unknown>, start: number, error: Error): void {
    if (one.starts !== start) return;
    const cause = error.cause instanceof Error ? error.cause : null;
    const broken = [error, cause].find((each) => each instanceof InvariantError);
    if (broken !== undefined) {
      this.violation ??= new Violation(
        "the product's own invariants",
        `${one.name}: ${broken.stack ?? broken.message}`,
      );
      return;
    }
    const code = error instanceof AnantaError ? error.code : "unknown";
    this.ended.push(`${one.name}: ${code} ${error.message}`);
    this.world.log.note(this.world.nowMs, `${one.name} ended by itself: ${code} ${error.message}`);
    if (code === "INTERNAL" || code === "unknown") {
      this.violation ??= new Violation("no unexpected exception", `${one.name}: ${error.stack ?? error.message}`);
      return;
    }
    if (isManager(one) && code === "STORAGE_DAMAGED") one.damaged ??= error.message;
    // Its env must work until the end of the current event, so another event ends it.
    this.world.clock.schedule(0, () => {
      if (one.starts !== start) return;
      const back = isManager(one) && one.damaged !== null && code === "STORAGE_DAMAGED" ? null : RESTART_MAX_MS;
      this.crash(one, { disk: "process" }, back);
    });
  }

  #watched(name: string): Env {
    const env = this.world.env(name);
    this.world.process(name).onDelivered = () => this.#observer.touched(name);
    return env;
  }

  /** All packets pass the router, whose links are never cut. This applies a cut between the ends of a tunnel. */
  #isCut(sender: string, bytes: Uint8Array): boolean {
    const frame = this.#tunnelEnds.size === 0 ? null : decodeFrame(bytes);
    if (frame?.kind !== "packet") return false;
    const receiver = this.#tunnelEnds.get(frame.packet.subarray(IPV4_DESTINATION, IPV4_DESTINATION + 4).join("."));
    return receiver !== undefined && this.world.links.isCut(sender, receiver);
  }

  /** Shows a datagram of a MUX or host to the observer. Returns false if a cut drops it. */
  #passes(sender: string, bytes: Uint8Array, to: string): boolean {
    if (sender === CLONE) return true;
    if (to !== this.layout.router) {
      this.#observer.hostDelivers(bytes);
      return true;
    }
    if (this.agents.some(({ name }) => name === sender)) this.#observer.hostSends(sender, bytes);
    return !this.#isCut(sender, bytes);
  }

  #tapped(name: string, env: Env): Env["datagrams"] {
    return {
      bind: async (address) => {
        const socket = await env.datagrams.bind(address);
        return {
          address: socket.address,
          send: (bytes, to) => {
            if (this.#passes(name, bytes, to)) socket.send(bytes, to);
          },
          lost: () => socket.lost(),
          listen: (listener) => socket.listen(listener),
          close: () => socket.close(),
        };
      },
    };
  }
}

function limitCarrierPorts({ dataplane }: Agent): void {
  const setPlan = dataplane.setCarrierPlan.bind(dataplane);
  let last: CarrierPlan | null = null;
  dataplane.setCarrierPlan = (plan) => {
    if (plan !== last) setPlan({ ...plan, ports: { first: plan.ports.first, count: CARRIER_PORTS } });
    last = plan;
  };
}

const isManager = (one: Process<unknown>): one is ManagerProcess => "retired" in one;

function process<Unit>(name: string): Process<Unit> {
  return { name, unit: null, ready: false, starts: 0, restartPending: false };
}

function managerProcess(id: number, joined: boolean): ManagerProcess {
  return { ...process<Manager>(replicaName(id)), id, joined, damaged: null, retired: false };
}
