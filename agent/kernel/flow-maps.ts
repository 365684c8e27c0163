/**
 * Offloaded flows in the kernel's maps (`host.h`). A flow has two keys, one for each direction, and one record in
 * memory that this process shares with the kernel. Reading a record or invalidating its flow therefore needs no system
 * call.
 */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { KernelPortSet } from "../../lib/dataplane/kernel-ports.js";
import {
  type BackendPort,
  KERNEL_ENDPOINTS_MAX,
  type KernelFlows,
  type InheritedFlow,
  type KernelEndpoint,
  type OffloadedFlow,
  type PortLease,
  RECORD_SEEN,
  RECORD_WORDS,
  type EndpointStats,
  type UnloggedFlow,
  type VipPort,
} from "../../lib/dataplane/offloaded-flow.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { isIpv4Words, readAddress } from "../../lib/packet/address-words.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { readMap } from "./bpf-batch.js";
import { addressKey, copyOf, type HostPrograms, nameOfKey } from "./host-programs.js";
import { endpointKey, type EndpointRefs, endpointRecords, SourceLists, statsIndexes } from "./endpoint-records.js";
import { kernelFeatures } from "./features.js";
import {
  CARRIER_LINK,
  clientEnd,
  FlowKeys,
  HELD,
  type Hop,
  NOWHERE,
  OF_WIRE,
  otherEnd,
  ROUTED,
  writeTranslation,
} from "./flow-entries.js";
import { flowCopier } from "./kept-flow.js";
import { OffloadTables } from "./offload-tables.js";
import { LeaseMap } from "./lease-map.js";
import type { FrameAddresses } from "./ports/backend-port.js";
import type { NewConnections } from "./new-connections.js";
import { idleMs, type KernelClock, seenNow, SYSTEM_CLOCK } from "./seen-clock.js";
import { flowsFor } from "./table-share.js";

const { flow_key: KEY, flow: FLOW } = HOST_BPF.structs;
const MAPS = HOST_BPF.maps;
/** Maximum number of entries that wait for `flush`. */
const WAITING = 512;

/** Interfaces of a backend. */
export interface BackendInterfaces {
  /** Index of the interface whose program sees the backend's packets. */
  readonly from: number;
  /** Index of the interface that leads to the backend; 0: this server's network stack does. */
  readonly to: number;
  readonly address: AddressWords;
  /**
   * The two MAC addresses of frames to the backend. If set, the kernel redirects packets straight to the veth peer,
   * which must be in another network namespace. Null: the kernel transmits them on `to`.
   */
  readonly frame: FrameAddresses | null;
}

export class FlowMaps implements KernelFlows {
  readonly records: Uint32Array;
  readonly #tables: OffloadTables;
  readonly #muxes: BpfMap;
  readonly #clock: KernelClock;
  readonly #leases: LeaseMap;
  readonly tookOver: boolean;
  backendIds: ReadonlyMap<number, number> = new Map();
  /** Incremented whenever a backend is added or removed, or its interfaces change. */
  backendsVersion = 0;
  /** True once a backend has been removed. */
  hasLostOne = false;
  hasAllEndpoints = false;
  readonly #backends = new Map<number, BackendInterfaces>();
  /** Backends whose offloaded flows still have outdated MAC addresses in the kernel. */
  #rerouted: BackendInterfaces[] = [];
  /** Removed backends whose flows are still in the kernel: interface index, or address if behind the server's stack. */
  #gone = new Set<number | string>();
  readonly #key = new FlowKeys();
  readonly #flow = new DataView(new ArrayBuffer(FLOW.sizeof));
  /** Keys and values that wait for `flush`, in contiguous arrays. */
  readonly #keys = new Uint8Array(WAITING * KEY.sizeof);
  readonly #values = new Uint8Array(WAITING * FLOW.sizeof);
  #waiting = 0;
  #waitingFor: BpfMap | null = null;
  readonly #mayMixFamilies = kernelFeatures().canDecapsulateOtherFamily;
  #muxKeys = new Map<string, DataView>();
  readonly #connections: NewConnections | null;
  #endpoints: readonly KernelEndpoint[] = [];
  #hasAll = false;
  /** Indexes in `#endpoints` that have their own entry in `endpoint_stats`. */
  #withStats: readonly number[] = [];
  /** Index in `served.seats` of each member with `maxConnections`, by its name. */
  #seats = new Map<string, number>();
  /** True if backends were added or removed since the endpoints were written. The next `flush` rewrites them. */
  #hasOtherBackends = false;

