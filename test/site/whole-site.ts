/**
 * A whole site on virtual time with the product's own components: Managers, MUXes, Host Agents, and the fabric with its
 * ECMP router, clients and backends. Objects are applied through the Managers' API, and packets pass every hop.
 *
 *     client -> router -> one of eight MUXes -> router -> host -> backend, and from there straight back
 */
import { expect } from "vitest";
import type { Agent } from "../../agent/agent.js";
import type { HostSettings } from "../../agent/health/host-settings.js";
import type { IpAddress, Port } from "../../lib/core/brands.js";
import { parseIdentity } from "../../lib/core/identity.js";
import { given } from "../../lib/core/present.js";
import type { CounterSnapshot } from "../../lib/dataplane/contract.js";
import { PacketFramer } from "../../lib/dataplane/fabric-frame.js";
import { hostProbeAt } from "../../lib/dataplane/host-probe.js";
import { type ApiObject, ManagerApi } from "../../sandbox/control/manager-api.js";
import type { Endpoint } from "../../sandbox/endpoints/endpoint.js";
import type { Fabric } from "../../sandbox/fabric.js";
import { FlowGenerator, type FlowPlan } from "../../sandbox/flow-generator.js";
import type { RouterEvent, RouterPort } from "../../sandbox/router-model.js";
import { clusterView } from "../../cli/status/cluster-view.js";
import { OPERATOR_CLUSTER_STATUS, OPERATOR_DELETE } from "../../manager/api/methods.js";
import type { MuxConfig } from "../../mux/config.js";
import type { Mux } from "../../mux/mux.js";
import type { DatagramSocket } from "../../lib/runtime/env.js";
import { finishesCleanly } from "../kit/finishes-cleanly.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { withOldBootId } from "./old-boot-id.js";
import { type HandlerFilter, replicaName, VirtualManagers } from "./virtual-managers.js";
import { address, AGENT_LAYOUT, MUX_LAYOUT, type SiteShape, VirtualSite } from "./virtual-site.js";

export { poolObject, ruleObject, vipObject } from "./site-objects.js";
export { address, type BackendPlan, MUXES, serverAddresses } from "./virtual-site.js";

export interface WholeSiteOptions extends SiteShape {
  /** Name of the scenario, from which the seed is computed. */
  readonly name: string;
  /** Numbers of the MUXes that forward only IPv4, from 1. */
  readonly ipv4Muxes?: readonly number[];
  /** True gives the MUXes data folders. */
  readonly keepsMuxViews?: boolean;
  /** Feature level at which the site is founded. Default: the newest. */
  readonly featureLevel?: number;
  /** The Managers' setting of this name. */
  readonly deltaEntries?: number;
  /** Number of hosts that are started at once. Default: all. */
  readonly hostsAtStart?: number;
  /** True gives every process a certificate, as with `tls: required`. Default: connections are in plain text. */
  readonly hasIdentities?: boolean;
  /** True: the Managers know that all processes share one machine, as with `npm start`. Default: they do not. */
  readonly isBuiltIn?: boolean;
  /** Returns the setting `tunnel` of each MUX that starts. Default: "auto". */
  readonly tunnel?: () => MuxConfig["tunnel"];
  /** Sizes of tables, if `MUX_LAYOUT` and `AGENT_LAYOUT` are too small. */
  readonly muxLayout?: Partial<typeof MUX_LAYOUT>;
  readonly agentLayout?: Partial<typeof AGENT_LAYOUT>;
  /** Returns the commands that the settings of host n define, and what runs them. Default: none. */
  readonly hostSettings?: (n: number) => HostSettings;
  readonly filter?: HandlerFilter;
  /** Returns true for packets that the router drops, probes included. */
  readonly firewall?: (packet: Uint8Array, port: RouterPort) => boolean;
}

/** Called with a packet that the router forwards, other than a host probe, and its output port. Copy what you keep. */
export type Tap = (packet: Uint8Array, port: RouterPort) => void;

