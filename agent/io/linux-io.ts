/**
 * Carries packets of real network interfaces: the uplink, and one interface for each machine or bridge with machines.
 *
 *     packet --> packet socket --> pipeline --> packet socket of another interface
 *         `----> tc program: forwards known flows at once, and drops packets for the kernel that only the agent handles
 *
 * The interfaces are checked once a second, because machines come and go, and other software may change the attached
 * programs. When the agent ends, its programs stay: known flows go on, and no packet leaves with a machine's own
 * address.
 */
import { familyOf } from "../../core/address.js";
import type { DipId, IpAddress } from "../../core/brands.js";
import { AnantaError } from "../../core/errors.js";
import type { KernelFlows } from "../../dataplane/known-flow.js";
import type { HostItem } from "../../dataplane/host-items.js";
import { PacketBatch, WIRE_LINK } from "../../dataplane/packet-batch.js";
import { cutSegments, isTunnelOfSegments } from "../../linux/ports/cut-segments.js";
import { HostPrograms, removeHostPrograms, type Side } from "../../linux/bpf/host-programs.js";
import {
  addressesOf,
  interfaceIndex,
  interfaceName,
  interfaceNames,
  isBridge,
  isUp,
  mtuOf,
  serverAddresses,
} from "../../linux/network/interfaces.js";
import { HostNetwork } from "../../linux/network/host-network.js";
import { KnownFlows } from "../../linux/bpf/known-flows.js";
import { OwnDestinations } from "../../linux/network/local-destinations.js";
import { LocalPort, removeLocalPrograms } from "../../linux/ports/local-port.js";
import { NewConnections } from "../../linux/bpf/new-connections.js";
import { PacketPort } from "../../linux/ports/packet-port.js";
import { NOT_CUT } from "../../linux/ports/packet-socket.js";
import { isOfTcp, type Port, type Segmentation } from "../../linux/ports/port.js";
import { addAddresses, removeAddresses } from "../../linux/network/own-addresses.js";
import { type HookKind, hookKind } from "../../linux/bpf/tc-hook.js";
import { addressWords } from "../../packet/address-words.js";
import type { Clock, Log, Timer } from "../../runtime/env.js";
import type { DipConfig, LinuxIoConfig } from "../config.js";
import type { PacketTap } from "../dataplane/mirrors/mirrors.js";
import { RESERVED_ADDRESSES } from "../dataplane/reserved.js";
import { addressFlags } from "./address-flags.js";
import { DipsOfPort } from "./dips-of-port.js";
import { LocalServer } from "./local-server.js";
import { LoggedPackets } from "./logged-packets.js";
import { MachineTaps, type TapPlace } from "./machine-taps.js";
import type { PacketIo, PacketIoCounters } from "./packet-io.js";

const BATCH = { packets: 256, bytes: 1 << 20 };
/** Maximum number of batches read from one port before the other ports are read. */
const BATCHES_MAX = 16;
const CHECK_MS = 1_000;

/** Interface whose packets this agent reads. */
interface ServedInterface {
  readonly name: string;
  readonly index: number;
  readonly side: Side;
  readonly port: PacketPort;
  readonly dips: DipsOfPort;
}

export interface LinuxIoOptions {
  /** Names or addresses of the Managers. This server always reaches them with its own address. */
  readonly managers: readonly string[];
  readonly config: LinuxIoConfig;
  readonly dips: readonly DipConfig[];
  readonly clock: Clock;
  readonly log: Log;
  /** Default: the better kind that the kernel supports. */
  readonly hooks?: HookKind;
}

