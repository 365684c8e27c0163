/**
 * Random outbound flows to a few destinations go through a Host Agent with its tc programs, and through
 * one that has only the pipeline. Both send the same bytes. `npm run fuzz` sends more packets.
 *
 * Ports are chosen at random, so the second host is told which one to try. It takes that port only if its own rules
 * allow it.
 */
import { expect, it, vi } from "vitest";
import type { NatFlow } from "../../agent/dataplane/flows/nat-flow.js";
import { NatState } from "../../agent/dataplane/flows/nat-state.js";
import type { HostPacket } from "../../agent/dataplane/host-packet.js";
import { PortReuse } from "../../agent/dataplane/snat/port-reuse.js";
import { PortSearch, type TakenPorts } from "../../agent/dataplane/snat/port-search.js";
import type { DipId, IpAddress, VipId } from "../../lib/core/brands.js";
import { createRandom, type Random } from "../../lib/core/random.js";
import type { HostChange, HostItem } from "../../lib/dataplane/host-items.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import {
  AgentBench,
  DIP,
  MUX,
  outboundItem,
  rangeItem,
  remove,
  type Sent,
  SMALL_LAYOUT,
  upsert,
  VIP,
} from "../agent/dataplane/agent-kit.js";
import { encapsulate, inUdp, SEED, tcp, udp } from "../packet/packet-kit.js";
import { HostKernel, KernelHost, BACKEND_ITEMS, BACKENDS, sourcePortOf } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { wide, widened } from "./wide.js";

const PACKETS = Math.min(1_000_000, Math.max(20_000, Number(process.env["ANANTA_FUZZ_PACKETS"] ?? 0)));
/** Numbers of packets between two ticks of 20 ms, and between two changes of configuration, on average. */
const TICK_EVERY = 100;
const CHANGE_EVERY = 1_000;
const FIRST_RANGE = 1_300;
/** Size of the port supply: most flows must take the port of another one, and always find one. */
const RANGES = 24;

const VIPS = { ipv4: VIP, ipv6: VIP, server: "203.0.113.12" } as const;

/** Outbound NAT and ranges of a backend. The VIP of the one with IPv6 has the wide form. */
function itemsOf(backend: keyof typeof BACKENDS): readonly HostItem[] {
  const { dipId } = BACKENDS[backend];
  const ofBackend = { dipId, vipId: dipId as number, vip: backend === "ipv6" ? wide(VIP) : VIPS[backend] };
  const ranges = ([6, 17] as const).flatMap((protocol) =>
    Array.from({ length: RANGES }, (_, range) => rangeItem(FIRST_RANGE + range, dipId, protocol)),
  );
  return [outboundItem(), ...ranges].map((item) => ({ ...item, ...ofBackend }) as HostItem);
}

const ITEMS: readonly HostItem[] = [...BACKEND_ITEMS, ...(["ipv4", "ipv6", "server"] as const).flatMap(itemsOf)];

const REUSES = Object.getOwnPropertyDescriptors(PortReuse.prototype);
const SEARCHES = Object.getOwnPropertyDescriptors(PortSearch.prototype);

interface Step {
  readonly from: "backend" | "remote";
  /** Returns the packet between these addresses and ports. */
  readonly build: (source: string, destination: string) => Uint8Array;
}

interface Destination {
  readonly backend: keyof typeof BACKENDS;
  readonly remote: string;
  /** Number of ports that the backend uses for it. */
  readonly ports: number;
  readonly script: (random: Random) => readonly Step[];
}

const payloadOf = (random: Random): Uint8Array =>
  Uint8Array.from({ length: random.below(20) === 0 ? random.below(1_400) : random.below(40) }, () => random.below(256));

/** Segments of a connection that ends in one of the usual ways. */
function connection(random: Random): readonly Step[] {
  const steps: Step[] = [];
  const next = { backend: random.nextUint32(), remote: random.nextUint32() };
  const clock = random.below(4) === 0 ? {} : { timestamp: 1 + random.below(0xffff_fffe) };
  const send = (from: Step["from"], flags: string, payload: Uint8Array = new Uint8Array()): void => {
    const acknowledgement = flags.includes("A") ? next[from === "backend" ? "remote" : "backend"] : 0;
    const mss = flags.includes("S") && random.below(20) !== 0 ? { mss: 1_400 + random.below(100) } : {};
    const options = { sequence: next[from], acknowledgement, payload, ttl: 1 + random.below(255), ...clock, ...mss };
    steps.push({ from, build: (source, destination) => tcp(source, destination, flags, options) });
    next[from] = (next[from] + payload.length + (/[SF]/.test(flags) ? 1 : 0)) >>> 0;
    if (flags !== "A" && random.below(30) === 0) steps.push(steps.at(-1)!); // repeated
  };
  const end = random.below(40);
  send("backend", "S");
  if (end <= 1) {
    if (end === 0) send("remote", "RA");
    else send("backend", "R");
    return steps;
  }
  send("remote", "SA");
  send("backend", "A");
  // Long ones become offloaded flows.
  for (let left = random.below(10) === 0 ? random.below(40) : 1; left >= 0; left--)
    send(left % 2 === 0 ? "remote" : "backend", "A", payloadOf(random));
  send("backend", "A");
  const [first, second] = end % 2 === 0 ? (["remote", "backend"] as const) : (["backend", "remote"] as const);
  if (end <= 4) send(first, "RA");
  else {
    send(first, "FA");
    send(second, "FA");
    send(first, "A");
  }
  return steps;
}