export class WholeSite extends VirtualSite {
  readonly world: VirtualWorld;
  readonly managers: VirtualManagers;
  readonly muxes: Mux[] = [];
  readonly #options: WholeSiteOptions;
  readonly #api: ManagerApi;
  readonly #agents = new Map<number, Agent>();
  readonly #boots = new Map<number, number>();
  readonly #deadMuxes = new Set<number>();
  readonly #taps = new Set<Tap>();
  readonly #withoutProbes = new Set<string>();
  #outside: DatagramSocket | null = null;
  #deletions = 0;
  /** Drops of the start: a MUX probes hosts as soon as it has a view, which may be before they know it. */
  #earlyProbes = 0;
  #fabric!: Fabric;

  private constructor(options: WholeSiteOptions) {
    super(options);
    this.#options = options;
    this.world = new VirtualWorld({ seed: testSeed(options.name), logLevel: "info" });
    this.managers = new VirtualManagers(this.world, {
      count: this.apiAddresses.length,
      overrides: {
        builtInNetwork: options.isBuiltIn === true ? 7_400 : null,
        initialFeatureLevel: options.featureLevel,
        ...(options.deltaEntries === undefined ? {} : { deltaEntries: options.deltaEntries }),
      },
      filter: options.filter,
    });
    if (options.hasIdentities === true) this.#identify();
    this.#api = new ManagerApi(this.world.env("operator"), this.managers.apiAddresses);
  }

  /** Starts a site. When it resolves, the objects are in force and announced by all MUXes. */
  static async start(options: WholeSiteOptions, ...objects: readonly ApiObject[]): Promise<WholeSite> {
    const site = new WholeSite(options);
    const { world, plan } = site;
    site.#fabric = await site.startFabric(world);
    site.#tapRouter();
    await site.managers.startAll();
    for (const n of plan.muxes.keys()) await site.#startMux(n);
    for (let host = 1; host <= (options.hostsAtStart ?? plan.hosts.length); host++) await site.startHost(host);
    await world.runUntil(
      () => site.muxes.every((mux) => mux.status().membership === "announcing"),
      10_000,
      "all MUXes",
    );
    if (objects.length > 0) await site.apply(...objects);
    const vips = objects.filter(({ vip }) => vip !== undefined && vip !== null).length;
    await world.runUntil(() => site.muxes.every((mux) => mux.status().announced.length === vips), 5_000, "all routes");
    await world.advance(500); // the agents get their reserve of SNAT ports
    site.#earlyProbes = site.hostDrops()["unknown_encapsulator"] ?? 0;
    return site;
  }