export class LinuxIo implements PacketIo {
  readonly kernel: KernelFlows | null;
  cutsSegments = false;
  readonly #config: LinuxIoConfig;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #programs: HostPrograms;
  readonly #known: KnownFlows;
  readonly #connections: NewConnections;
  readonly #logged: LoggedPackets;
  readonly #batch = new PacketBatch(BATCH);
  readonly #segments = new PacketBatch(BATCH);
  readonly #how: Segmentation = { kind: 0, segmentBytes: 0 };
  #dips: readonly DipConfig[];
  readonly #dipIds = new Map<DipConfig, DipId>();
  /** Open interfaces by name, including the uplink. */
  readonly #interfaces = new Map<string, ServedInterface>();
  /** The same interfaces by index. */
  readonly #atIndex = new Map<number, ServedInterface>();
  readonly #portOf = new Map<number, Port>();
  readonly #taps = new MachineTaps();
  #tapped: ReadonlySet<Port> = new Set();
  readonly #managers: readonly string[];
  readonly #hooks: HookKind;
  /** Null if no DIP is this server itself. */
  #server: LocalServer | null = null;
  /** True if interfaces may have programs for this server itself. Null: an earlier agent may have left some. */
  #servesServer: boolean | null = null;
  #items: readonly HostItem[] = [];
  readonly #used = new Set<Port>();
  /** Last reported problem of each interface, so that each problem is logged once. */
  readonly #reported = new Map<string, string>();
  #addresses = "";
  #receive: (batch: PacketBatch) => void = () => undefined;
  #timer: Timer | null = null;
  #unknownNic = 0;
  #lost = 0;

  /** Throws FAILED_PRECONDITION if the uplink does not exist, or if another agent uses it. */
  constructor({ config, dips, managers, clock, log, hooks = hookKind() }: LinuxIoOptions) {
    this.#managers = managers;
    this.#hooks = hooks;
    this.#config = config;
    this.#dips = dips;
    this.#clock = clock;
    this.#log = log;
    const uplink = interfaceIndex(config.interface);
    if (uplink === 0) throw new AnantaError("FAILED_PRECONDITION", `there is no interface ${config.interface}`);
    this.#programs = new HostPrograms(uplink, hooks);
    this.#connections = new NewConnections(this.#programs.connectionMaps);
    this.#logged = new LoggedPackets(this.#connections, this.#atIndex);
    this.#known = new KnownFlows(this.#programs, this.#router(uplink), this.#connections);
    if (!config.fast) {
      this.#known.forgetAll();
      this.#connections.stop();
    }
    this.kernel = config.fast ? this.#known : null;
  }