/** One or two requests, and their answers. */
function exchange(random: Random): readonly Step[] {
  const senders = random.below(2) === 0 ? "mr" : random.below(2) === 0 ? "mmrr" : "mrmr";
  return Array.from(senders, (sender) => {
    const payload = payloadOf(random);
    return { from: sender === "m" ? "backend" : "remote", build: (from, to) => udp(from, to, payload) };
  });
}

const DESTINATIONS: readonly Destination[] = [
  { backend: "ipv4", remote: "198.51.100.1:80", ports: 400, script: connection },
  { backend: "ipv4", remote: "198.51.100.1:443", ports: 20_000, script: connection },
  { backend: "ipv6", remote: "198.51.100.2:80", ports: 400, script: connection },
  { backend: "ipv4", remote: "198.51.100.3:53", ports: 400, script: exchange },
  { backend: "ipv6", remote: "198.51.100.3:53", ports: 400, script: exchange },
  { backend: "ipv4", remote: "198.51.100.4:123", ports: 150, script: exchange },
  { backend: "server", remote: "198.51.100.1:80", ports: 400, script: connection },
  { backend: "server", remote: "198.51.100.3:53", ports: 400, script: exchange },
];

interface Flow {
  readonly destination: Destination;
  readonly port: number;
  readonly steps: Step[];
  /** 0 until the host has chosen it. */
  vipPort: number;
}

/** Takes one range away or gives it back, or recalls ranges. */
function randomChange(random: Random): HostChange {
  const protocol = random.below(2) === 0 ? 6 : 17;
  const ofBackend = { dipId: 1 as DipId, vipId: 1 as VipId, vip: VIP as IpAddress, protocol } as const;
  const changes: readonly HostChange[] = [
    remove(`range/1/${protocol}/${FIRST_RANGE}`),
    upsert(rangeItem(FIRST_RANGE, 1, protocol)),
    upsert({ kind: "recall", ...ofBackend, ranges: [FIRST_RANGE + 1, FIRST_RANGE + 2] }),
    remove(`recall/1/1/${protocol}`),
  ];
  return changes[random.below(changes.length)]!;
}

/** Runs an action in which every search for a port tries only the given one. `lastPort`: of the backend's port. */
function withPort<Result>(nat: NatState, only: number, lastPort: number, action: () => Result): Result {
  function search(this: PortSearch, taken: TakenPorts, usable: readonly number[], flow: NatFlow): number {
    const reclaim: TakenPorts["reclaim"] = (_, port) => port === only && taken.reclaim(flow, port);
    return this.nextReclaimed({ isTaken: () => true, reclaim }, usable, flow);
  }
  /**
   * The kernel does not know the last port of a flow that the pipeline has begun, and then takes another one. It also
   * applies the terms for the same port of the backend to earlier connections of that port, not only to the last one.
   */
  function allocate(this: PortReuse, packet: HostPacket, nowMs: number): number {
    const holder = nat.holderOfPort(packet.flow, only);
    const isOwn = holder !== NOT_FOUND && nat.isClosed(holder) && nat.dipPort(holder) === packet.flow.dipPort;
    if (only !== lastPort) packet.closedEntry = isOwn ? holder : NOT_FOUND;
    return REUSES.allocate.value!.call(this, packet, nowMs);
  }
  Object.assign(PortReuse.prototype, { allocate });
  Object.assign(PortSearch.prototype, { randomFree: search, randomReclaimed: search });
  try {
    return action();
  } finally {
    Object.defineProperties(PortSearch.prototype, SEARCHES);
    Object.defineProperties(PortReuse.prototype, REUSES);
  }
}

const text = ({ toWire, toBackend }: Sent): string =>
  [toWire, toBackend].map((packets) => packets.map((packet) => Buffer.from(packet).toString("hex")).join()).join(" | ");

