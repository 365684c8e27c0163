/**
 * A Host Agent whose packets pass its tc programs first, one by one and without interfaces. It has a backend with a DIP
 * of each family, and the server itself is a third DIP. Tunnels to all use IPv4. The programs run on virtual time.
 */
import assert from "node:assert/strict";
import type { AgentDataplaneOptions } from "../../agent/dataplane/agent-dataplane.js";
import { DipsOfPort } from "../../agent/io/dips-of-port.js";
import { LoggedPackets } from "../../agent/kernel/logged-packets.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HOST_BPF, LOCAL_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { KernelPorts } from "../../lib/dataplane/kernel-ports.js";
import { inWords, structOf } from "../../lib/dataplane/struct-layout.js";
import {
  addressKey,
  DELIVERED,
  ipv6Flag,
  LOCATOR,
  BACKEND,
  mapsOf,
  SERVER,
  SHARED_MAPS,
  sharedWords,
} from "../../agent/kernel/host-programs.js";
import { HostRouteMaps } from "../../agent/kernel/host-route-maps.js";
import { FlowMaps } from "../../agent/kernel/flow-maps.js";
import { NewConnections } from "../../agent/kernel/new-connections.js";
import { FROM_SERVER, PacketLog } from "../../agent/kernel/packet-log.js";
import { PortTables } from "../../agent/kernel/port-tables.js";
import { seenNow } from "../../agent/kernel/seen-clock.js";
import { mapMemory } from "../../lib/linux/system.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { AgentBench, DIP, dipItem, muxItem, type Sent } from "../agent/dataplane/agent-kit.js";
import { SEED } from "../packet/packet-kit.js";
import { ObjectLoan } from "../site/kernel/object-loan.js";
import { type SimulatedObject, virtualKernelClock } from "../site/kernel/simulated-object.js";
import { ProgramRun } from "./run-program.js";
import { wide } from "./wide.js";

export const BACKENDS = {
  ipv4: { dipId: 1 as DipId, address: DIP, locator: DIP },
  ipv6: { dipId: 2 as DipId, address: wide(DIP), locator: "10.0.0.2" },
  server: { dipId: 3 as DipId, address: "10.0.0.3", locator: "10.0.0.3" },
} as const;

/** Items of these backends and of one MUX. */
export const BACKEND_ITEMS: readonly HostItem[] = [
  ...Object.values(BACKENDS).map(({ dipId, address, locator }) => dipItem(dipId, address, locator)),
  muxItem(),
  { kind: "internal", prefix: "10.0.0.0/8" },
];

/** Index of the interface on which test runs receive packets: loopback. */
const INTERFACE = 1;
const STATS = inWords(HOST_BPF.structs.endpoint_stats);
/** Token buckets of an endpoint, as in `host-floods.h`. */
const BUCKETS = [
  { word: STATS.handshakes_due, rate: 1, burst: 4_096 },
  { word: STATS.untracked_due, rate: 4, burst: 1_024 },
];
/** Number of endpoints whose buckets `HostKernel.hasEmptyBuckets` controls. */
const ENDPOINTS = 16;

export const endpointStats = (maps: ReadonlyMap<string, number>): Uint32Array =>
  new Uint32Array(mapMemory(ENDPOINTS * STATS.words * 4, maps.get("endpoint_stats")).bytes);

/** Takes all tokens from the endpoints, as a flood does. */
export function emptyBuckets(stats: Uint32Array, now: number): void {
  for (let at = 0; at < stats.length; at += STATS.words)
    for (const { word, rate, burst } of BUCKETS) stats[at + word] = now * rate + 2 * burst;
}

/** The queues for the wire in `enum tap_queue`. */
const WIRE_QUEUES: Readonly<Record<number, string>> = {
  0: "messages",
  8: "tracked",
  9: "untracked",
  10: "hosts",
  11: "other",
};

