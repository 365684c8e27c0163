/**
 * Carries packets of real network interfaces: the uplink, and one interface for each backend or bridge with backends.
 *
 *     packet --> tc program --> offloaded and pending flows: translated and forwarded at once
 *                    `--> tap device --> pipeline --> a backend's interface, or the routes to the wire
 *
 * The server's network may change at any time. `#check` reconciles it after each change that the kernel announces, and
 * once a second, because other software may change the attached programs. When the agent exits, its programs stay
 * attached and keep forwarding, and no packet leaves with a backend's own address.
 */
import { familyOf } from "../../lib/core/address.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { CarrierPlan } from "../../lib/dataplane/carried-flows.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { KernelPorts } from "../../lib/dataplane/kernel-ports.js";
import type { KernelFlows } from "../../lib/dataplane/offloaded-flow.js";
import { HOST_LINK, PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { CarriedFlows } from "../kernel/carried-flows.js";
import { HostPrograms, removeHostPrograms } from "../kernel/host-programs.js";
import { HostRouteMaps } from "../kernel/host-route-maps.js";
import { FlowMaps } from "../kernel/flow-maps.js";
import { NewConnections } from "../kernel/new-connections.js";
import { FROM_SERVER, FROM_WIRE, PacketLog } from "../kernel/packet-log.js";
import { PortTables } from "../kernel/port-tables.js";
import { type HookKind, hookKind } from "../../lib/linux/bpf/tc-hook.js";
import { LocatorPublisher } from "../../lib/linux/local-locators.js";
import { HostNetwork } from "../../lib/linux/network/host-network.js";
import { interfaceIndex } from "../kernel/network/interfaces.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { cutSegments, isTunnelOfSegments } from "../../lib/linux/ports/cut-segments.js";
import {
  isOfTcp,
  NO_LOSSES,
  NOT_CUT,
  type Port,
  type PortLosses,
  type Segmentation,
} from "../../lib/linux/ports/port.js";
import { WirePort } from "../kernel/ports/wire-port.js";
import { addressWords } from "../../lib/packet/address-words.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { DipConfig, LinuxIoConfig } from "../config.js";
import type { PacketTap } from "../dataplane/mirrors/mirrors.js";
import type { Roster } from "../discovery/roster.js";
import { addressFlags } from "./address-flags.js";
import { CheckSchedule } from "./check-schedule.js";
import type { DipsOfPort } from "./dips-of-port.js";
import { FloatingVips } from "./floating-vips.js";
import { HostRoutes, muxesIn, type RoutePlan } from "./host-routes.js";
import {
  InterfaceProblems,
  backendProblem,
  tapProblem,
  uncheckedMembers,
  uncheckedProblem,
  uplinkProblem,
} from "./interface-problems.js";
import { LoggedPackets } from "../kernel/logged-packets.js";
import { BackendPaths } from "./backend-paths.js";
import { BackendTaps } from "./backend-taps.js";
import { hasOwnTunnels, TunnelledVips } from "./own-tunnels.js";
import type { PacketIo, PacketIoCounters } from "./packet-io.js";
import { Quarantine } from "./quarantine.js";
import { type ServedInterface, ServedInterfaces } from "./served-interfaces.js";
import { ServerCarrier } from "./server-carrier.js";
import { serverNics, ReplyPaths } from "./reply-paths.js";
import { wantedInterfaces } from "./wanted-interfaces.js";

const SEGMENTS = { packets: 256, bytes: 1 << 20 };
/** Time in ms after which the agent exits if its uplink exists but cannot be set up. */
const GIVE_UP_MS = 10_000;

const STOPPED = "the agent has stopped";

export interface LinuxIoOptions {
  /** Names or addresses of the Managers. This server always reaches them with its own address. */
  readonly managers: readonly string[];
  readonly config: LinuxIoConfig;
  readonly dips: readonly DipConfig[];
  readonly clock: Clock;
  readonly log: Log;
  /** Called if the agent cannot recover. The process must then end. */
  readonly failed?: (error: AnantaError) => void;
  /** Called when the uplink has another IPv4 address instead of the former one. */
  readonly addressChanged?: (address: IpAddress) => void;
  /** True if `setRoster` will be called. Until then, an earlier agent's nftables rules stay in force. */
  readonly expectsRoster?: boolean;
  /** See `AgentConfig`. */
  readonly carrierAddresses?: readonly IpAddress[];
  /** Default: the better kind that the kernel supports. */
  readonly hooks?: HookKind;
}

export class LinuxIo implements PacketIo {
  readonly kernel: KernelFlows | null;
  readonly kernelPorts: KernelPorts | null;
  readonly kernelSources: CarriedFlows;
  cutsSegments = false;
  mtuBytes: number;
  /** Why the agent cannot serve; null: it can. */
  problem: string | null = "the interfaces are not open yet";
  readonly #options: LinuxIoOptions;
  readonly #network = HostNetwork.shared;
  readonly #programs: HostPrograms;
  readonly #flowMaps: FlowMaps;
  readonly #log: PacketLog;
  readonly #logged: LoggedPackets;
  readonly #routes: HostRoutes;
  readonly #routeMaps: HostRouteMaps;
  readonly #wire: WirePort;
  readonly #interfaces: ServedInterfaces;
  readonly #replyPaths: ReplyPaths;
  readonly #quarantine: Quarantine;
  readonly #problems: InterfaceProblems;
  readonly #checks: CheckSchedule;
  readonly #locators = new LocatorPublisher();
  readonly #vips = new TunnelledVips();
  readonly #floating = new FloatingVips();
  readonly #carrier: ServerCarrier;
  readonly #taps = new BackendTaps();
  readonly #segments = new PacketBatch(SEGMENTS);
  readonly #dipIds = new Map<DipConfig, DipId>();
  readonly #paths: BackendPaths;
  readonly #lost: PortLosses = { ...NO_LOSSES };
  /** Segmentation of the packet that the pipeline is handling. */
  #how = NOT_CUT;
  #dips: readonly DipConfig[];
  #plan: RoutePlan | null | undefined;
  #muxes = muxesIn([]);
  #unchecked: ReadonlySet<DipId> = new Set();
  #ownAddress: IpAddress;
  /** Last content written to the eBPF map `addresses`, as text, to detect changes. */
  #addresses = "";
  #receive: (batch: PacketBatch) => void = () => undefined;
  #unwatch: (() => void) | null = null;
  /** Time in ms since which setting up the uplink has been failing; null: it works. */
  #refusedSinceMs: number | null = null;
  #unknownNic = 0;

  /** Throws FAILED_PRECONDITION if the uplink does not exist, or if another agent uses it. */
  constructor(options: LinuxIoOptions) {
    const { config, dips, managers, clock, log, hooks = hookKind(), expectsRoster = false } = options;
    const network = this.#network;
    this.#options = options;
    this.#checks = new CheckSchedule(clock, () => this.#check());
    this.#dips = dips;
    this.#ownAddress = config.ownAddress;
    this.mtuBytes = config.mtuBytes;
    const uplink = interfaceIndex(config.interface);
    if (uplink === 0) throw new AnantaError("FAILED_PRECONDITION", `there is no interface ${config.interface}`);
    const programs = new HostPrograms(uplink, hooks);
    this.#programs = programs;
    this.#flowMaps = new FlowMaps(programs, new NewConnections(programs.maps));
    const portTables = new PortTables(programs.maps, this.#flowMaps);
    if (!config.fast) {
      portTables.takeFormer();
      this.#flowMaps.forgetAll();
    }
    this.kernel = config.fast ? this.#flowMaps : null;
    this.kernelPorts = config.fast ? portTables : null;
    this.kernelSources = new CarriedFlows(programs.maps, () => this.#flowMaps.flush());
    this.#carrier = new ServerCarrier(network, options.carrierAddresses ?? []);
    this.#log = new PacketLog(programs.maps);
    this.#logged = new LoggedPackets(this.#log, (index) => {
      if (index === FROM_SERVER) return this.#replyPaths.server?.dips;
      const served = this.#interfaces.atIndex(index);
      return served?.side === "wire" ? null : served?.dips; // programs of older agents log the uplink's index
    });
    this.#routes = new HostRoutes({ config, network, clock, log, changed: () => this.#checkSoon() });
    this.#routeMaps = new HostRouteMaps(programs.maps);
    this.#wire = new WirePort(
      () => clock.nowMs(),
      (batch, how, from) => {
        const dips = from === FROM_WIRE ? null : this.#interfaces.atIndex(from)?.dips;
        if (dips === undefined) this.#unknownNic += batch.count;
        else this.#take(batch, how, dips);
      },
    );
    this.#quarantine = new Quarantine(clock, log);
    this.#problems = new InterfaceProblems(log);
    this.#interfaces = new ServedInterfaces({ programs, network, log, closing: (served) => this.#closing(served) });
    this.#replyPaths = new ReplyPaths({
      maps: programs.maps,
      hooks,
      network,
      managers,
      clock,
      log,
      expectsRoster,
      dipIds: this.#dipIds,
      opened: ({ port, routed }) => port.start((batch, how) => this.#take(batch, how, routed)),
      closing: ({ port }) => this.#release(port),
    });
    this.#paths = new BackendPaths({
      uplink: config.interface,
      network,
      dipIds: this.#dipIds,
      interfaces: this.#interfaces,
      replyPaths: this.#replyPaths,
      flowMaps: this.#flowMaps,
      floating: this.#floating,
    });
  }

  get counters(): PacketIoCounters {
    const ports = this.#interfaces.all.map(({ backends }) => backends);
    for (const it of [...ports, this.#replyPaths.server?.routed, this.#wire, this.#routeMaps]) it?.takeLost(this.#lost);
    return { badFrames: 0, unknownNic: this.#unknownNic, unreported: this.#log.missed, lost: { ...this.#lost } };
  }

  get neighbourSources(): ReadonlyMap<IpAddress, IpAddress> {
    return this.#replyPaths.neighbourSources;
  }

  get carrierPlan(): CarrierPlan {
    return this.#carrier.plan;
  }

  serverAddresses(): readonly IpAddress[] {
    return this.#carrier.addresses(this.#dips);
  }

  get unroutedSubnets(): readonly string[] {
    return this.#plan?.unrouted ?? [];
  }

  warnings(): readonly string[] {
    return [
      ...(this.#plan?.warnings ?? []),
      ...this.#replyPaths.egress.warnings(),
      ...this.#floating.warnings(),
      ...this.#carrier.warnings(),
      ...this.#vips.warnings(() => this.#network.view.links),
    ];
  }

  connect(dip: DipConfig, dipId: DipId): void {
    this.#paths.connect(dip, dipId);
    if (dip.routed === true) this.#replyPaths.egress.changed();
  }

  setRoster(roster: Roster): void {
    this.#replyPaths.egress.setRoster(roster);
  }

  setDips(dips: readonly DipConfig[]): void {
    this.#dips = dips;
    this.#plan = null;
    this.#paths.disconnect((dip) => !dips.includes(dip));
    this.#flowMaps.flush();
    if (this.#unwatch !== null) this.#check();
  }

  /** Rejects with FAILED_PRECONDITION if the uplink refuses the programs. */
  start(receive: (batch: PacketBatch) => void): Promise<void> {
    this.#receive = receive;
    try {
      this.#programs.serveTap(this.#wire.tap);
      this.#routeMaps.setTap(this.#wire.tap.index);
      this.#unwatch = this.#network.watch(() => this.#checkSoon());
      if (this.#programs.tookOver) this.#paths.connectAhead();
      this.#check();
      if (this.#refusedSinceMs !== null) throw new AnantaError("FAILED_PRECONDITION", this.problem ?? "");
    } catch (caught) {
      this.stop();
      return Promise.reject(AnantaError.from(caught));
    }
    // Detach the programs of backends that were removed while no agent was running.
    const names = new Set(this.#dips.map(({ nic }) => nic));
    removeHostPrograms((name) => !names.has(name) && this.#interfaces.named(name) === undefined);
    return Promise.resolve();
  }

  catchUp(track: (batch: PacketBatch, ageMs: number) => void): void {
    this.#logged.pass(track);
  }

  fit(flows: number): void {
    this.#replyPaths.fit(this.kernel === null ? Infinity : flows); // only offloaded flows survive the loss of an entry
  }

  tablesChanged(changed: Iterable<HostItem>): void {
    const items = [...changed];
    this.#replyPaths.setItems(items);
    this.#unchecked = uncheckedMembers(items);
    const muxes = muxesIn(items);
    if (!isEqual(muxes, this.#muxes)) this.#checkSoon();
    this.#muxes = muxes;
    const hasNewTunnelled =
      this.#vips.follow(items) && this.#unwatch !== null && hasOwnTunnels(this.#network.view.links);
    const hasOtherCarried = this.#carrier.follow(items, this.#dips);
    if (hasOtherCarried) this.#plan = null;
    if ((this.#floating.follow(items) || hasNewTunnelled || hasOtherCarried) && this.#unwatch !== null) this.#check();
  }

  /** See `PacketIo.tap`. Only backends behind an interface get a tap, not this server itself. */
  tap(dipIds: readonly DipId[]): ReadonlyMap<DipId, PacketTap> {
    return this.#taps.update(this.#paths.tap(dipIds));
  }

  send(batch: PacketBatch): void {
    if (this.problem === STOPPED) return;
    for (let index = 0; index < batch.count; index++) {
      const link = batch.links[index]!; // index < count
      const port = link === WIRE_LINK ? this.#wire : this.#paths.portOf(link);
      if (port === undefined) {
        if (link !== HOST_LINK) this.#lost.no_route++; // packets to `HOST_LINK` were consumed, not lost
        continue;
      }
      if (isTunnelOfSegments(batch, index, this.#how)) this.#sendCut(port, batch, index);
      else port.send(batch, index, this.#how);
    }
  }

  stop(): void {
    if (this.problem === STOPPED) return;
    this.problem = STOPPED;
    this.#unwatch?.();
    this.#unwatch = null;
    this.#checks.stop();
    this.#routes.stop();
    this.#quarantine.stop();
    this.#replyPaths.stop();
    this.#interfaces.stop();
    this.#routeMaps.setTap(0);
    this.#wire.tap.close();
    this.#locators.close();
  }

  // ---- packets ----

  /** `dips`: null if the packets come from the wire. */
  #take(batch: PacketBatch, how: Segmentation, dips: Pick<DipsOfPort, "link"> | null): void {
    if (dips !== null) this.#unknownNic += dips.link(batch);
    if (dips !== null && this.cutsSegments && how.kind !== 0) {
      if (!cutSegments(batch, 0, how, this.#segments)) this.#lost.not_rewritten++;
      this.#receive(this.#segments);
      this.#segments.clear();
      return;
    }
    batch.segmentBytes = isOfTcp(how) ? how.segmentBytes : 0;
    this.#how = how;
    this.#receive(batch);
    this.#how = NOT_CUT;
  }

  #sendCut(port: Port, batch: PacketBatch, index: number): void {
    const segments = this.#segments;
    if (!cutSegments(batch, index, this.#how, segments)) this.#lost.not_rewritten++;
    for (let each = 0; each < segments.count; each++) port.send(segments, each, NOT_CUT);
    segments.clear();
  }

  // ---- the server's network ----

  #checkSoon(): void {
    if (this.#unwatch !== null) this.#checks.soon();
  }

  #check(): void {
    const { config, clock } = this.#options;
    const startMs = clock.nowMs();
    this.#network.refresh();
    if (this.#unwatch !== null) this.#checks.later();
    if (!this.#restoreTaps()) return;
    const refusals = new Map<string, string>();
    const attempt = <Result>(name: string, what: string, step: () => Result): Result | undefined => {
      try {
        return step();
      } catch (caught) {
        refusals.set(name, `${what}: ${AnantaError.from(caught).message}`);
        return undefined;
      }
    };
    const uplink = this.#interfaces.linkOf(config.interface);
    // Addresses and routes come before the programs, which would drop packets without them.
    attempt(config.interface, "the addresses cannot be set", () => this.#updateAddresses(uplink));
    if (this.#checks.includesRoutes() || !this.#plan || uplink === null)
      this.#plan = uplink && attempt(config.interface, "the routes cannot be set", () => this.#updateRoutes(uplink));
    const plan = this.#plan;
    const own = this.#dips.filter(({ nic }) => nic === null);
    attempt(config.interface, "this server itself cannot be served", () => this.#replyPaths.keepServer(own, uplink));
    const wires = plan?.otherWires ?? this.#interfaces.all.filter(({ side }) => side === "wire");
    const wanted = wantedInterfaces(config.interface, wires, this.#dips);
    for (const [name, refusal] of this.#interfaces.keep(wanted)) refusals.set(name, refusal);
    attempt("bridges", "a bridge cannot be served", () =>
      this.#replyPaths.keepBridges(this.#interfaces.all, this.#dips),
    );
    // Create the quarantine's nftables table only once the uplink is set up, so that a failed start leaves none.
    if (this.#quarantine.hasBegun || !refusals.has(config.interface))
      this.#quarantine.keep(config.interface, this.#dips, this.#interfaces.all);
    this.#paths.connectAll();
    if (uplink !== null) this.#followUplink(uplink);
    this.#report(uplink, plan?.problem ?? null, refusals);
    this.#checks.tookMs = clock.nowMs() - startMs;
  }

  /** Sets the tap devices up. Returns false if one was deleted: programs have its index, so the agent must exit. */
  #restoreTaps(): boolean {
    const { view } = this.#network;
    const gone = this.#wire.tap.restore(view) ?? this.#replyPaths.server?.port.tap.restore(view) ?? null;
    if (gone === null) return true;
    this.problem = `the agent's device ${gone} was deleted`;
    this.#options.failed?.(new AnantaError("FAILED_PRECONDITION", this.problem));
    return false;
  }

  #updateAddresses(uplink: Link | null): void {
    const { config } = this.#options;
    const { view } = this.#network;
    const neighbourSources = this.#replyPaths.keepNeighbourSources(this.#dips, uplink).values();
    const own = addressFlags(this.#dips, config.gateways, neighbourSources, (name) => {
      const index = this.#interfaces.linkOf(name)?.index ?? 0;
      return view.addressesAt(index).map(({ address }) => address);
    });
    const flags = this.#floating.addTo(hasOwnTunnels(view.links) ? this.#vips.addTo(own) : own);
    const all = this.#carrier.addTo(flags);
    const name = uplink?.name ?? config.interface;
    const text = [name, this.#carrier.keptFlags, ...all].join();
    if (text === this.#addresses) return;
    this.#programs.setAddresses(all, this.#carrier.keptFlags);
    this.#locators.publish({ interface: name, locators: [...new Set(this.#dips.map(({ locator }) => locator))] });
    this.#addresses = text;
  }

  #updateRoutes(uplink: Link): RoutePlan {
    const behind = this.#dips.filter(({ nic }) => nic !== this.#options.config.interface);
    const names = [...new Set(behind.flatMap(({ nic }) => nic ?? []))];
    const plan = this.#routes.plan({
      uplink,
      backendInterfaces: new Set(names.flatMap((name) => this.#interfaces.linkOf(name)?.index ?? [])),
      locators: behind.map(({ locator }) => locator),
      ...this.#muxes,
      needsIpv6: this.#carrier.hasIpv6 || this.#dips.some(({ address }) => familyOf(address) === "ipv6"),
      serverNics: serverNics(this.#network.view, this.#dips),
    });
    this.#routeMaps.replace(plan);
    this.#carrier.update(this.#dips);
    return plan;
  }

  #followUplink(uplink: Link): void {
    const { config, log, addressChanged } = this.#options;
    const mtuBytes = Math.min(uplink.mtuBytes, config.given?.mtu ?? Infinity);
    if (mtuBytes !== this.mtuBytes) log.info("the interface has another MTU", { interface: uplink.name, mtuBytes });
    this.mtuBytes = mtuBytes;
    const { ipv4 = [], ipv6 = [] } = this.#network.view.facts(uplink.index) ?? {};
    this.#wire.sources = { ipv4: addressWords(ipv4[0] ?? ""), ipv6: addressWords(ipv6[0] ?? "") };
    const address = ipv4[0];
    if (address === undefined || ipv4.includes(this.#ownAddress)) return;
    log.info("the interface has another address", { interface: uplink.name, address, before: this.#ownAddress });
    this.#ownAddress = address;
    queueMicrotask(() => addressChanged?.(address)); // deferred: the callback may start another check
  }

  /** Logs problems, sets `problem`, and calls `failed` once the uplink's setup has failed for `GIVE_UP_MS`. */
  #report(uplink: Link | null, routeProblem: string | null, refusals: ReadonlyMap<string, string>): void {
    const { config, clock, failed } = this.#options;
    const ofUplink = uplinkProblem(config.interface, uplink, this.#network.view, this.#dips) ?? routeProblem;
    const problems = new Map<string, string | null>();
    for (const name of new Set([config.interface, ...this.#dips.flatMap(({ nic }) => nic ?? [])])) {
      const mtuBytes = name === config.interface ? Infinity : this.mtuBytes;
      problems.set(name, backendProblem(name, this.#interfaces.linkOf(name), mtuBytes));
    }
    const ofTaps = tapProblem([this.#wire.tap, this.#replyPaths.server?.port.tap], this.#network);
    if ((ofUplink ?? ofTaps) !== null) problems.set(config.interface, ofUplink ?? ofTaps);
    this.#problems.report(new Map([...problems, ...refusals]));
    const refusal = refusals.get(config.interface);
    const unchecked = [...this.#dipIds].flatMap(([dip, dipId]) => (this.#unchecked.has(dipId) ? [dip] : []));
    const ofBackends =
      this.#replyPaths.egress.problem ?? uncheckedProblem(unchecked, (nic) => this.#interfaces.linkOf(nic));
    this.problem = refusal ?? ofUplink ?? ofTaps ?? [...refusals.values()][0] ?? ofBackends;
    this.#refusedSinceMs = refusal === undefined ? null : (this.#refusedSinceMs ?? clock.nowMs());
    if (refusal !== undefined && clock.nowMs() - this.#refusedSinceMs! >= GIVE_UP_MS)
      failed?.(new AnantaError("FAILED_PRECONDITION", refusal));
  }

  #closing({ backends }: ServedInterface): void {
    if (backends === null) return;
    this.#taps.closePort(backends);
    this.#release(backends);
  }

  #release(port: Port & { takeLost(losses: PortLosses): void }): void {
    port.takeLost(this.#lost);
    this.#paths.release(port);
  }
}
