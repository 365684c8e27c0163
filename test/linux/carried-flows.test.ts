/** A carrier's programs and agents, packet by packet and on virtual time. Its backend has no agent. */
import { afterEach, describe, expect, it } from "vitest";
import { CarriedFlows } from "../../agent/kernel/carried-flows.js";
import { FlowMaps } from "../../agent/kernel/flow-maps.js";
import {
  CARRIED,
  ipv6Flag,
  KEPT_MAPS,
  mapsOf,
  SERVER,
  SHARED_MAPS,
  writeAddresses,
} from "../../agent/kernel/host-programs.js";
import { HostRouteMaps } from "../../agent/kernel/host-route-maps.js";
import { LoggedPackets } from "../../agent/kernel/logged-packets.js";
import { NewConnections } from "../../agent/kernel/new-connections.js";
import { PacketLog } from "../../agent/kernel/packet-log.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { DEFAULT_CARRIER_PORTS } from "../../lib/dataplane/carried-flows.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HOST_BPF, LOCAL_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { FIRST_RECORDS } from "../../lib/dataplane/offloaded-flow.js";
import { structOf } from "../../lib/dataplane/struct-layout.js";
import { AgentBench, dipItem, endpointItem, MUX, muxItem, VIP } from "../agent/dataplane/agent-kit.js";
import { encapsulate, read, tcp } from "../packet/packet-kit.js";
import { SimulatedObject, virtualKernelClock } from "../site/kernel/simulated-object.js";
import { icmpError } from "./icmp-error.js";
import { sourcePortOf } from "./kernel-host.js";
import { isRoot, needsRoot } from "./namespace.js";
import { LOOPBACK, runTc } from "./run-program.js";

const [CARRIER, BACKEND] = ["10.0.0.3", "10.9.0.1"] as [IpAddress, IpAddress];
const SERVICE = `${BACKEND}:8080`;
const ITEMS = [
  { ...dipItem(1, BACKEND, CARRIER), memberId: 101 as DipId } as HostItem,
  endpointItem(80, 8_080),
  muxItem(),
];
const COPY_SEED = 7;
const HOP = { kind: "by-frame", interface: LOOPBACK, to: [2 << 24, 0, 0, 0], mtuBytes: 0xffff, weight: 1 } as const;
const ALL_FLOWS = { vip: null, dipIds: new Set<DipId>(), locators: [], isAll: true };
const DAY_MS = 86_400_000;

let nowMs = 0;
const clock = virtualKernelClock(() => nowMs);
const objects: SimulatedObject[] = [];

/** An agent with its programs. */
class Carrier {
  readonly bench: AgentBench;
  readonly #host: SimulatedObject;
  readonly #local: SimulatedObject;
  readonly #log: LoggedPackets;
  /** The file with the copy of its flows. */
  readonly #file = new Uint8Array(4_096);