  /** `connections`: null if the kernel translates offloaded flows only. */
  constructor(
    { maps, tookOver }: Pick<HostPrograms, "maps" | "tookOver">,
    connections: NewConnections | null = null,
    clock = SYSTEM_CLOCK,
    capacity = flowsFor(),
  ) {
    this.#clock = clock;
    this.#connections = connections;
    this.#tables = new OffloadTables(maps, capacity);
    this.#muxes = new BpfMap(maps.get("muxes")!); // HostPrograms has all of them
    this.#leases = new LeaseMap(maps.get("leases")!, clock);
    this.tookOver = tookOver;
    this.records = this.#tables.records;
    if (tookOver) readMap(this.#muxes.fd, MAPS.muxes, (key) => this.#rememberMux(key));
  }

  /**
   * Sets the interfaces of a DIP's backend, so that its flows can be added. If the interfaces have changed, the next
   * `flush` deletes its offloaded flows. If only the MAC addresses differ, also from those of a former process, `flush`
   * updates the flows.
   */
  connect(dipId: number, backend: BackendInterfaces): void {
    const before = this.#backends.get(dipId);
    if (before !== undefined && isSame(before, backend)) return;
    this.#backends.set(dipId, backend);
    this.backendsVersion++;
    if (before !== undefined && (before.from !== backend.from || before.to !== backend.to)) this.#gone.add(before.to);
    else if (backend.to !== 0 && (before !== undefined || this.tookOver)) this.#rerouted.push(backend);
    if (before === undefined) this.#hasOtherBackends = true;
    else this.#updateEndpoints();
  }

  /** Removes a backend. Its offloaded flows are deleted by the next `flush` at the latest. */
  disconnect(dipId: number): void {
    const before = this.#backends.get(dipId);
    this.#backends.delete(dipId);
    this.hasLostOne ||= before !== undefined;
    this.backendsVersion++;
    this.#hasOtherBackends = true;
    if (before?.to === 0) this.#gone.add(before.address.join());
    else if (before !== undefined) this.#gone.add(before.to);
  }

  setEndpoints(endpoints: readonly KernelEndpoint[], hasAll = false): void {
    this.#hasAll = hasAll;
    this.#endpoints = endpoints;
    this.#updateEndpoints();
  }

  hasLease({ vip, protocol, vipPort }: VipPort): boolean {
    return this.#leases.has({ vip, protocol, port: vipPort });
  }

  setLeases(leases: readonly PortLease[]): void {
    this.#leases.replace(leases);
  }

  setRoom(limitedAs: string, connections: number): void {
    const index = this.#seats.get(limitedAs);
    if (index !== undefined) this.#connections?.setRoom(index, connections);
  }

  markCaughtUp(): void {
    this.#connections?.markCaughtUp(seenNow(this.#clock));
  }

  takeUnlogged(): readonly UnloggedFlow[] | null {
    return this.#connections?.unlogged.take() ?? null;
  }

  findUnlogged(backend: BackendPort, client: AddressWords, clientPort: number, ack?: number): UnloggedFlow | null {
    const from = this.backend(backend.dipId)?.from;
    if (from === undefined && ack === undefined) return null;
    const key = this.#key.fromBackend({ ...backend, protocol: PROTOCOL_TCP }, client, clientPort, from ?? CARRIER_LINK);
    return this.#connections?.unlogged.find(key, ack) ?? null;
  }

  takeStats(take: (endpoint: KernelEndpoint, stats: EndpointStats) => void): void {
    const endpoints = this.#endpoints;
    for (const index of this.#withStats) {
      const stats = this.#connections?.takeStats(index) ?? null;
      if (stats !== null) take(endpoints[index]!, stats);
    }
  }

  #updateEndpoints(): void {
    this.#hasOtherBackends = false;
    const connections = this.#connections;
    if (connections === null) return;
    const endpoints = this.#endpoints;
    const acls = endpoints.flatMap(({ vipAcl, backendAcl, regionAcl }) => [vipAcl, backendAcl, regionAcl]);
    const numbers = connections.acls.replace(acls);
    connections.maglev.setTags(endpoints.filter(({ maglev }) => maglev?.readsTags));
    connections.maglev.replace(
      endpoints.flatMap((each) => (each.maglev === null ? [] : { key: endpointKey(each), maglev: each.maglev })),
    );
    const indexes = statsIndexes(endpoints);
    this.#withStats = [...new Set(indexes)];
    const limited = new Set(endpoints.flatMap(({ limitedAs }) => limitedAs ?? []));
    this.#seats = new Map([...limited].map((name, index) => [name, index]));
    const sources = new SourceLists();
    let translated = 0;
    const records = endpoints.flatMap((endpoint, at) => {
      const path = this.#pathTo(endpoint, sources);
      if (path === null || !this.#canTranslate({ locator: endpoint.locator, remote: endpoint.vip })) return [];
      translated++;
      const seats = endpoint.limitedAs === null ? 0 : this.#seats.get(endpoint.limitedAs)! + 1;
      return endpointRecords(endpoint, { ...path, stats: indexes[at]!, seats, acls: numbers });
    });
    const fitting = records.slice(0, KERNEL_ENDPOINTS_MAX);
    this.hasAllEndpoints = this.#hasAll && translated === endpoints.length && fitting.length === records.length;
    connections.setEndpoints(fitting, this.hasAllEndpoints || records.length > 0, sources.all);
  }

  /** Returns how a backend is reached. Null: it is not connected, or is carried and its sources find no room. */
  #pathTo(
    { dipId, dip, carried }: KernelEndpoint,
    sources: SourceLists,
  ): Pick<EndpointRefs, "hop" | "from" | "own" | "firstSource"> | null {
    const backend = this.backend(dipId);
    if (carried === undefined)
      return backend ? { hop: hopTo(backend), from: backend.from, own: backend.address, firstSource: 0 } : null;
    const firstSource = sources.indexOf(carried.sources);
    const own = carried.dropsHairpin ? dip : NOWHERE;
    return firstSource === null
      ? null
      : { hop: { interface: 0, neighbour: NOWHERE }, from: CARRIER_LINK, own, firstSource };
  }

