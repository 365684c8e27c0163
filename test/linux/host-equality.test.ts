/**
 * Random packets and changes of configuration go to a Host Agent with its tc programs and to one that has only the
 * pipeline. Both send the same bytes. `npm run fuzz` sends more of them.
 */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { VipId } from "../../lib/core/brands.js";
import { createRandom, type Random } from "../../lib/core/random.js";
import type { HostChange, HostItem, SecurityRuleItem } from "../../lib/dataplane/host-items.js";
import { RECORD_VERSION, RECORD_WORDS } from "../../lib/dataplane/offloaded-flow.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { checksum } from "../../lib/packet/checksum.js";
import { IPV4_CHECKSUM, IPV4_FRAGMENT, IPV4_HEADER_BYTES, IPV4_ID } from "../../lib/packet/ipv4.js";
import {
  AgentBench,
  DIP,
  dipItem,
  endpointItem,
  MUX,
  outboundItem,
  rangeItem,
  remove,
  type Sent,
  SMALL_LAYOUT,
  upsert,
  VIP,
} from "../agent/dataplane/agent-kit.js";
import { encapsulate, inUdp, read, SEED, tcp, udp } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS, BACKENDS } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { wide, widened } from "./wide.js";

const PACKETS = Math.min(1_000_000, Number(process.env["ANANTA_FUZZ_PACKETS"] ?? 20_000));
/** Security groups of the VIP's ports 22 and 123, and of the backend's IPv6 address. */
const [OF_VIP, OF_BACKEND] = ["default/vip", "default/backend"];
const guarded = (item: HostItem, group: string): HostItem => ({ ...item, groups: [group] }) as HostItem;
/** Port 80 changes during the test, port 443 stays. */
const SERVICES: readonly HostItem[] = [
  endpointItem(80, 8_080),
  endpointItem(443, 8_443),
  endpointItem(53, 53, 1, VIP, 17),
  guarded(endpointItem(22, 2_222), OF_VIP),
  guarded(endpointItem(123, 1_123, 1, VIP, 17), OF_VIP),
  outboundItem(),
  rangeItem(1_300),
  rangeItem(1_301),
  rangeItem(1_300, 1, 17),
];
/** The same object for the IPv6 addresses of backend and VIP. */
const overIpv6 = (item: HostItem): HostItem =>
  item.kind === "endpoint" || item.kind === "range" || item.kind === "outbound"
    ? { ...item, dipId: BACKENDS.ipv6.dipId, vipId: 2 as VipId, vip: wide(VIP) }
    : item;
const ITEMS: readonly HostItem[] = [
  ...BACKEND_ITEMS.filter((item) => item.kind !== "dip" || item.dipId !== BACKENDS.ipv6.dipId),
  guarded(dipItem(BACKENDS.ipv6.dipId, BACKENDS.ipv6.address, BACKENDS.ipv6.locator), OF_BACKEND),
  ...[OF_VIP, OF_BACKEND].map((group): HostItem => ({ kind: "group", group, rules: [] })),
  ...SERVICES,
  ...SERVICES.map(overIpv6),
  endpointItem(81, 8_081, BACKENDS.server.dipId),
  endpointItem(54, 54, BACKENDS.server.dipId, VIP, 17),
];
const OPTIONS = { layout: { ...SMALL_LAYOUT, flows: 65_536 } };
/** Numbers of flows at a time: long ones of clients, those to the outside, and short ones from a new port each. */
const CLIENTS = 40;
const SERVERS = 12;
const VISITORS = 6;
/** Services that visitors call. */
const VISITED = [
  ...(["ipv4", "ipv6"] as const).flatMap((at) => [
    { at, protocol: "udp", port: 53, dipPort: 53 } as const,
    { at, protocol: "tcp", port: 22, dipPort: 2_222 } as const,
    { at, protocol: "udp", port: 123, dipPort: 1_123 } as const,
  ]),
  { at: "server", protocol: "tcp", port: 81, dipPort: 8_081 },
  { at: "server", protocol: "udp", port: 54, dipPort: 54 },
] as const;
/** Number of packets between two changes of configuration, on average. */
const CHANGE_EVERY = 600;
/**
 * Number of packets between two ticks of 20 ms, on average. A million packets then take 200 s. After 240 s a host sends
 * a keepalive for a connection that has not closed completely, and one of the hosts does so up to a second later.
 */