  /** `former`: the agent whose maps it takes over. `keys`: capacity of the map `flows`. */
  constructor({ former, keys }: { readonly former?: Carrier; readonly keys?: number } = {}) {
    const kept = former ? mapsOf(former.#host, [...KEPT_MAPS]) : new Map<string, number>();
    const constants = { uplink: LOOPBACK, tap: 0, ipv6_flag: ipv6Flag() };
    const ofHost = structOf(HOST_BPF.constants, { ipv6_flag: ipv6Flag() });
    this.#host = new SimulatedObject("host", ofHost, kept, keys === undefined ? {} : { flows: keys });
    const maps = mapsOf(this.#host, SHARED_MAPS);
    this.#local = new SimulatedObject("local", structOf(LOCAL_BPF.constants, constants), maps);
    objects.push(this.#host, this.#local);
    writeAddresses(
      this.#host.map("addresses"),
      new Map<IpAddress, number>().set(CARRIER, SERVER).set(BACKEND, CARRIED),
    );
    new HostRouteMaps(maps).replace({ routes: new Map([["::/0", [HOP]]]), intoServer: HOP });
    const kernel = new FlowMaps({ maps, tookOver: !!former }, new NewConnections(maps), clock, FIRST_RECORDS);
    const kernelSources = new CarriedFlows(maps, () => kernel.flush(), clock);
    this.#log = new LoggedPackets(new PacketLog(maps), () => null, clock);
    this.bench = new AgentBench([], { kernel, kernelSources });
    this.bench.agent.inheritFlows(former ? former.#file : new Uint8Array(), COPY_SEED);
    const sources = new Map([[BACKEND, [CARRIER]]]);
    this.bench.agent.setCarrierPlan({ ports: DEFAULT_CARRIER_PORTS, sources, faults: new Map() });
    this.bench.change(...ITEMS.map((item) => ({ op: "upsert", item }) as const));
    this.bench.agent.prepare(this.bench.nowMs);
    this.elapse(0);
  }

  elapse(ms: number): void {
    nowMs += ms;
    this.#log.pass((batch) => this.bench.agent.track(batch, this.bench.nowMs));
    this.bench.elapse(ms);
  }

  /** Ticks for a time in which the file gets all flows. */
  saveFlows(): void {
    for (let ticks = 0; ticks < 100; ticks++) {
      this.elapse(20);
      const part = this.bench.agent.copyFlows(this.bench.nowMs);
      if (part !== null) this.#file.set(part.bytes, part.offset);
    }
  }

  /** Returns the packet that the backend gets. */
  fromClient(packet: Uint8Array): Uint8Array {
    return this.#pass(this.#host, "ananta_wire", encapsulate(packet, MUX, CARRIER)) ?? expect.unreachable("dropped");
  }

  /** Returns the ends of the packet that the client gets; null: it gets none. */
  toClient(packet: Uint8Array): string | null {
    const sent = this.#pass(this.#local, "ananta_calling", packet);
    return sent && read(sent).flow;
  }

  #pass(object: SimulatedObject, program: string, packet: Uint8Array): Uint8Array | null {
    object.follow(clock);
    const result = runTc(object.program(program), packet);
    if (result.action !== "hand-over") return result.action === "redirect" ? result.packet : null;
    this.elapse(0);
    return this.bench.wire(packet).toWire[0] ?? null;
  }
}

/** Opens a connection. Returns the address and port that the backend sees. */
function open(carrier: Carrier, client: string): string {
  const source = `${CARRIER}:${sourcePortOf(carrier.fromClient(tcp(client, `${VIP}:80`, "S")))}`;
  expect(carrier.toClient(tcp(SERVICE, source, "SA", { acknowledgement: 1 }))).toBe(`${VIP}:80 > ${client}`);
  carrier.fromClient(tcp(client, `${VIP}:80`, "A", { sequence: 1, acknowledgement: 1 }));
  return source;
}
const dataTo = (source: string): Uint8Array =>
  tcp(SERVICE, source, "PA", { sequence: 1, acknowledgement: 1, payload: new Uint8Array(9) });

describe.skipIf(!isRoot)(`a carrier (${needsRoot})`, () => {
  const CLIENT = "198.51.100.7:40000";
  afterEach(() => {
    for (const object of objects.splice(0)) object.close();
  });

  it("keeps the connections that a crashed agent had not offloaded yet, also if their backend speaks first", () => {
    const former = new Carrier();
    const clients = [CLIENT, "198.51.100.7:40001", "198.51.100.7:40002"] as const;
    const sources = clients.map((client) => open(former, client));
    former.fromClient(tcp(clients[1], `${VIP}:80`, "FA", { sequence: 1, acknowledgement: 1 }));
    former.fromClient(tcp(clients[2], `${VIP}:80`, "R", { sequence: 1 }));
    former.elapse(20);
    nowMs += 3_000;
    const next = new Carrier({ former });
    for (let ticks = 0; ticks < 20; ticks++) next.elapse(250);
    expect(sources.map((source) => next.toClient(dataTo(source)))).toEqual([
      `${VIP}:80 > ${clients[0]}`,
      `${VIP}:80 > ${clients[1]}`,
      null,
    ]);
  });

  const repeatUnanswered = (carrier: Carrier): void => {
    const request = tcp(CLIENT, `${VIP}:80`, "PA", { sequence: 1, acknowledgement: 1, payload: new Uint8Array(9) });
    for (let copies = 0; copies < 3; copies++) carrier.fromClient(request);
    for (const ms of [1_000, 1_000]) carrier.elapse(ms);
  };
  const close = (carrier: Carrier, source: string): void => {
    carrier.toClient(tcp(SERVICE, source, "R", { sequence: 1 }));
    carrier.elapse(20);
  };
  it.each([
    ["keeps a connection that lacks answers", repeatUnanswered, 1],
    ["keeps a connection that is captured", ({ bench }: Carrier) => bench.agent.watch([ALL_FLOWS]), 1],
    ["forgets a connection that has ended", close, 0],
  ])("%s, if its agent crashes while the file still calls it offloaded", (_, change, kept) => {
    const former = new Carrier();
    const source = open(former, CLIENT);
    former.saveFlows();
    change(former, source);
    const next = new Carrier({ former });
    next.elapse(20_000);
    expect(next.bench.agent.openConnections()).toBe(kept);
    expect(next.toClient(dataTo(source))).toBe(kept ? `${VIP}:80 > ${CLIENT}` : null);
  });

  it("opens a connection whose source its agent has chosen while the kernel's map of flows is full", () => {
    const carrier = new Carrier({ keys: 2 });
    open(carrier, CLIENT);
    for (const ms of [20, 300]) carrier.elapse(ms);
    // During a capture, all flows begin in the agent.
    carrier.bench.agent.watch([ALL_FLOWS]);
    const client = "198.51.100.7:40001";
    const source = open(carrier, client);
    carrier.elapse(20_000);
    expect(carrier.toClient(dataTo(source))).toBe(`${VIP}:80 > ${client}`);
  });

  it("passes on an ICMP error that quotes only 8 bytes of a segment", () => {
    const carrier = new Carrier();
    const quoted = tcp(open(carrier, CLIENT), SERVICE, "A").subarray(0, 28);
    expect(carrier.toClient(icmpError("10.9.0.254", CARRIER, quoted))).toBe(`${VIP} > 198.51.100.7`);
  });

  it("translates nothing for a connection that has timed out, also when its pending entry is a month old", () => {
    const carrier = new Carrier();
    const source = open(carrier, CLIENT);
    carrier.elapse(20);
    for (const ms of [300, 30 * DAY_MS, ...Array<number>(9).fill(3_600_000)]) carrier.elapse(ms);
    expect(carrier.bench.agent.openConnections()).toBe(0);
    expect(carrier.toClient(dataTo(source))).toBeNull();
  });
});