  add(record: number, version: number, dipId: number, flow: OffloadedFlow): boolean {
    const { source } = flow;
    const fromBackend = this.#fromBackend(dipId, flow);
    if (fromBackend === null || !this.#canTranslate(flow)) return false;
    // Reset the record's last-seen time, or the next process could read the idle time of the record's previous flow.
    this.records[record * RECORD_WORDS + RECORD_SEEN] = seenNow(this.#clock);
    const value = this.#flow;
    value.setUint32(FLOW.record, record, true);
    value.setUint32(FLOW.version, version, true);
    this.#put(fromBackend, flow.vip, flow.vipPort, source ? clientEnd(flow) : ROUTED);
    const hop = source ? otherEnd(source) : hopTo(this.backend(dipId)!); // connected, as checked above
    this.#put(this.#key.fromWire(flow), flow.dip, flow.dipPort, hop);
    return true;
  }

  /** Returns the interfaces of a DIP's backend; undefined: it is not connected. */
  backend(dipId: number): BackendInterfaces | undefined {
    return this.#backends.get(this.backendIds.get(dipId) ?? dipId);
  }

  /**
   * Writes the `struct flow` that translates replies to a backend, without a port. Returns the index of the interface
   * that receives the backend's packets; null: the kernel cannot translate these replies.
   */
  writePathTo(value: DataView, at: number, { dipId, locator, dip, vip }: KernelPortSet): number | null {
    const backend = this.backend(dipId);
    if (backend === undefined || !this.#canTranslate({ locator, remote: vip })) return null;
    writeTranslation(value, at, dip, 0, hopTo(backend));
    return backend.from;
  }

  flush(): void {
    if (this.#hasOtherBackends) this.#updateEndpoints();
    if (this.#gone.size > 0) this.#forgetGone();
    if (this.#rerouted.length > 0) this.#reroute();
    this.#write();
  }

  #write(): void {
    const count = this.#waiting;
    if (count === 0) return;
    this.#waiting = 0;
    const refused = this.#waitingFor!.setBatch(this.#keys, this.#values, count, MAPS.flows);
    if (refused.length === 0) return;
    // The map is full, or memory is short. Invalidate both directions of these flows; a later packet adds them again.
    const values = new DataView(this.#values.buffer);
    const records = new Set(refused.map((entry) => values.getUint32(entry * FLOW.sizeof + FLOW.record, true)));
    for (const record of records) this.records[record * RECORD_WORDS]!++;
  }

  #reroute(): void {
    const nameOf = (to: number, address: AddressWords): string => `${to} ${address.join()}`;
    const backends = new Map(this.#rerouted.map((backend) => [nameOf(backend.to, backend.address), backend]));
    this.#rerouted = [];
    const interfaces = new Set([...backends.values()].map(({ to }) => to));
    this.#walk((key, value) => {
      if ((key.getUint32(KEY.protocol, true) & OF_WIRE) === 0 || !interfaces.has(value.getUint32(FLOW.interface, true)))
        return;
      const address = readAddress(value, FLOW.address);
      const backend = backends.get(nameOf(value.getUint32(FLOW.interface, true), address));
      if (backend === undefined) return;
      const before = nameOfKey(value);
      writeTranslation(value, 0, address, value.getUint16(FLOW.port), hopTo(backend));
      if (nameOfKey(value) !== before) this.#append(key, value);
    });
  }

  fit(records: number): boolean {
    this.flush();
    return this.#tables.fit(records);
  }

  forget(record: number, dipId: number, flow: OffloadedFlow): void {
    this.flush();
    this.#tables.of(record).delete(this.#key.fromWire(flow));
    const key = this.#fromBackend(dipId, flow);
    if (key !== null) this.#tables.of(record).delete(key);
  }

  endConnection(dipId: number, flow: OffloadedFlow): void {
    const key = this.#fromBackend(dipId, flow);
    if (key !== null) this.#connections?.end(key);
  }

  setMuxes(muxes: readonly AddressWords[]): void {
    const before = this.#muxKeys;
    this.#muxKeys = new Map();
    for (const mux of muxes) {
      const key = addressKey(mux);
      this.#muxes.set(key, Uint32Array.of(1));
      this.#rememberMux(key);
    }
    for (const [name, key] of before) if (!this.#muxKeys.has(name)) this.#muxes.delete(key);
  }

  idleMs(record: number): number {
    return idleMs(seenNow(this.#clock), this.records[record * RECORD_WORDS + RECORD_SEEN]!);
  }

  inherited(): readonly InheritedFlow[] {
    if (!this.tookOver) return [];
    const now = seenNow(this.#clock);
    const found: InheritedFlow[] = [];
    const keep = flowCopier();
    this.#walk((key, value) => {
      if ((key.getUint32(KEY.protocol, true) & OF_WIRE) === 0) return; // the other direction has the same flow
      const seen = this.records[value.getUint32(FLOW.record, true) * RECORD_WORDS + RECORD_SEEN]!;
      found.push(keep(key, value, idleMs(now, seen)));
    });
    return found.sort((a, b) => b.idleMs - a.idleMs);
  }

  clean(): void {
    this.#walk(() => undefined);
  }

  forgetAll(): void {
    this.#tables.forgetAll();
    this.clean();
  }

  /** Calls `entry` for each valid map entry, and deletes the entries whose version differs from their record's. */
  #walk(entry: (key: DataView, value: DataView) => void): void {
    this.flush();
    for (const map of this.#tables.all) {
      const left: DataView[] = [];
      readMap(map.fd, MAPS.flows, (key, value) => {
        if (value.getUint32(FLOW.record, true) === HELD) return;
        const version = this.records[value.getUint32(FLOW.record, true) * RECORD_WORDS];
        if (version === value.getUint32(FLOW.version, true)) entry(key, value);
        else left.push(copyOf(key));
      });
      for (const key of left) map.delete(key);
    }
  }

  #forgetGone(): void {
    const gone = this.#gone;
    this.#gone = new Set();
    const records = new Set<number>();
    this.#walk((_key, value) => {
      const to = value.getUint32(FLOW.interface, true);
      if (gone.has(to) || (to === 0 && gone.has(readAddress(value, FLOW.address).join())))
        records.add(value.getUint32(FLOW.record, true));
    });
    for (const record of records) this.records[record * RECORD_WORDS]!++;
    if (records.size > 0) this.clean();
  }

  /**
   * True if the kernel can forward the flow. Outer and inner header may have different families only if the kernel can
   * change the family of a packet.
   */
  #canTranslate({ locator, remote }: Pick<OffloadedFlow, "locator" | "remote">): boolean {
    if (locator === null || this.#mayMixFamilies) return true;
    const [isOuterIpv4, isIpv4] = [locator, remote].map((words) => isIpv4Words(words[0], words[1], words[2]));
    return isOuterIpv4 === isIpv4;
  }

  #put(key: DataView, address: AddressWords, port: number, hop: Hop): void {
    writeTranslation(this.#flow, 0, address, port, hop);
    this.#append(key, this.#flow);
  }

  #append(key: DataView, value: DataView): void {
    const map = this.#tables.of(value.getUint32(FLOW.record, true));
    if (this.#waiting === WAITING || (this.#waiting > 0 && map !== this.#waitingFor)) this.#write();
    this.#waitingFor = map;
    this.#keys.set(new Uint8Array(key.buffer, key.byteOffset, KEY.sizeof), this.#waiting * KEY.sizeof);
    this.#values.set(new Uint8Array(value.buffer, value.byteOffset, FLOW.sizeof), this.#waiting * FLOW.sizeof);
    this.#waiting++;
  }

  /** Returns the key of the flow's packets from its backend; null: the backend is not connected. */
  #fromBackend(dipId: number, flow: OffloadedFlow): DataView | null {
    if (flow.source !== undefined) return this.#key.fromCarried(flow, flow.source);
    const backend = this.backend(dipId);
    return backend === undefined ? null : this.#key.fromBackend(flow, flow.remote, flow.remotePort, backend.from);
  }

  #rememberMux(key: DataView): void {
    this.#muxKeys.set(nameOfKey(key), copyOf(key));
  }
}

const hopTo = ({ to, address, frame }: BackendInterfaces): Hop => ({ interface: to, neighbour: address, frame });

const isSame = (a: BackendInterfaces, b: BackendInterfaces): boolean =>
  a.from === b.from && a.to === b.to && String([a.address, a.frame]) === String([b.address, b.frame]);
