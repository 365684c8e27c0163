/** A carrier's programs and agent, packet by packet and on virtual time. Its backends have no agent. */
import { expect } from "vitest";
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
import { seenNow } from "../../agent/kernel/seen-clock.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { DEFAULT_CARRIER_PORTS } from "../../lib/dataplane/carried-flows.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HOST_BPF, LOCAL_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { FIRST_RECORDS } from "../../lib/dataplane/offloaded-flow.js";
import { structOf } from "../../lib/dataplane/struct-layout.js";
import { AgentBench, dipItem, endpointItem, MUX, muxItem, upsert, VIP } from "../agent/dataplane/agent-kit.js";
import { encapsulate, read } from "../packet/packet-kit.js";
import { SimulatedObject, virtualKernelClock } from "../site/kernel/simulated-object.js";
import { emptyBuckets, endpointStats } from "./kernel-host.js";
import { LOOPBACK, runTc } from "./run-program.js";

export const CARRIER = "10.0.0.3" as IpAddress;
/** Their DIPs have the ids 1 and 2. */
export const CARRIED_BACKENDS = ["10.9.0.1", "10.9.0.2"] as [IpAddress, IpAddress];
const DIPS = CARRIED_BACKENDS.map(
  (backend, at) =>
    ({
      ...dipItem(at + 1, backend, CARRIER),
      memberId: (101 + at) as DipId,
      fastpathKey: new Uint8Array(16),
    }) as HostItem,
);
export const ALL_FLOWS = { vip: null, dipIds: new Set<DipId>(), locators: [], isAll: true };
const COPY_SEED = 7;
const HOP = { kind: "by-frame", interface: LOOPBACK, to: [2 << 24, 0, 0, 0], mtuBytes: 0xffff, weight: 1 } as const;

let nowMs = 0;
const clock = virtualKernelClock(() => nowMs);
const objects: SimulatedObject[] = [];

/** A pool with redispatch of these DIPs, and of one on another host. */
export function poolOf(dipIds: readonly number[], locator: string): readonly HostItem[] {
  const members = [...dipIds, 99].map((dipId) => ({ dipId, weight: 1 }));
  return [
    ...dipIds.map((dipId) => endpointItem(80, 8_080, dipId)),
    ...members.map(({ dipId }) => ({ kind: "owner", poolId: 1, dipId, locator: dipId === 99 ? "10.0.9.9" : locator })),
    { kind: "rule", poolId: 1, vipId: 1, vip: VIP, port: 80, dispatch: { redispatch: true } },
    { kind: "table", poolId: 1, revision: 1, maxMembers: 10, members },
    { kind: "site", hashKey: new Uint8Array(8) },
  ] as readonly HostItem[];
}

interface CarrierOptions {
  /** The agent whose maps and file it takes over, three seconds after that one's crash. */
  readonly former?: Carrier;
  /** Capacity of the map `flows`. */
  readonly keys?: number;
  /** Default: the first backend serves port 80. */
  readonly services?: readonly HostItem[];
}

export function closeCarriers(): void {
  for (const object of objects.splice(0)) object.close();
}

/** An agent with its programs. */
export class Carrier {
  readonly bench: AgentBench;
  readonly #host: SimulatedObject;
  readonly #local: SimulatedObject;
  readonly #log: LoggedPackets;
  readonly #stats: Uint32Array;
  /** The file with the copy of its flows. */
  readonly #file = new Uint8Array(4_096);

  constructor({ former, keys, services = [endpointItem(80, 8_080)] }: CarrierOptions = {}) {
    if (former) nowMs += 3_000;
    const kept = former ? mapsOf(former.#host, [...KEPT_MAPS]) : new Map<string, number>();
    const constants = { uplink: LOOPBACK, tap: 0, ipv6_flag: ipv6Flag() };
    const ofHost = structOf(HOST_BPF.constants, { ipv6_flag: ipv6Flag() });
    this.#host = new SimulatedObject("host", ofHost, kept, keys === undefined ? {} : { flows: keys });
    const maps = mapsOf(this.#host, SHARED_MAPS);
    this.#local = new SimulatedObject("local", structOf(LOCAL_BPF.constants, constants), maps);
    objects.push(this.#host, this.#local);
    const roles = new Map<IpAddress, number>(CARRIED_BACKENDS.map((backend) => [backend, CARRIED]));
    writeAddresses(this.#host.map("addresses"), roles.set(CARRIER, SERVER));
    new HostRouteMaps(maps).replace({ routes: new Map([["::/0", [HOP]]]), intoServer: HOP });
    const kernel = new FlowMaps({ maps, tookOver: !!former }, new NewConnections(maps), clock, FIRST_RECORDS);
    const kernelSources = new CarriedFlows(maps, () => kernel.flush(), clock);
    this.#log = new LoggedPackets(new PacketLog(maps), () => null, clock);
    this.#stats = endpointStats(maps);
    this.bench = new AgentBench([], { kernel, kernelSources });
    this.bench.agent.inheritFlows(former ? former.#file : new Uint8Array(), COPY_SEED);
    const sources = new Map(CARRIED_BACKENDS.map((backend) => [backend, [CARRIER]]));
    this.bench.agent.setCarrierPlan({ ports: DEFAULT_CARRIER_PORTS, sources, faults: new Map() });
    this.bench.change(...[...DIPS, ...services, muxItem()].map(upsert));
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
    return this.fromMux(encapsulate(packet, MUX, CARRIER)) ?? expect.unreachable("dropped");
  }

  /** The same for a packet that the kernel takes for part of a flood, and so does not log. */
  inFlood(packet: Uint8Array): Uint8Array {
    emptyBuckets(this.#stats, seenNow(clock));
    return this.fromClient(packet);
  }

  /** Returns the first packet that the carrier sends for this one, or null. Also below. */
  fromMux(tunnelled: Uint8Array): Uint8Array | null {
    return this.#pass(this.#host, "ananta_wire", tunnelled);
  }

  fromBackend(packet: Uint8Array): Uint8Array | null {
    return this.#pass(this.#local, "ananta_calling", packet);
  }

  /** Returns the ends of the packet that the client gets; null: it gets none. */
  toClient(packet: Uint8Array): string | null {
    const sent = this.fromBackend(packet);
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
