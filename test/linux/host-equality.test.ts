/**
 * Random packets and changes of configuration go to a Host Agent with its tc programs and to one that has only the
 * pipeline. Both send the same bytes. `npm run fuzz` sends more of them.
 */
import { expect, it } from "vitest";
import type { DipId, VipId } from "../../lib/core/brands.js";
import { createRandom, type Random } from "../../lib/core/random.js";
import type { HostChange, HostItem } from "../../lib/dataplane/host-items.js";
import type { BpfObject } from "../../lib/linux/bpf/bpf.js";
import {
  addressKey,
  loadHostObject,
  LOCATOR,
  MACHINE,
  mapsOf,
  SHARED_MAPS,
} from "../../lib/linux/bpf/host-programs.js";
import { HostRouteMaps } from "../../lib/linux/bpf/host-route-maps.js";
import { KnownFlows } from "../../lib/linux/bpf/known-flows.js";
import { NewConnections } from "../../lib/linux/bpf/new-connections.js";
import { PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { TRACKED } from "../../agent/dataplane/pipeline.js";
import { addressWords } from "../../lib/packet/address-words.js";
import {
  AgentBench,
  DIP,
  dipItem,
  endpointItem,
  MUX,
  muxItem,
  outboundItem,
  rangeItem,
  remove,
  type Sent,
  upsert,
  VIP,
} from "../agent/dataplane/agent-kit.js";
import { encapsulate, inUdp, read, SEED, tcp, udp } from "../packet/packet-kit.js";
import { isRoot, needsRoot } from "./namespace.js";
import { ProgramRun } from "./run-program.js";
import { wide, widened } from "./wide.js";

const PACKETS = Math.min(1_000_000, Number(process.env["ANANTA_FUZZ_PACKETS"] ?? 20_000));
/** Port 80 changes during the test, port 443 stays. */
const SERVICES: readonly HostItem[] = [
  endpointItem(80, 8_080),
  endpointItem(443, 8_443),
  endpointItem(53, 53, 1, VIP, 17),
  outboundItem(),
  rangeItem(1_300),
  rangeItem(1_301),
  rangeItem(1_300, 1, 17),
];
/** The machine has a DIP of each family. Tunnels to both use IPv4. */
const FAMILIES = {
  ipv4: { dipId: 1 as DipId, locator: DIP },
  ipv6: { dipId: 2 as DipId, locator: "10.0.0.2" },
} as const;
type Family = keyof typeof FAMILIES;
/** The same object for the IPv6 addresses of machine and VIP. */
const overIpv6 = (item: HostItem): HostItem =>
  item.kind === "endpoint" || item.kind === "range" || item.kind === "outbound"
    ? { ...item, dipId: FAMILIES.ipv6.dipId, vipId: 2 as VipId, vip: wide(VIP) }
    : item;
const ITEMS: readonly HostItem[] = [
  dipItem(1),
  dipItem(2, wide(DIP), FAMILIES.ipv6.locator),
  muxItem(),
  { kind: "internal", prefix: "10.0.0.0/8" },
  ...SERVICES,
  ...SERVICES.map(overIpv6),
];
/** Index of the interface on which test runs receive packets: loopback. */
const INTERFACE = 1;
/** Protocols of tunnel packets. Only TCP connections are logged, so a datagram is one. */
const TUNNELS = [4, 41, 17];
const CLIENTS = 40;
const SERVERS = 12;
/** Number of packets between two changes of configuration, on average. */
const CHANGE_EVERY = 2_000;
/**
 * Number of packets between two ticks of 20 ms, on average. A million packets then take 200 s. After 240 s a host sends
 * a keepalive for a connection that has not closed completely, and one of the hosts does so up to a second later.
 */
const TICK_EVERY = 100;

/** Maps of the programs at the interfaces of a host with one machine. */
class HostKernel {
  readonly flows: KnownFlows;
  readonly #object: BpfObject = loadHostObject();
  readonly #connections: NewConnections;
  readonly #logged = new PacketBatch(TRACKED);
  readonly #fromWire = new ProgramRun(this.#object.program("ananta_wire"));
  readonly #fromMachine = new ProgramRun(this.#object.program("ananta_cable"));
  /** Number of packets that the programs translated. */
  translated = 0;

  constructor() {
    const maps = mapsOf(this.#object, SHARED_MAPS);
    const hop = { kind: "on-link", interface: INTERFACE, to: [0, 0, 0, 0], mtuBytes: 0xffff, weight: 1 } as const;
    new HostRouteMaps(maps).replace({ routes: new Map([["::/0", [hop]]]), intoServer: hop });
    const addresses = this.#object.map("addresses");
    for (const address of [DIP, wide(DIP), FAMILIES.ipv6.locator])
      addresses.set(addressKey(addressWords(address)!), Uint32Array.of(LOCATOR | MACHINE));
    const names = ["endpoints", "connections", "log_state", "log_packets"];
    this.#connections = new NewConnections(new Map(names.map((name) => [name, this.#object.map(name).fd])));
    this.flows = new KnownFlows({ maps, tookOver: false }, this.#connections);
    for (const [dipId, address] of [
      [1, DIP],
      [2, wide(DIP)],
    ] as const)
      this.flows.connect(dipId, { from: INTERFACE, to: INTERFACE, address: addressWords(address)!, frame: null });
  }

  /** Returns the translated packet. Null: it is for the agent. */
  take(packet: Uint8Array, side: "wire" | "machine"): Uint8Array | null {
    const { action, packet: sent } = (side === "wire" ? this.#fromWire : this.#fromMachine).tc(packet);
    if (action !== "redirect") {
      expect(action, "only the agent handles other packets").toBe("drop");
      return null;
    }
    this.translated++;
    return sent;
  }

  /** Passes packets that the programs have translated and logged to `track`. */
  catchUp(track: (batch: PacketBatch) => void): void {
    const batch = this.#logged;
    for (let left = this.#connections.waiting(); left > 0; left--) {
      const packet = this.#connections.read()!; // nothing else writes or reads
      const isIpv6 = packet.head[0]! >> 4 === 6;
      // all packets come from one interface here
      const isFromWire = !isIpv6 && TUNNELS.includes(packet.head[9]!);
      const { dipId } = FAMILIES[isIpv6 ? "ipv6" : "ipv4"];
      const at = batch.reserve(packet.length, isFromWire ? WIRE_LINK : dipId);
      batch.arena.set(packet.head.subarray(0, packet.length), at);
      track(batch);
      batch.clear();
    }
  }

  close(): void {
    this.#fromWire.close();
    this.#fromMachine.close();
    this.#object.close();
  }
}

interface Host {
  wire(packet: Uint8Array): Sent;
  wireTo(dipId: DipId, packet: Uint8Array): Sent;
  fromMachineOf(dipId: DipId, packet: Uint8Array): Sent;
  elapse(ms: number): Sent;
  change(change: HostChange): unknown;
}

class KernelHost extends AgentBench implements Host {
  readonly #kernel: HostKernel;

  constructor(kernel: HostKernel) {
    super(ITEMS, { kernel: kernel.flows });
    this.#kernel = kernel;
    this.agent.beforeChange(() => this.#catchUp());
  }

  #catchUp(): void {
    this.#kernel.catchUp((batch) => this.agent.track(batch, this.nowMs));
  }

  override elapse(ms: number): Sent {
    this.#catchUp();
    return super.elapse(ms);
  }

  override wireTo(dipId: DipId, packet: Uint8Array): Sent {
    const sent = this.#kernel.take(packet, "wire");
    if (sent !== null) return { toWire: [], toMachine: [sent] };
    this.#catchUp();
    return super.wireTo(dipId, packet);
  }

  override fromMachineOf(dipId: DipId, packet: Uint8Array): Sent {
    const sent = this.#kernel.take(packet, "machine");
    if (sent !== null) return { toWire: [sent], toMachine: [] };
    this.#catchUp();
    return super.fromMachineOf(dipId, packet);
  }
}

/** A connection as its two ends see it: the machine behind the DIP, and the other end behind the router. */
interface Flow {
  readonly family: Family;
  readonly protocol: "tcp" | "udp";
  /** Addresses and ports. A flow with IPv6 has the wide form of these addresses. */
  readonly remote: string;
  readonly machine: string;
  /** Address and port of the VIP. Null until the host has chosen a port for an outbound connection. */
  vip: string | null;
  /** Number of packets so far. The first three are the handshake. */
  packets: number;
  /** Number of packets after which a new flow takes the place. */
  packetsMax: number;
}

/**
 * Number of packets after a FIN, RST or further SYN of an outbound flow. The kernel tells the agent once a second which
 * flows are in use, so entries of ended flows, and their ports, expire at slightly different times on the two hosts.
 */
const PACKETS_AFTER_END = 20;

/** `number`: distinguishes the flows to the outside, which all have destinations of their own. */
const flowOf = (place: number, number: number): Flow => {
  const protocol = place % 4 === 0 ? "udp" : "tcp";
  const family = place % 3 === 0 ? "ipv6" : "ipv4";
  const common = { family, protocol, packets: 0, packetsMax: Infinity } as const;
  if (place >= CLIENTS) {
    const port = protocol === "udp" ? 443 : 1_024 + (number % 60_000);
    return { ...common, remote: `192.0.2.${place}:${port}`, machine: `${DIP}:${50_000 + place}`, vip: null };
  }
  const [vip, machine] =
    protocol === "udp"
      ? [`${VIP}:53`, `${DIP}:53`]
      : place % 2 === 0
        ? [`${VIP}:80`, `${DIP}:8080`]
        : [`${VIP}:443`, `${DIP}:8443`];
  return { ...common, remote: `198.51.100.7:${40_000 + place}`, machine, vip };
};

function payloadOf(random: Random): Uint8Array {
  const payload = new Uint8Array(random.below(8) === 0 ? random.below(1_400) : random.below(60));
  for (let at = 0; at < payload.length; at++) payload[at] = random.below(256);
  return payload;
}

/** Next packet of a flow, and the end that sends it. */
function nextPacket(random: Random, flow: Flow): { readonly from: "remote" | "machine"; readonly packet: Uint8Array } {
  const isInbound = !flow.remote.startsWith("192.0.2.");
  const isFromFirst = flow.packets < 3 ? flow.packets !== 1 : random.below(2) === 0;
  const from = flow.vip === null || isFromFirst !== isInbound ? "machine" : "remote";
  const [source, destination] = from === "machine" ? [flow.machine, flow.remote] : [flow.remote, flow.vip!];
  const payload = flow.packets < 3 ? new Uint8Array() : payloadOf(random);
  if (flow.protocol === "udp") return { from, packet: udp(source, destination, payload) };
  const rare = random.below(100) === 0 ? ["FA", "R", "S", "SA"][random.below(4)] : undefined;
  const flags = ["S", "SA"][flow.packets] ?? rare ?? "A";
  if (flags !== "A" && flow.packets > 1 && !isInbound)
    flow.packetsMax = Math.min(flow.packetsMax, flow.packets + PACKETS_AFTER_END);
  const tos = random.below(4) === 0 ? random.below(256) : 0;
  const numbers = { sequence: 100 + flow.packets, acknowledgement: flags === "S" ? 0 : 100 + flow.packets };
  return { from, packet: tcp(source, destination, flags, { payload, tos, ttl: 1 + random.below(255), ...numbers }) };
}

function randomChange(random: Random): HostChange {
  const changes: readonly HostChange[] = [
    remove("endpoint/1/6/80/1"),
    upsert(endpointItem(80, 8_080)),
    upsert(endpointItem(80, 8_081)),
    remove("range/1/6/1301"),
    upsert(rangeItem(1_301)),
  ];
  return changes[random.below(changes.length)]!;
}

const text = ({ toWire, toMachine }: Sent): string =>
  [toWire, toMachine].map((packets) => packets.map((packet) => Buffer.from(packet).toString("hex")).join()).join(" | ");

it.skipIf(!isRoot)(`the agent decides about a client with the ports of a connection that the machine has begun`, () => {
  const kernel = new HostKernel();
  try {
    const hosts: readonly Host[] = [new KernelHost(kernel), new AgentBench(ITEMS)];
    const client = "198.51.100.7:40017";
    const sent = hosts.map((host) => {
      host.elapse(20); // the kernel learns the endpoints
      host.fromMachineOf(FAMILIES.ipv4.dipId, tcp(`${DIP}:8443`, client, "S"));
      return text(host.wire(encapsulate(tcp(client, `${VIP}:443`, "S"), MUX, DIP)));
    });
    expect(sent[0]).toBe(sent[1]);
    expect(kernel.translated).toBe(0);
  } finally {
    kernel.close();
  }
});

it.skipIf(!isRoot)(
  "a known flow is closed also if its last acknowledgement passes before the agent reads its FINs",
  () => {
    const kernel = new HostKernel();
    try {
      const host = new KernelHost(kernel);
      const client = "198.51.100.7:40018";
      const fromClient = (flags: string, sequence: number, acknowledgement: number): Sent =>
        host.wire(encapsulate(tcp(client, `${VIP}:443`, flags, { sequence, acknowledgement }), MUX, DIP));
      const fromMachine = (flags: string, sequence: number, acknowledgement: number): Sent =>
        host.fromMachineOf(FAMILIES.ipv4.dipId, tcp(`${DIP}:8443`, client, flags, { sequence, acknowledgement }));
      host.elapse(20); // the kernel learns the endpoints
      fromClient("S", 100, 0);
      fromMachine("SA", 500, 101);
      for (let packet = 0; packet < 20; packet++) fromClient("A", 101, 501);
      fromMachine("A", 501, 101);
      host.elapse(20); // the flow becomes known
      fromClient("FA", 101, 501);
      fromMachine("FA", 501, 102);
      fromClient("A", 102, 502);
      host.elapse(20);
      const { flows } = host.agent.findFlows({}, 10, host.nowMs);
      expect(flows.map(({ end }) => end)).toEqual(["closed by the remote first"]);
    } finally {
      kernel.close();
    }
  },
);

it.skipIf(!isRoot)(`kernel and pipeline of a host send the same bytes (${needsRoot})`, { timeout: 1_800_000 }, () => {
  const random = createRandom(SEED);
  const kernel = new HostKernel();
  const hosts: readonly [Host, Host] = [new KernelHost(kernel), new AgentBench(ITEMS)];
  const flows = Array.from({ length: CLIENTS + SERVERS }, (_, place) => flowOf(place, place));
  const same = (what: string, action: (host: Host) => Sent): Sent => {
    const [actual, expected] = [action(hosts[0]), action(hosts[1])];
    if (text(actual) !== text(expected)) expect(text(actual), what).toBe(text(expected));
    return expected;
  };
  try {
    for (let sent = 0; sent < PACKETS; sent++) {
      if (random.below(CHANGE_EVERY) === 0) {
        const change = randomChange(random);
        for (const host of hosts) host.change(change);
        same(`change before packet ${sent}`, (host) => host.elapse(0)); // the kernel learns of it with a tick
      }
      if (random.below(TICK_EVERY) === 0) same(`tick before packet ${sent}`, (host) => host.elapse(20));
      const place = random.below(flows.length);
      const flow = flows[place]!;
      const { from, packet: narrow } = nextPacket(random, flow);
      const packet = flow.family === "ipv6" ? widened(narrow) : narrow;
      const { dipId, locator } = FAMILIES[flow.family];
      // sometimes a router in the tunnel reports congestion
      const ecn = random.below(50) === 0 ? 3 : narrow[1]! & 3;
      const tunnelled = encapsulate(packet, MUX, locator, ecn);
      const fromMux = random.below(2) === 0 ? tunnelled : inUdp(tunnelled);
      const { toWire } = same(`packet ${sent} from the ${from}: ${Buffer.from(packet).toString("hex")}`, (host) =>
        from === "machine" ? host.fromMachineOf(dipId, packet) : host.wireTo(dipId, fromMux),
      );
      flow.packets++;
      if (flow.vip === null && toWire[0] !== undefined)
        flow.vip = `${VIP}:${/:(\d+) >/.exec(read(toWire[0]).flow)![1]}`; // its port is the host's choice
      if (random.below(500) === 0 || flow.packets > flow.packetsMax) flows[place] = flowOf(place, sent);
    }
    expect(kernel.translated / PACKETS).toBeGreaterThan(0.5);
  } finally {
    kernel.close();
  }
});