  get counters(): PacketIoCounters {
    for (const { port } of this.#interfaces.values()) this.#lost += port.takeLost();
    this.#lost += this.#server?.port.takeLost() ?? 0;
    return { badFrames: 0, unknownNic: this.#unknownNic, lost: this.#lost };
  }

  connect(dip: DipConfig, dipId: DipId): void {
    this.#dipIds.set(dip, dipId);
    this.#connect(dip);
  }

  setDips(dips: readonly DipConfig[]): void {
    const before = this.#dips;
    this.#dips = dips;
    this.#server?.setDips(dips.filter(({ nic }) => nic === null));
    for (const dip of before) {
      const dipId = this.#dipIds.get(dip);
      if (dips.includes(dip) || dipId === undefined) continue;
      this.#known.disconnect(dipId);
      this.#portOf.delete(dipId);
      (dip.nic === null ? this.#server?.dips : this.#interfaces.get(dip.nic)?.dips)?.delete(dipId);
      if (dip.nic !== null)
        this.#interfaces.get(dip.nic)?.port.setNeighbour(dipId, familyOf(dip.address) === "ipv6", null);
      this.#dipIds.delete(dip);
    }
    this.#check();
  }

  start(receive: (batch: PacketBatch) => void): Promise<void> {
    this.#receive = receive;
    const wanted = this.#names();
    removeHostPrograms((name) => !wanted.has(name)); // programs for machines that left while no agent was running
    this.#check();
    this.#scheduleCheck();
    return Promise.resolve();
  }

  catchUp(track: (batch: PacketBatch, ageMs: number) => void): void {
    this.#logged.pass(track);
  }

  tablesChanged(items: Iterable<HostItem>): void {
    this.#items = [...items];
    this.#server?.setItems(this.#items);
  }

  /** Machines behind an interface have a tap. This server itself has none. */
  tap(dipIds: readonly DipId[]): ReadonlyMap<DipId, PacketTap> {
    const places = new Map<DipId, TapPlace>();
    for (const [{ nic, address }, dipId] of this.#dipIds) {
      const served = nic === null || !dipIds.includes(dipId) ? undefined : this.#interfaces.get(nic);
      if (served === undefined) continue;
      const { index, port, side } = served;
      places.set(dipId, { index, port, machine: side === "bridge" ? addressWords(address) : null });
    }
    this.#tapped = new Set([...places.values()].map(({ port }) => port));
    this.#connectAllKnown();
    return this.#taps.update(places);
  }

  send(batch: PacketBatch): void {
    const uplink = this.#interfaces.get(this.#config.interface)?.port;
    for (let index = 0; index < batch.count; index++) {
      const link = batch.links[index]!; // index < count
      const port = link === WIRE_LINK ? uplink : this.#portOf.get(link);
      if (port === undefined) continue; // the agent has handled a packet to the host itself, or the DIP has no port
      if (isTunnelOfSegments(batch, index, this.#how)) this.#sendCut(port, batch, index);
      else port.send(batch, index, this.#how);
      this.#used.add(port);
    }
    for (const port of this.#used) port.flush();
    this.#used.clear();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#closeServer();
    this.#taps.update(new Map());
    for (const { port } of this.#interfaces.values()) port.close();
    this.#interfaces.clear();
    this.#atIndex.clear();
    this.#portOf.clear();
  }

  // ---- packets ----

  #read({ port, dips, side }: Pick<ServedInterface, "dips" | "side"> & { readonly port: Port }): void {
    const batch = this.#batch;
    for (let left = BATCHES_MAX; left > 0 && port.receive(batch, WIRE_LINK, this.#how) > 0; left--) {
      if (side !== "wire") this.#unknownNic += dips.link(batch);
      batch.segmentBytes = isOfTcp(this.#how) ? this.#how.segmentBytes : 0;
      if (side !== "wire" && this.cutsSegments && this.#how.kind !== 0) this.#receiveCut(batch);
      else this.#receive(batch);
      batch.clear();
    }
    this.#how.kind = 0;
  }

  /** Cuts the super-packet in the batch into segments, and passes them on. */
  #receiveCut(batch: PacketBatch): void {
    const segments = this.#segments;
    if (!cutSegments(batch, 0, this.#how, segments)) this.#lost++;
    this.#how.kind = 0;
    this.#receive(segments);
    segments.clear();
  }

  #sendCut(port: Port, batch: PacketBatch, index: number): void {
    const segments = this.#segments;
    if (!cutSegments(batch, index, this.#how, segments)) this.#lost++;
    for (let each = 0; each < segments.count; each++) port.send(segments, each, NOT_CUT);
    segments.clear();
  }

  // ---- interfaces ----

  #scheduleCheck(): void {
    this.#timer = this.#clock.setTimer(CHECK_MS, () => {
      this.#scheduleCheck();
      this.#check();
    });
  }

  /** Names of the interfaces to read. */
  #names(): ReadonlySet<string> {
    return new Set([this.#config.interface, ...this.#dips.flatMap(({ nic }) => (nic === null ? [] : [nic]))]);
  }

  #check(): void {
    const wanted = this.#names();
    for (const served of this.#interfaces.values()) if (!wanted.has(served.name)) this.#close(served);
    try {
      this.#checkServer();
    } catch (caught) {
      const { interface: uplink } = this.#config;
      this.#report(uplink, `this server itself cannot be served: ${AnantaError.from(caught).message}`);
    }
    // comes first: without the addresses a program would drop packets of a machine to its gateway
    this.#updateAddresses();
    for (const name of wanted) {
      try {
        this.#checkInterface(name);
      } catch (caught) {
        this.#report(name, `${name} cannot be served: ${AnantaError.from(caught).message}`);
      }
    }
    this.#connectAllKnown();
  }

  /** Attaches to this server's own network stack while one of its addresses is a DIP. */
  #checkServer(): void {
    const own = this.#dips.filter(({ nic }) => nic === null);
    const index = interfaceIndex(this.#config.interface); // 0: the interface is missing or renamed; its programs stay
    if (own.length === 0 && this.#servesServer !== false) {
      this.#closeServer();
      removeLocalPrograms(RESERVED_ADDRESSES);
      this.#servesServer = false;
      for (const { name, side } of this.#interfaces.values())
        if (side !== "wire") addAddresses(name, this.#addressesForMachines());
    }
    if (own.length === 0 || index === 0) return;
    this.#servesServer = true;
    if (this.#server?.port.uplink !== index) this.#openServer(own);
    else if (this.#server.port.restore())
      this.#log.warn("programs for this server itself were changed, and are attached again");
  }

  /**
   * Reserved addresses that the kernel answers for at machines' interfaces. If the server itself is a DIP, these are
   * IPv6 addresses only: with IPv4 the kernel would treat packets from and to its own addresses as its own.
   */
  #addressesForMachines(): readonly IpAddress[] {
    return RESERVED_ADDRESSES.filter((address) => this.#servesServer !== true || familyOf(address) === "ipv6");
  }

  #openServer(own: readonly DipConfig[]): void {
    this.#closeServer();
    const ofMachines = this.#addressesForMachines();
    for (const name of interfaceNames())
      removeAddresses(
        name,
        RESERVED_ADDRESSES.filter((address) => !ofMachines.includes(address)),
      );
    const port = new LocalPort({
      uplink: this.#config.interface,
      maps: this.#programs.maps,
      reserved: RESERVED_ADDRESSES,
      network: HostNetwork.shared,
      hooks: this.#hooks,
    });
    const server = new LocalServer({ clock: this.#clock, port, destinations: new OwnDestinations(this.#managers) });
    this.#server = server;
    server.setDips(own);
    server.setItems(this.#items);
    void server.start();
    for (const dip of own) this.#connect(dip);
    port.start(() => {
      this.#read({ port, dips: server.dips, side: "cable" });
    });
    this.#log.info("this server itself is served", { addresses: own.map(({ address }) => address).join() });
  }

  #closeServer(): void {
    if (this.#server === null) return;
    this.#lost += this.#server.port.takeLost();
    this.#server.stop();
    this.#server.port.close();
    this.#server = null;
  }

  #checkInterface(name: string): void {
    const index = interfaceIndex(name);
    const served = this.#interfaces.get(name);
    if (served === undefined) {
      if (index === 0) this.#report(name, `there is no interface ${name}: its machines get no packets until there is`);
      else this.#open(name, index);
      return;
    }
    if (index === served.index) {
      this.#checkPrograms(served);
      if (!isUp(name)) this.#report(name, `${name} is down`);
      else if (served.side === "wire" && !addressesOf(name).includes(this.#config.ownAddress))
        this.#report(name, `${name} has lost the address ${this.#config.ownAddress}`);
      else if (served.side !== "wire" && mtuOf(name) > this.#config.mtuBytes)
        this.#report(
          name,
          `${name} takes packets of ${mtuOf(name)} bytes, ${this.#config.interface} only ${this.#config.mtuBytes}: longer datagrams ` +
            `of its machines are lost; ip link set ${name} mtu ${this.#config.mtuBytes}`,
        );
      else this.#report(name, "");
      return;
    }
    const newName = index === 0 ? interfaceName(served.index) : null;
    if (newName !== null) {
      this.#checkPrograms(served);
      this.#report(name, `${name} was renamed to ${newName}: change the settings before the agent's next start`);
      return;
    }
    this.#close(served);
    this.#checkInterface(name);
  }

  #open(name: string, index: number): void {
    const side = name === this.#config.interface ? "wire" : isBridge(name) ? "bridge" : "cable";
    if (side !== "wire") addAddresses(name, this.#addressesForMachines());
    this.#programs.attach(index, side);
    const port = new PacketPort({ interface: name, index, filter: this.#programs.filter(side) });
    const served: ServedInterface = { name, index, side, port, dips: new DipsOfPort() };
    this.#interfaces.set(name, served);
    this.#atIndex.set(index, served);
    this.#report(name, "");
    this.#log.info("interface opened", { interface: name, as: side });
    if (side === "wire") {
      const { routerIpv6 } = this.#config;
      const router = this.#config.router ?? this.#config.ownAddress;
      port.setNeighbour(WIRE_LINK, false, router);
      port.setNeighbour(WIRE_LINK, true, routerIpv6 ?? router);
      this.#known.setRouter(this.#router(index));
    }
    for (const dip of this.#dips) if (dip.nic === name) this.#connect(dip);
    port.start(() => {
      this.#read(served);
    });
  }

  /**
   * Closes an interface that is gone or has no more machines, and removes its programs. If it was only renamed, its
   * programs stay.
   */
  #close({ name, index, port }: ServedInterface): void {
    this.#interfaces.delete(name);
    this.#atIndex.delete(index);
    for (const [dipId, used] of this.#portOf) if (used === port) this.#portOf.delete(dipId);
    this.#taps.closePort(port);
    port.close();
    const isServed = [...this.#names()].some((other) => other !== name && interfaceIndex(other) === index);
    if (isServed) this.#programs.reload(); // a program cannot be attached twice, even for a moment
    else if (interfaceName(index) !== null) this.#programs.detach(index);
    this.#log.info("interface closed", { interface: name });
  }

  /**
   * Attaches the program again if other software has removed it or has attached its own in front. Otherwise packets of
   * machines would bypass it.
   */
  #checkPrograms({ name, index, side }: ServedInterface): void {
    const place = this.#programs.placeOf(index, side);
    if (place === "first") return;
    if (place === "behind") this.#programs.reload();
    this.#programs.attach(index, side);
    this.#log.warn(
      place === "gone"
        ? "our tc program was removed, and is attached again"
        : "another tc program was in front of ours",
      {
        interface: name,
      },
    );
  }

  #router(index: number): ConstructorParameters<typeof KnownFlows>[1] {
    const { routerIpv6 } = this.#config;
    const router = this.#config.router ?? this.#config.ownAddress;
    return {
      interface: index,
      ipv4: addressWords(router),
      ipv6: routerIpv6 === null ? null : addressWords(routerIpv6),
    };
  }

  #connect(dip: DipConfig): void {
    const dipId = this.#dipIds.get(dip);
    if (dipId === undefined) return;
    if (dip.nic === null) {
      if (this.#server === null) return;
      this.#server.dips.set(dip.address, dipId);
      this.#portOf.set(dipId, this.#server.port);
      const from = interfaceIndex(this.#config.interface); // the programs of the uplink see the server's packets
      this.#known.connect(dipId, { from, to: 0, address: addressWords(dip.address)!, frame: null });
      return;
    }
    const served = this.#interfaces.get(dip.nic);
    if (served === undefined) return;
    served.dips.set(dip.address, dipId);
    served.port.setNeighbour(dipId, familyOf(dip.address) === "ipv6", dip.address);
    this.#portOf.set(dipId, served.port);
    this.#connectKnown(dip, dipId, served);
  }

  /** Tells the kernel how to reach a machine, which may have changed. */
  #connectKnown({ address }: DipConfig, dipId: DipId, { index, side, port }: ServedInterface): void {
    const hasFarEnd = side === "cable" && HostNetwork.shared.view.linkAt(index)?.hasFarEnd === true;
    // A tap sees only packets that are sent by the host's end of the cable.
    const isDirect = hasFarEnd && !this.#tapped.has(port);
    const frame = isDirect ? port.addressesTo(dipId, familyOf(address) === "ipv6") : null;
    this.#known.connect(dipId, { from: index, to: index, address: addressWords(address)!, frame });
  }

  #connectAllKnown(): void {
    for (const [dip, dipId] of this.#dipIds) {
      const served = dip.nic === null ? undefined : this.#interfaces.get(dip.nic);
      if (served !== undefined) this.#connectKnown(dip, dipId, served);
    }
    this.#known.flush();
  }

  #updateAddresses(): void {
    const flags = addressFlags(this.#dips, this.#config.gateways, serverAddresses());
    const text = [...flags].join();
    if (text === this.#addresses) return;
    this.#addresses = text;
    this.#programs.setAddresses(flags);
  }

  #report(name: string, problem: string): void {
    const before = this.#reported.get(name) ?? "";
    if (before === problem) return;
    this.#reported.set(name, problem);
    if (problem === "") this.#log.info("interface works again", { interface: name });
    else this.#log.warn(problem, { interface: name });
  }
}