/** Maps and programs of the host. */
export class HostKernel {
  flows: FlowMaps;
  ports: KernelPorts;
  /** Time of the programs. It stands still between two packets, however slowly a test runs. */
  nowMs = 0;
  /** Time in ms that passes with each packet. */
  packetMs = 0.02;
  /** See `ProgramRun.segmentBytes`. */
  segmentBytes = 0;
  /** True: the token buckets of the endpoints have no tokens. */
  hasEmptyBuckets = false;
  /** False: the agent looks at the log before each packet, but reads it only with `catchUp`. */
  isAgentLate = false;
  /** Numbers of packets that the programs have translated, and of those that they have also logged. */
  translated = 0;
  logged = 0;
  readonly #clock = virtualKernelClock(() => this.nowMs);
  readonly #objects = new ObjectLoan();
  readonly #host = this.#objects.open("host", structOf(HOST_BPF.constants, { ipv6_flag: ipv6Flag() }));
  readonly #maps = mapsOf(this.#host, SHARED_MAPS);
  readonly #local = this.#objects.open(
    "local",
    structOf(LOCAL_BPF.constants, { uplink: INTERFACE, tap: INTERFACE, ipv6_flag: 0 }),
    this.#maps,
  );
  readonly #connections = new NewConnections(this.#maps);
  readonly packetLog = new PacketLog(this.#maps);
  readonly #stats = endpointStats(this.#maps);
  readonly #logState = sharedWords(this.#maps, "log_state");
  readonly #runs = new Map<string, ProgramRun>();
  readonly #log: LoggedPackets;

  /** `more`: backends besides `BACKENDS`, behind the same veth. */
  constructor(more: readonly { readonly dipId: DipId; readonly address: string; readonly locator: string }[] = []) {
    this.#host.seed(SEED);
    this.#local.seed(SEED + 1);
    const maps = this.#maps;
    const hop = { kind: "on-link", interface: INTERFACE, to: [0, 0, 0, 0], mtuBytes: 0xffff, weight: 1 } as const;
    new HostRouteMaps(maps).replace({ routes: new Map([["::/0", [hop]]]), intoServer: hop });
    this.flows = new FlowMaps({ maps, tookOver: false }, this.#connections, this.#clock);
    this.ports = new PortTables(maps, this.flows, this.#clock);
    const [ofVeth, ofServer] = [new DipsOfPort(), new DipsOfPort()];
    for (const { dipId, address, locator } of [...Object.values(BACKENDS), ...more]) {
      const isServer = dipId === BACKENDS.server.dipId;
      const flags = Uint32Array.of(BACKEND | (isServer ? SERVER : LOCATOR));
      for (const each of [address, locator]) this.#host.map("addresses").set(addressKey(addressWords(each)!), flags);
      const to = isServer ? 0 : INTERFACE;
      this.flows.connect(dipId, { from: INTERFACE, to, address: addressWords(address)!, frame: null });
      (isServer ? ofServer : ofVeth).set(address as IpAddress, dipId);
    }
    this.#log = new LoggedPackets(this.packetLog, (index) => (index === FROM_SERVER ? ofServer : ofVeth), this.#clock);
  }

  /** Returns the translated packet. Null: the programs drop it, or pass it to the agent. Also below. */
  fromWire(dipId: number, tunnelled: Uint8Array): Uint8Array | null {
    const { action, packet, mark } = this.#run(this.#host, "ananta_wire").tc(tunnelled);
    if (action === "drop" || action === "hand-over") return null;
    if (dipId !== BACKENDS.server.dipId) assert.equal(action, "redirect");
    else if (action !== "pass") this.#enter(packet, mark);
    this.translated++;
    return packet;
  }

  fromBackend(dipId: number, sent: Uint8Array): Uint8Array | null {
    const isServer = dipId === BACKENDS.server.dipId;
    const { action, packet } = this.#runFor(dipId).tc(sent);
    if (action === (isServer ? "redirect" : "hand-over")) return null;
    assert.equal(action, isServer ? "next" : "redirect");
    this.translated++;
    return packet;
  }

  actionFromBackend(dipId: number, sent: Uint8Array): string | undefined {
    return this.#runFor(dipId).tc(sent).action;
  }

  /** Returns the packet as the programs leave it, wherever it goes. */
  resultFromBackend(dipId: number, sent: Uint8Array): Uint8Array {
    return this.#runFor(dipId).tc(sent).packet;
  }

  actionFromWire(tunnelled: Uint8Array): string | undefined {
    return this.#run(this.#host, "ananta_wire").tc(tunnelled).action;
  }

  #runFor(dipId: number): ProgramRun {
    const isServer = dipId === BACKENDS.server.dipId;
    return isServer ? this.#run(this.#local, "ananta_leaving") : this.#run(this.#host, "ananta_cable");
  }

  get hasFurtherFlows(): boolean {
    return this.#host.map("further_flows").get(Uint32Array.of(0), new Uint32Array(1));
  }

  /** Gives the offloaded flows and the SNAT table to the next agent. */
  restart(): void {
    const former = this.flows;
    this.flows = new FlowMaps({ maps: this.#maps, tookOver: true }, this.#connections, this.#clock);
    for (const { dipId } of Object.values(BACKENDS)) this.flows.connect(dipId, former.backend(dipId)!);
    this.restartPorts();
  }

  /** Gives the SNAT table to the next agent. */
  restartPorts(): void {
    this.ports = new PortTables(this.#maps, this.flows, this.#clock);
  }

  /** Makes the server's own connections to the outside leave by a VIP. */
  giveServerOutboundNat(): void {
    this.#local.map("outbound").set(addressKey(addressWords(BACKENDS.server.address)!), Uint32Array.of(1));
  }

  /** True if the agent gets a packet from the wire. */
  hears(tunnelled: Uint8Array): boolean {
    return this.actionFromWire(tunnelled) === "hand-over";
  }

  /** Returns the name of the tap queue in which a packet from the wire waits for the agent. Null: it is not heard. */
  queueOf(packet: Uint8Array): string | null {
    const { action, mark } = this.#run(this.#host, "ananta_wire").tc(packet);
    return action === "hand-over" ? (WIRE_QUEUES[mark] ?? `mark ${mark}`) : null;
  }

  /** Passes a packet of the agent to the server itself. */
  deliverToServer(packet: Uint8Array): void {
    this.#enter(packet, this.#run(this.#local, "ananta_arriving").tc(packet).mark);
  }

  /** Passes the packets in the log to the agent. */
  catchUp({ agent, nowMs }: AgentBench): void {
    this.#log.pass((batch) => {
      this.logged += batch.count;
      agent.track(batch, nowMs);
    });
  }

  /** The same with their own times, which end at the agent's present. */
  catchUpInTime(host: AgentBench): void {
    host.nowMs += 60_000;
    this.#log.pass((batch, ageMs) => host.agent.track(batch, host.nowMs - ageMs, host.nowMs));
  }

  close(): void {
    for (const run of this.#runs.values()) run.close();
    this.#objects.giveBack();
  }

  #enter(packet: Uint8Array, mark: number): void {
    assert.equal(mark, DELIVERED);
    assert.equal(this.#run(this.#local, "ananta_calling").tc(packet, mark).action, "pass");
  }

  #run(object: SimulatedObject, program: string): ProgramRun {
    const run = this.#runs.get(program) ?? new ProgramRun(object.program(program));
    this.#runs.set(program, run);
    run.segmentBytes = this.segmentBytes;
    this.nowMs += this.packetMs;
    object.follow(this.#clock);
    if (!this.isAgentLate) this.#logState[inWords(HOST_BPF.structs.log_state).alive] = seenNow(this.#clock);
    if (this.hasEmptyBuckets) emptyBuckets(this.#stats, seenNow(this.#clock));
    return run;
  }
}

/** Source port of an IPv4 or IPv6 packet without options. */
export const sourcePortOf = (packet: Uint8Array): number =>
  new DataView(packet.buffer, packet.byteOffset).getUint16(packet[0]! >> 4 === 6 ? 40 : 20);

export class KernelHost extends AgentBench {
  /** True if the programs have sent the last packet by themselves. */
  tookLast = false;
  readonly #kernel: HostKernel;

  constructor(kernel: HostKernel, items: readonly HostItem[], options: Partial<AgentDataplaneOptions> = {}) {
    super(items, { kernel: kernel.flows, kernelPorts: kernel.ports, ...options });
    this.#kernel = kernel;
    this.agent.beforeChange(() => kernel.catchUp(this));
  }

  override elapse(ms: number): Sent {
    this.#kernel.catchUp(this);
    return super.elapse(ms);
  }

  override wireTo(dipId: number, packet: Uint8Array): Sent {
    const translated = this.#kernel.fromWire(dipId, packet);
    this.tookLast = translated !== null;
    if (translated !== null) return { toWire: [], toBackend: [translated] };
    this.#kernel.catchUp(this);
    const sent = super.wireTo(dipId, packet);
    if (dipId === BACKENDS.server.dipId) for (const each of sent.toBackend) this.#kernel.deliverToServer(each);
    return sent;
  }

  override fromBackendOf(dipId: number, packet: Uint8Array): Sent {
    const translated = this.#kernel.fromBackend(dipId, packet);
    this.tookLast = translated !== null;
    if (translated !== null) return { toWire: [translated], toBackend: [] };
    this.#kernel.catchUp(this);
    return super.fromBackendOf(dipId, packet);
  }
}