it.skipIf(!isRoot)(`kernel and pipeline begin outbound flows alike (${needsRoot})`, { timeout: 1_800_000 }, () => {
  const random = createRandom(SEED);
  const layout = { ...SMALL_LAYOUT, flows: 4_096 };
  const kernel = new HostKernel();
  kernel.giveServerOutboundNat();
  kernel.packetMs = 0;
  const [host, reference] = [new KernelHost(kernel, ITEMS, { layout }), new AgentBench(ITEMS, { layout })];
  const spy = vi.spyOn(NatState.prototype, "nextExpired");
  for (const each of [host, reference]) each.elapse(0);
  const nat = spy.mock.contexts.at(-1) as NatState; // of the reference
  spy.mockRestore();
  const same = (what: () => string, action: (host: AgentBench) => Sent, lastPort = 0): Sent => {
    const actual = action(host);
    const expected = withPort(nat, actual.toWire[0] === undefined ? 0 : sourcePortOf(actual.toWire[0]), lastPort, () =>
      action(reference),
    );
    if (text(actual) !== text(expected)) expect(text(actual), what()).toBe(text(expected));
    return expected;
  };
  const flows = new Array<Flow | undefined>(4 * DESTINATIONS.length).fill(undefined);
  const newFlow = (destination: Destination): Flow => {
    const port = 30_000 + random.below(destination.ports);
    if (flows.some((flow) => flow?.destination === destination && flow.port === port)) return newFlow(destination);
    return { destination, port, steps: [...destination.script(random)], vipPort: 0 };
  };
  /** For each destination: its flows since the kernel's first one, and those whose first packet the kernel has sent. */
  const counts = new Map(DESTINATIONS.map((destination) => [destination, { flows: 0, byKernel: 0 }]));
  const lastPorts = new Map<string, number>();
  const ofBusy = { packets: 0, byKernel: 0 };
  try {
    for (let sent = 0; sent < PACKETS; sent++) {
      const changes = random.below(CHANGE_EVERY) === 0 ? [randomChange(random)] : [];
      for (const change of changes) for (const each of [host, reference]) each.change(change);
      if (changes.length > 0 || random.below(TICK_EVERY) === 0) {
        kernel.nowMs += 20;
        same(
          () => `tick before packet ${sent}`,
          (each) => each.elapse(20),
        );
      }
      const place = random.below(flows.length);
      const flow = (flows[place] ??= newFlow(DESTINATIONS[place % DESTINATIONS.length]!));
      const { backend, remote } = flow.destination;
      const { dipId, locator } = BACKENDS[backend];
      const { from, build } = flow.steps.shift()!;
      const inside = `${backend === "server" ? BACKENDS.server.address : DIP}:${flow.port}`;
      const narrow = from === "backend" ? build(inside, remote) : build(remote, `${VIPS[backend]}:${flow.vipPort}`);
      const packet = backend === "ipv6" ? widened(narrow) : narrow;
      const tunnelled = encapsulate(packet, MUX, locator);
      const fromMux = random.below(2) === 0 ? tunnelled : inUdp(tunnelled);
      const name = `${backend} ${flow.port} ${remote}`;
      const { toWire } = same(
        () => `packet ${sent} from the ${from}: ${Buffer.from(packet).toString("hex")}`,
        (each) => (from === "backend" ? each.fromBackendOf(dipId, packet) : each.wireTo(dipId, fromMux)),
        lastPorts.get(name),
      );
      const count = counts.get(flow.destination)!;
      if (count.byKernel > 0) ofBusy.packets++;
      if (count.byKernel > 0 && host.tookLast) ofBusy.byKernel++;
      if (flow.vipPort === 0) {
        expect(toWire, `packet ${sent} finds a port`).toHaveLength(1);
        if (host.tookLast) count.byKernel++;
        if (count.byKernel > 0) count.flows++;
      }
      if (toWire[0] !== undefined) flow.vipPort = sourcePortOf(toWire[0]);
      lastPorts.set(name, flow.vipPort);
      if (flow.steps.length === 0) flows[place] = undefined;
    }
    expect(ofBusy.byKernel / ofBusy.packets).toBeGreaterThan(0.9);
    for (const [{ remote }, count] of counts) {
      expect(count.byKernel, remote).toBeGreaterThan(PACKETS / 400);
      expect(count.byKernel / count.flows, remote).toBeGreaterThan(0.8);
    }
    host.elapse(20);
    reference.elapse(20);
    expect(host.drops()).toEqual(reference.drops());
  } finally {
    kernel.close();
  }
});