  /** Stops everything in order, and checks that nothing is left open and no packet was damaged. */
  async stop(): Promise<void> {
    const { badPackets, misdelivered } = this.#fabric.counters();
    expect({ badPackets: [...badPackets], misdelivered }).toEqual({ badPackets: [], misdelivered: 0 });
    this.#api.close();
    for (const host of [...this.#agents.keys()]) await this.stopHost(host);
    for (const [n, mux] of this.muxes.entries()) if (!this.#deadMuxes.has(n)) await this.world.run(mux.stop());
    await this.managers.stopAll();
    this.#fabric.stop();
    this.#outside?.close();
    expect(this.managers.failures).toEqual([]);
    await finishesCleanly(this.world);
    this.kernels?.close();
  }

  get nowMs(): number {
    return this.world.nowMs;
  }

  advance(ms: number): Promise<void> {
    return this.world.advance(ms);
  }

  // ---- changes and faults ----

  /** Applies objects. Resolves when they are in force on all MUXes and known to the hosts. */
  async apply(...objects: readonly ApiObject[]): Promise<void> {
    const limits = { deadlineMs: 10_000, hedgeMs: 3_000 };
    const { inForce } = await this.world.run(this.#api.apply(this.#api.newSession(), objects, limits));
    expect(inForce).toBe(true);
    await this.world.advance(100);
  }

  /** Deletes an object. Resolves when that is in force on all MUXes. */
  async delete(ref: { readonly kind: string; readonly name: string }): Promise<void> {
    const origin = { session: `${this.#deletions++}`.padStart(32, "de1e7e"), sequence: 1 };
    const leader = this.managers.leader() ?? 0;
    const { inForce } = await this.managers.call(leader, OPERATOR_DELETE, { origin, refs: [ref] });
    expect(inForce).toBe(true);
    await this.world.advance(100);
  }

  /** Kills MUX n, counted from 1. */
  killMux(n: number): void {
    this.#deadMuxes.add(n - 1);
    this.world.crash(`mux-${n}`);
  }

  /** Stops MUX n, counted from 1, in order. */
  async stopMux(n: number): Promise<void> {
    this.#deadMuxes.add(n - 1);
    await this.world.run(this.muxes[n - 1]!.stop());
  }

  /** Starts a new process of MUX n, which becomes the last of `muxes`. */
  async startMux(n: number): Promise<void> {
    await this.#startMux(n - 1);
  }

  /** Starts a killed MUX again, in its place in `muxes`. */
  async restartMux(n: number): Promise<void> {
    this.#deadMuxes.delete(n - 1);
    this.world.restart(`mux-${n}`);
    await this.#startMux(n - 1);
    this.muxes[n - 1] = this.muxes.pop()!;
  }

  /** Kills the host's server with its backends. */
  killHost(n: number): void {
    this.#agents.delete(n);
    this.world.crash(`host-${n}`);
  }

  /** From its next start on, the host's agent is like one of build 0.1.0: it answers no probes, and any boot id. */
  withoutProbes(n: number): void {
    this.#withoutProbes.add(`host-${n}`);
  }

  /** Stops the host's agent in order. Its backends are disconnected. */
  async stopHost(n: number): Promise<void> {
    const agent = this.#agents.get(n);
    this.#agents.delete(n);
    if (agent !== undefined) await this.world.run(agent.stop());
  }

  /** Starts host n of the plan, counted from 1, with the first `backendCount` of its backends; default all. */
  async startHost(n: number, backendCount?: number): Promise<void> {
    const planned = this.plan.hosts[n - 1]!;
    const { name, backends } = planned;
    const env = this.world.env(name);
    const agent = this.createAgent(
      this.#withoutProbes.has(name) ? withOldBootId(env) : env,
      { ...planned, backends: backends.slice(0, backendCount) },
      {
        failed: (error) => this.managers.failures.push(`${name}: ${error.message}`),
        layout: { ...AGENT_LAYOUT, ...this.#options.agentLayout },
        serverBootId: `boot ${this.#boots.get(n) ?? 0}`,
        ...this.#options.hostSettings?.(n),
      },
    );
    this.#agents.set(n, agent);
    await this.world.run(agent.start());
  }

  /** Starts the host's server after a loss of power. */
  async bootHost(n: number): Promise<void> {
    this.#boots.set(n, (this.#boots.get(n) ?? 0) + 1);
    this.world.restart(`host-${n}`);
    await this.startHost(n);
  }

  /** Kills the host's agent. Its backends and its kernel continue to run. */
  killAgent(n: number): void {
    this.#agents.delete(n);
    this.world.crash(`host-${n}`, { disk: "process" });
  }

  /** Kills the host's agent and starts another one. The backends continue to run. */
  async restartAgent(n: number): Promise<void> {
    this.#agents.delete(n);
    this.world.restart(`host-${n}`, { disk: "process" });
    await this.startHost(n);
  }

  /** Time in ms after which MUXes avoid a host whose kernel answers for a paused agent. */
  get kernelAnswersMs(): number {
    return this.kernels === null ? 0 : 5_000;
  }

  /** MUXes that were neither killed nor stopped. */
  get liveMuxes(): readonly Mux[] {
    return this.muxes.filter((_, n) => !this.#deadMuxes.has(n));
  }

  get agents(): readonly Agent[] {
    return [...this.#agents.values()];
  }

  // ---- access to components ----

  get clients(): readonly Endpoint[] {
    return this.#fabric.clients;
  }

  get servers(): readonly Endpoint[] {
    return this.#fabric.servers;
  }

  get clientsIpv6(): readonly Endpoint[] {
    return this.#fabric.clientsIpv6;
  }

  get serversIpv6(): readonly Endpoint[] {
    return this.#fabric.serversIpv6;
  }

  /** Sends a packet to the router from outside. */
  async inject(packet: Uint8Array): Promise<void> {
    (await this.injector())(packet);
  }

  /** Returns `inject` as a synchronous function, for callbacks. */
  async injector(): Promise<(packet: Uint8Array) => void> {
    const socket = (this.#outside ??= await this.world.run(this.world.env("outside").datagrams.bind("outside:8000")));
    return (packet) => socket.send(new PacketFramer().frame(packet), this.plan.router);
  }

  /** The nth backend of a host, both counted from 1. */
  backend(host: number, n = 1): Endpoint {
    const before = this.plan.hosts.slice(0, host - 1).reduce((sum, { backends }) => sum + backends.length, 0);
    return this.#fabric.backends[before + n - 1]!; // the plan has this host and backend
  }

  /** One of the backends in the option `agentless`. */
  agentless(dip: string): Endpoint {
    return this.#fabric.servers.find((server) => server.address === dip)!; // the caller names one
  }

  /** Number of MUXes over which the router spreads the VIP. */
  nextHops(vip: string): number {
    return this.#fabric.router.routes(this.nowMs).filter(({ vips }) => vips.includes(address(vip))).length;
  }

  /** Number of packets that the router sent to each MUX. */
  packetsByMux(): readonly number[] {
    return this.#fabric.router.routes(this.nowMs).map(({ packets }) => packets);
  }

  onRouterEvent(listener: (event: RouterEvent) => void): void {
    this.#fabric.onRouterEvent = listener;
  }

  /** The problems that `ananta status` names. */
  async problems(): Promise<readonly string[]> {
    const surveys = this.managers.replicas.map(async ({ nodeId, apiAddress }) => ({
      endpoint: apiAddress,
      answer: await this.managers.call(nodeId, OPERATOR_CLUSTER_STATUS, {}),
      error: null,
    }));
    const { health, problems } = clusterView((await Promise.all(surveys)) as Parameters<typeof clusterView>[0], 0);
    expect(health === "healthy").toBe(problems.length === 0);
    return problems;
  }

  /** Ids of the VIPs in the log. A VIP that was created again has another id. */
  vipIds(): readonly number[] {
    const { state } = this.managers.manager(this.managers.leader() ?? 1);
    return state.objects("Vip", null).map((object) => ("vipId" in object ? object.vipId : 0));
  }

  routerDrops(): Readonly<Record<string, number>> {
    return Object.fromEntries(this.#fabric.router.drops);
  }

  // ---- traffic ----

  /** Opens long-lived connections that send requests from time to time. Their statistics show the results. */
  flows(plan: Partial<FlowPlan> & Pick<FlowPlan, "flows" | "destinations">): FlowGenerator {
    const generator = new FlowGenerator(
      {
        direction: "inbound",
        opensMax: plan.flows,
        opensPerSecond: 500,
        requestIntervalMs: 2_000,
        lifetimeMs: null,
        sources: this.clients,
        ...plan,
      },
      this.world.env("fabric").random.fork(),
    );
    this.#fabric.add(generator);
    return generator;
  }

  /** Calls `tick` of the traffic every few tens of ms. */
  add(traffic: { tick(nowMs: number): void }): void {
    this.#fabric.add(traffic);
  }

  /** Waits until all connections are open and answered, and none is broken. */
  async untilOpen(generator: FlowGenerator, count: number): Promise<void> {
    await this.world.runUntil(() => generator.statistics().answeredOnce === count, 20_000, "all flows are answered");
    expect(generator.statistics()).toMatchObject({ open: count, brokenCount: 0 });
  }

  remove(generator: FlowGenerator): void {
    this.#fabric.remove(generator);
  }

  /** Calls `tap` for every packet that the router forwards, until `untap`. */
  tap(tap: Tap): void {
    this.#taps.add(tap);
  }

  untap(tap: Tap): void {
    this.#taps.delete(tap);
  }

  muxTraffic(): { readonly packets: number; readonly bytes: number } {
    const counters = this.muxes.map((mux) => mux.dataplane.telemetry.counters().received);
    return {
      packets: counters.reduce((sum, { packets }) => sum + packets, 0),
      bytes: counters.reduce((sum, { bytes }) => sum + bytes, 0),
    };
  }

  /** Number of drops by reason, without zeros. */
  muxDrops(): Readonly<Record<string, number>> {
    return dropsOf(this.muxes.map((mux) => mux.dataplane.telemetry.counters()));
  }

  hostDrops(): Readonly<Record<string, number>> {
    const counters = this.agents.map((agent) => agent.dataplane.telemetry.counters());
    const { unknown_encapsulator: unknown = 0, ...others } = dropsOf(counters);
    return unknown > this.#earlyProbes ? { ...others, unknown_encapsulator: unknown - this.#earlyProbes } : others;
  }

  // ---- internals ----

  #identify(): void {
    const paths = [
      ...this.managers.replicas.map(({ nodeId }) => [replicaName(nodeId), `manager/${nodeId}`]),
      ...this.plan.muxes.map(({ name }) => [name, `mux/${name}`]),
      ...this.plan.hosts.map(({ name }) => [name, `host/${name}`]),
      ["operator", "operator/olga"],
      ["client", "operator/carl"],
    ] as const;
    for (const [name = "", path = ""] of paths) {
      const identity = parseIdentity(`spiffe://site/${path}`);
      if (identity !== null) this.world.env(name, { identity });
    }
  }

  #tapRouter(): void {
    const { router } = this.#fabric;
    const forward = router.forward.bind(router);
    router.forward = (packet) => {
      const port = forward(packet);
      if (port !== null && this.#options.firewall?.(packet, port) === true) return null;
      const view = new DataView(packet.buffer, packet.byteOffset, packet.byteLength);
      if (hostProbeAt(view, 0, packet.length) >= 0)
        return port?.kind === "host" && this.#withoutProbes.has(port.name) ? null : port;
      if (port !== null) for (const tap of this.#taps) tap(packet, port);
      return port;
    };
  }

  async #startMux(n: number): Promise<void> {
    const planned = this.plan.muxes[n]!;
    const { keepsMuxViews, tunnel, ipv4Muxes, muxLayout } = this.#options;
    const settings = {
      dataFolder: keepsMuxViews === true ? `/data/${planned.name}` : null,
      ipv6: ipv4Muxes?.includes(n + 1) !== true,
      ...given({ tunnel: tunnel?.() }),
    };
    const mux = this.createMux(this.world.env(planned.name), planned, settings, {
      layout: { ...MUX_LAYOUT, ...muxLayout },
    });
    this.muxes.push(mux);
    await this.world.run(mux.start());
  }
}

function dropsOf(snapshots: readonly CounterSnapshot[]): Record<string, number> {
  const sums: Record<string, number> = {};
  for (const { drops } of snapshots)
    for (const [reason, count] of Object.entries(drops)) if (count > 0) sums[reason] = (sums[reason] ?? 0) + count;
  return sums;
}

export const destination = (vip: string, port: number): { readonly address: IpAddress; readonly port: Port } => ({
  address: address(vip),
  port: port as Port,
});