const TICK_EVERY = 100;

/** A connection as its two ends see it: the backend behind the DIP, and the other end behind the router. */
interface Flow {
  readonly at: keyof typeof BACKENDS;
  readonly protocol: "tcp" | "udp";
  /** Addresses and ports. A flow with IPv6 has the wide form of these addresses. */
  readonly remote: string;
  readonly backend: string;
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

/** `number` distinguishes the visitors. */
function visitOf(random: Random, number: number): Flow {
  const { at, protocol, port, dipPort } = VISITED[random.below(VISITED.length)]!;
  const backend = `${at === "server" ? BACKENDS.server.address : DIP}:${dipPort}`;
  const remote = `198.51.101.${random.below(16)}:${2_000 + (number % 60_000)}`;
  const packetsMax = random.below(10) === 0 ? 40 : 1 + random.below(6);
  return { at, protocol, remote, backend, vip: `${VIP}:${port}`, packets: 0, packetsMax };
}

/** `number`: distinguishes the flows to the outside, which all have destinations of their own. */
const flowOf = (random: Random, place: number, number: number): Flow => {
  if (place >= CLIENTS + SERVERS) return visitOf(random, number);
  const protocol = place % 4 === 0 ? "udp" : "tcp";
  const at = place % 3 === 0 ? "ipv6" : "ipv4";
  const common = { at, protocol, packets: 0, packetsMax: Infinity } as const;
  if (place >= CLIENTS) {
    const port = protocol === "udp" ? 443 : 1_024 + (number % 60_000);
    return { ...common, remote: `192.0.2.${place}:${port}`, backend: `${DIP}:${50_000 + place}`, vip: null };
  }
  const [vip, backend] =
    protocol === "udp"
      ? [`${VIP}:53`, `${DIP}:53`]
      : place % 2 === 0
        ? [`${VIP}:80`, `${DIP}:8080`]
        : [`${VIP}:443`, `${DIP}:8443`];
  return { ...common, remote: `198.51.100.7:${40_000 + place}`, backend, vip };
};

function payloadOf(random: Random): Uint8Array {
  const payload = new Uint8Array(random.below(8) === 0 ? random.below(1_400) : random.below(60));
  for (let at = 0; at < payload.length; at++) payload[at] = random.below(256);
  return payload;
}

/** Next packet of a flow, and the end that sends it. */
function nextPacket(random: Random, flow: Flow): { readonly from: "remote" | "backend"; readonly packet: Uint8Array } {
  const isInbound = !flow.remote.startsWith("192.0.2.");
  const isFromFirst = flow.packets < 3 ? flow.packets !== 1 : random.below(2) === 0;
  const from = flow.vip === null || isFromFirst !== isInbound ? "backend" : "remote";
  const [source, destination] = from === "backend" ? [flow.backend, flow.remote] : [flow.remote, flow.vip!];
  const payload = flow.packets < 3 ? new Uint8Array() : payloadOf(random);
  if (flow.protocol === "udp") return { from, packet: udp(source, destination, payload) };
  // A SYN of the server itself begins a connection that does not concern the agent.
  const rare = flow.at !== "server" && random.below(100) === 0 ? ["FA", "R", "S", "SA"][random.below(4)] : undefined;
  const flags = ["S", "SA"][flow.packets] ?? rare ?? "A";
  if (flags !== "A" && flow.packets > 1 && !isInbound)
    flow.packetsMax = Math.min(flow.packetsMax, flow.packets + PACKETS_AFTER_END);
  const tos = random.below(4) === 0 ? random.below(256) : 0;
  // Acknowledgements go on rising here, which they do only after a forged FIN. One that hits such a FIN by chance ends
  // the connection in the pipeline, and not in the kernel, which keeps only the newest.
  const ahead = from === "remote" && flags === "FA" ? 1_000_000 : 0;
  const numbers = { sequence: 100 + flow.packets + ahead, acknowledgement: flags === "S" ? 0 : 100 + flow.packets };
  return { from, packet: tcp(source, destination, flags, { payload, tos, ttl: 1 + random.below(255), ...numbers }) };
}

function randomRule(random: Random, priority: number): SecurityRuleItem {
  const oneOf = <Value>(...values: readonly Value[]): Value => values[random.below(values.length)]!;
  const hostBits = random.below(5);
  const network = `198.51.101.${(random.below(16) >> hostBits) << hostBits}`;
  const near = [`${network}/${32 - hostBits}`, `${wide(network)}/${128 - hostBits}`];
  return {
    direction: "in",
    protocol: oneOf("all", "all", "all", "tcp", "udp", "icmp"),
    ports: oneOf<readonly string[]>([], [], [], ["22-123"], ["53", "1123-2222"]),
    peer: oneOf(...near, ...near, ...near, "0.0.0.0/0", "::/0", "probe", `sg:${OF_VIP}`),
    action: oneOf("allow", "deny"),
    priority,
  };
}

/** Most groups end with rules that allow everything else. */
function randomGroup(random: Random): HostItem {
  const rules = Array.from({ length: random.below(12) }, () => randomRule(random, 1 + random.below(8)));
  const rest = (random.below(4) === 0 ? [] : ["0.0.0.0/0", "::/0"]).map(
    (peer) => ({ direction: "in", protocol: "all", ports: [], peer, action: "allow", priority: 9 }) as const,
  );
  return { kind: "group", group: random.below(2) === 0 ? OF_VIP : OF_BACKEND, rules: [...rules, ...rest] };
}

function randomChange(random: Random): HostChange {
  if (random.below(3) > 0) return upsert(randomGroup(random));
  const changes: readonly HostChange[] = [
    remove("endpoint/1/6/80/1"),
    upsert(endpointItem(80, 8_080)),
    upsert(endpointItem(80, 8_081)),
    remove("range/1/6/1301"),
    upsert(rangeItem(1_301)),
  ];
  return changes[random.below(changes.length)]!;
}

/** Returns a copy with another word of 16 bits in its IPv4 header, and with the checksum for that. */
function withHeaderWord(packet: Uint8Array, at: number, word: number): Uint8Array {
  const copy = packet.slice();
  const view = new DataView(copy.buffer);
  view.setUint16(at, word);
  view.setUint16(IPV4_CHECKSUM, 0);
  view.setUint16(IPV4_CHECKSUM, checksum(view, 0, IPV4_HEADER_BYTES));
  return copy;
}

const text = ({ toWire, toBackend }: Sent): string =>
  [toWire, toBackend].map((packets) => packets.map((packet) => Buffer.from(packet).toString("hex")).join()).join(" | ");

describe.skipIf(!isRoot)(`kernel and pipeline of a host (${needsRoot})`, () => {
  const CLIENT = "198.51.100.7:40017";
  const [QUERY, ANSWER] = [udp(CLIENT, `${VIP}:53`), udp(`${DIP}:53`, CLIENT)];
  let kernel: HostKernel;
  let hosts: readonly [withKernel: AgentBench, reference: AgentBench];
  const same = (what: string, action: (host: AgentBench) => Sent): Sent => {
    const [actual, expected] = [action(hosts[0]), action(hosts[1])];
    if (text(actual) !== text(expected)) expect(text(actual), what).toBe(text(expected));
    return expected;
  };

  beforeEach(() => {
    kernel = new HostKernel();
    // The kernel would choose SNAT ports at random: `outbound-equality.test.ts` compares those flows.
    hosts = [new KernelHost(kernel, ITEMS, { ...OPTIONS, kernelPorts: null }), new AgentBench(ITEMS, OPTIONS)];
    same("the kernel learns the endpoints", (host) => host.elapse(20));
  });
  afterEach(() => kernel.close());

  it.each([
    { own: tcp(`${DIP}:8443`, CLIENT, "S"), client: tcp(CLIENT, `${VIP}:443`, "S") },
    { own: udp(`${DIP}:53`, CLIENT), client: udp(CLIENT, `${VIP}:53`) },
  ])("leave a client with the ports of a flow that the backend has begun to the agent: %#", ({ own, client }) => {
    same("of the backend", (host) => host.fromBackend(own));
    same("of the client", (host) => host.fromMux(client));
    expect(kernel.translated).toBe(0);
  });

  const withByte = (packet: Uint8Array, at: number, byte: number): Uint8Array => packet.with(at, byte);
  it.each([
    { what: "a datagram that is shorter than it says", packet: withByte(udp(CLIENT, `${VIP}:53`), 25, 200) },
    { what: "a datagram that is shorter than its header", packet: withByte(udp(CLIENT, `${VIP}:53`), 25, 7) },
    { what: "a SYN that is shorter than its header", packet: withByte(tcp(CLIENT, `${VIP}:443`, "S"), 32, 0x40) },
    { what: "a datagram from a well-known port", packet: udp("198.51.100.7:53", `${VIP}:53`) },
    { what: "a datagram from a link-local address", packet: udp("169.254.7.7:5000", `${VIP}:53`) },
    { what: "a datagram of the backend itself", packet: udp(`${DIP}:5000`, `${VIP}:53`) },
  ])("leave $what to the agent", ({ what, packet }) => {
    same(what, (host) => host.fromMux(packet));
    expect(kernel.translated).toBe(0);
  });

  /** Makes the flow of `QUERY` and `ANSWER` a known one. */
  function establish(): void {
    for (let round = 0; round < 20; round++) {
      same("query", (host) => host.fromMux(QUERY));
      same("answer", (host) => host.fromBackend(ANSWER));
      same("tick", (host) => host.elapse(20));
    }
    kernel.translated = 0;
  }

  it("accept no tunnel from a stranger, neither for a new flow nor for a known one", () => {
    establish();
    for (const packet of [QUERY, tcp(CLIENT, `${VIP}:443`, "S")]) {
      const tunnelled = encapsulate(packet, "192.0.2.99", DIP);
      for (const each of [tunnelled, inUdp(tunnelled)])
        expect(same("of the stranger", (host) => host.wire(each)).toBackend).toEqual([]);
    }
  });

  it("do not take the data of a later fragment for the ports of an offloaded flow", () => {
    establish();
    for (const fragment of [0x2001, 0x0001])
      same(`fragment ${fragment}`, (host) => host.fromMux(withHeaderWord(QUERY, IPV4_FRAGMENT, fragment)));
    expect(kernel.translated).toBe(0);
  });

  it("give no checksum to a datagram that has none", () => {
    const withoutSum = (packet: Uint8Array): Uint8Array => packet.slice().fill(0, 26, 28);
    const { toBackend } = same("query", (host) => host.fromMux(withoutSum(QUERY)));
    const { toWire } = same("answer", (host) => host.fromBackend(withoutSum(ANSWER)));
    expect([...toBackend, ...toWire].flatMap((packet) => [packet[26], packet[27]])).toEqual([0, 0, 0, 0]);
    expect(kernel.translated).toBe(2);
  });

  it.each([
    { what: "query", packet: QUERY, send: (host: AgentBench, packet: Uint8Array) => host.fromMux(packet) },
    { what: "answer", packet: ANSWER, send: (host: AgentBench, packet: Uint8Array) => host.fromBackend(packet) },
  ])("write a valid header checksum also where the sum wraps around: $what", ({ packet, send }) => {
    establish();
    const checksumWith = (id: number): number => {
      const { toBackend, toWire } = same(`id ${id}`, (host) => send(host, withHeaderWord(packet, IPV4_ID, id)));
      return Buffer.from(read([...toBackend, ...toWire][0]!).bytes).readUint16BE(IPV4_CHECKSUM);
    };
    const wrapsAt = checksumWith(0); // each step of the identification lowers the checksum by one
    // The programs add words in the processor's byte order, so their sums wrap in the high byte.
    const checksums = [-1, 0, 1, 2, -256, 256, 512, 768, 1_024].map((step) =>
      checksumWith((wrapsAt + 0xffff + step) % 0xffff),
    );
    expect(checksums).toEqual([1, 0, 0xfffe, 0xfffd, 0x0100, 0xfeff, 0xfdff, 0xfcff, 0xfbff]);
    expect(kernel.translated).toBe(10);
  });

  it.each([
    { at: "ipv4", port: 443, dipPort: 8_443 },
    { at: "server", port: 81, dipPort: 8_081 },
  ] as const)("lower the MSS to what fits the tunnel, and never raise it: $at", ({ at, port, dipPort }) => {
    const { dipId, address, locator } = BACKENDS[at];
    for (const mss of [536, 1_428, 1_429, 1_460]) {
      const client = `198.51.100.7:${40_000 + mss}`;
      const syn = encapsulate(tcp(client, `${VIP}:${port}`, "S", { mss }), MUX, locator);
      const synAck = tcp(`${address}:${dipPort}`, client, "SA", { mss });
      const { toBackend } = same(`SYN with ${mss}`, (host) => host.wireTo(dipId, syn));
      const { toWire } = same(`SYN-ACK with ${mss}`, (host) => host.fromBackendOf(dipId, synAck));
      const fitting = Math.min(mss, 1_428);
      expect([...toBackend, ...toWire].map((packet) => read(packet).mss)).toEqual([fitting, fitting]);
    }
    expect(kernel.translated).toBe(8);
  });

  it("leave an offloaded flow to the agent once its record has another version, whatever the maps contain", () => {
    establish();
    const tunnelled = encapsulate(QUERY, MUX, DIP);
    expect(kernel.hears(tunnelled)).toBe(false);
    const { records } = kernel.flows;
    for (let at = RECORD_VERSION; at < records.length; at += RECORD_WORDS) records[at]!++;
    expect(kernel.hears(tunnelled)).toBe(true);
  });

  it("deliver no packet of an offloaded flow after its lease, also if the agent does nothing", () => {
    establish();
    const tunnelled = encapsulate(QUERY, MUX, DIP);
    const isDeliveredWith = (port: number, leftMs: number): boolean => {
      kernel.flows.setLeases([{ vip: addressWords(VIP)!, protocol: 17, port, untilMs: kernel.nowMs + leftMs }]);
      return kernel.fromWire(BACKENDS.ipv4.dipId, tunnelled) !== null;
    };
    expect(isDeliveredWith(53, 3_600_000), "during the lease").toBe(true);
    expect([isDeliveredWith(53, -1), kernel.hears(tunnelled)], "after it").toEqual([false, false]);
    expect(isDeliveredWith(54, -1), "after that of another port").toBe(true);
  });

  it("keep the same record of a query and its answer", () => {
    same("query", (host) => host.fromMux(udp(CLIENT, `${VIP}:53`)));
    same("answer", (host) => host.fromBackend(udp(`${DIP}:53`, CLIENT, new Uint8Array(300))));
    same("tick", (host) => host.elapse(20));
    const [actual, expected] = hosts.map(({ agent, nowMs }) => agent.findFlows({}, 10, nowMs).flows);
    expect([kernel.translated, expected!.length]).toEqual([2, 1]);
    expect(hosts.map(({ agent }) => agent.pipelinePackets())).toEqual([
      { processed: 0, tracked: 2 },
      { processed: 2, tracked: 0 },
    ]);
    expect(actual).toEqual(expected);
  });

  it("translate no answer to a query whose flow an operator has ended", () => {
    same("query", (host) => host.fromMux(udp(CLIENT, `${VIP}:53`)));
    for (const { agent } of hosts) agent.flows.reset({}, (count) => expect(count).toBe(1));
    same("answer", (host) => host.fromBackend(udp(`${DIP}:53`, CLIENT)));
    expect(kernel.translated).toBe(1);
  });

  it("close an offloaded flow also if its last acknowledgement passes before the agent reads its FINs", () => {
    const [host] = hosts;
    const fromClient = (flags: string, sequence: number, acknowledgement: number): Sent =>
      host.fromMux(tcp(CLIENT, `${VIP}:443`, flags, { sequence, acknowledgement }));
    const fromBackend = (flags: string, sequence: number, acknowledgement: number): Sent =>
      host.fromBackend(tcp(`${DIP}:8443`, CLIENT, flags, { sequence, acknowledgement }));
    fromClient("S", 100, 0);
    fromBackend("SA", 500, 101);
    for (let packet = 0; packet < 20; packet++) fromClient("A", 101, 501);
    fromBackend("A", 501, 101);
    host.elapse(20); // the flow becomes known
    fromClient("FA", 101, 501);
    fromBackend("FA", 501, 102);
    fromClient("A", 102, 502);
    host.elapse(20);
    const { flows } = host.agent.findFlows({}, 10, host.nowMs);
    expect(flows.map(({ end }) => end)).toEqual(["closed by the remote first"]);
  });

  it("send the same bytes, and count the same", { timeout: 1_800_000 }, () => {
    const random = createRandom(SEED);
    const flows = Array.from({ length: CLIENTS + SERVERS + VISITORS }, (_, place) => flowOf(random, place, place));
    /** First two packets of visitors that the pipeline passes on, by service, and how many the kernel has taken. */
    const beginnings = new Map<string, { passed: number; taken: number }>();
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
      const packet = flow.at === "ipv6" ? widened(narrow) : narrow;
      const { dipId, locator } = BACKENDS[flow.at];
      // sometimes a router in the tunnel reports congestion
      const ecn = random.below(50) === 0 ? 3 : narrow[1]! & 3;
      const tunnelled = encapsulate(packet, MUX, locator, ecn);
      const fromMux = random.below(2) === 0 ? tunnelled : inUdp(tunnelled);
      const before = kernel.translated;
      const { toWire, toBackend } = same(
        `packet ${sent} from the ${from}: ${Buffer.from(packet).toString("hex")}`,
        (host) => (from === "backend" ? host.fromBackendOf(dipId, packet) : host.wireTo(dipId, fromMux)),
      );
      const isVisitor = place >= CLIENTS + SERVERS;
      const isRefused = flow.packets === 0 && from === "remote" && toBackend.length === 0;
      if (isVisitor && flow.packets < 2 && !isRefused) {
        const name = `${flow.protocol} ${flow.vip} at ${flow.at}, from the ${from}`;
        const { passed = 0, taken = 0 } = beginnings.get(name) ?? {};
        beginnings.set(name, { passed: passed + 1, taken: taken + kernel.translated - before });
      }
      flow.packets++;
      if (flow.vip === null && toWire[0] !== undefined)
        flow.vip = `${VIP}:${/:(\d+) >/.exec(read(toWire[0]).flow)![1]}`; // its port is the host's choice
      const isOver = flow.packets > flow.packetsMax || (isRefused && (isVisitor || flow.protocol === "udp"));
      if (random.below(500) === 0 || isOver) flows[place] = flowOf(random, place, sent);
    }
    expect(kernel.translated / PACKETS).toBeGreaterThan(0.5);
    expect(beginnings.size).toBe(2 * VISITED.length);
    // A change of the endpoints between a first packet and its answer leaves the answer to the agent.
    expect([...beginnings].filter(([, { passed, taken }]) => taken < 0.6 * passed)).toEqual([]);
    same("the agent reads all records", (host) => host.elapse(1_000));
    const [actual, expected] = hosts.map(({ agent }) => {
      const { drops, vips, dips } = agent.telemetry.counters();
      return { drops, vips, dips };
    });
    expect(actual).toEqual(expected);
    expect(expected!.drops.security_group).toBeGreaterThan(0);
  });
});
