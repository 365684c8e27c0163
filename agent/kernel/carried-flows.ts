/** The sources of carried flows in the kernel's maps (`host-sources.h`, `host-replies.h`). */
import {
  type CarriedEnds,
  type CarriedFlow,
  type ClientEnds,
  flowPortsOf,
  indexOfSource,
  type KernelSources,
  type PortRun,
  portOfSource,
} from "../../lib/dataplane/carried-flows.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { dipOfCookie } from "../../lib/dataplane/kernel-ports.js";
import type { FlowSource, OffloadedFlow } from "../../lib/dataplane/offloaded-flow.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { readAddress } from "../../lib/packet/address-words.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { readMap } from "./bpf-batch.js";
import { clientEnd, FlowKeys, HELD, OF_WIRE, otherEnd, writeTranslation } from "./flow-entries.js";
import { copyOf, sharedWords } from "./host-programs.js";
import { flowCopier } from "./kept-flow.js";
import { idleMs, type KernelClock, seenNow, SYSTEM_CLOCK } from "./seen-clock.js";

const { flow: FLOW, flow_key: KEY, pending_flow: PENDING, endpoint_key: ENDPOINT, served: SERVED } = HOST_BPF.structs;
const { WITH_AGENT, OUTBOUND, UNLOGGED } = HOST_BPF.enums.stage;
/** Value of `pending_flow.closed` after both sides have closed the connection. */
const BOTH_CLOSED = 3;
/** Time in ms for which a new pending flow keeps its source: its log record may be unread, or a reply may come. */
const PENDING_MS = 2_000;
/** Time in ms for which a flow that is missing from the log waits for the backend's replies. */
const ANSWER_MS = 30_000;
/** Time in ms for which a UDP flow of the server keeps its ports, as in `holds_source`. */
const OWN_UDP_MS = 120_000;

export class CarriedFlows implements KernelSources {
  readonly #flows: BpfMap;
  readonly #pending: BpfMap;
  readonly #served: Int32Array;
  readonly #clock: KernelClock;
  /** Writes the queued offloaded flows now. If written after `hold`, they would overwrite its entries. */
  readonly #flush: () => void;
  readonly #keys = new FlowKeys();
  readonly #flow = new DataView(new ArrayBuffer(FLOW.sizeof));
  readonly #entry = new DataView(new ArrayBuffer(PENDING.sizeof));
  /** Value of `flow.version` that marks the `HELD` entries of this process. */
  readonly #version: number;

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>, flush: () => void, clock = SYSTEM_CLOCK) {
    this.#flows = new BpfMap(maps.get("flows")!); // all are there
    this.#pending = new BpfMap(maps.get("pending_flows")!);
    this.#served = sharedWords(maps, "served_ports");
    this.#flush = flush;
    this.#clock = clock;
    this.#version = seenNow(clock) >>> 0;
  }

  setPorts(ports: PortRun): void {
    const { first, count } = flowPortsOf(ports);
    this.#served.set([ports.first, ports.count], SERVED.carrier_ports / 4);
    this.#served.set([first, count], SERVED.flow_ports / 4);
  }

  /** See `KernelSources.given`. Mirrors `hinted_source` in host-sources.h. */
  given(flow: OffloadedFlow, addresses: readonly AddressWords[]): number {
    const word = this.#hintOf(flow);
    const address = addresses[indexOfSource(word)];
    if (word === 0 || address === undefined) return 0;
    return this.#clientAt(flow, { address, port: portOfSource(word), index: 0 }) === "same" ? word : 0;
  }

  isOutdated(flow: CarriedFlow): boolean {
    const hinted = portOfSource(this.#hintOf(flow));
    return (hinted !== 0 && hinted !== flow.source.port) || this.#clientAt(flow, flow.source) === "other";
  }

  #hintKey(flow: OffloadedFlow): DataView {
    return this.#keys.fromWire(flow, flow.dip, flow.dipPort << 16);
  }

  #hintOf(flow: OffloadedFlow): number {
    return this.#pending.get(this.#hintKey(flow), this.#entry) ? this.#entry.getUint32(PENDING.index, true) : 0;
  }

  /** Compares the client of the flow with that of the pending flow that has this source. */
  #clientAt(flow: OffloadedFlow, source: FlowSource): "none" | "same" | "other" {
    const entry = this.#entry;
    const exists = this.#pending.get(this.#keys.fromCarried(flow, source), entry);
    if (!exists || entry.getUint32(PENDING.stage, true) < UNLOGGED) return "none";
    const has = (field: number, address: AddressWords): boolean =>
      readAddress(entry, PENDING.endpoint + field).every((word, at) => word === address[at]);
    const hasPorts =
      entry.getUint16(PENDING.client_port) === flow.remotePort &&
      entry.getUint16(PENDING.endpoint + ENDPOINT.port) === flow.vipPort;
    return hasPorts && has(ENDPOINT.at, flow.remote) && has(ENDPOINT.vip, flow.vip) ? "same" : "other";
  }

  take(flow: CarriedFlow, isKnown: boolean): boolean {
    const key = this.#keys.fromCarried(flow, flow.source);
    if (this.#flows.get(key, this.#flow) || this.#isUsed(key, flow.protocol, isKnown)) return false;
    this.#pending.delete(key);
    this.#pending.delete(this.#hintKey(flow));
    return true;
  }

  /** True if the key belongs to the server's own flow, or to a pending flow that this process may not have seen yet. */
  #isUsed(key: DataView, protocol: number, isKnown = false): boolean {
    const entry = this.#entry;
    if (!this.#pending.get(key, entry)) return false;
    const ageMs = this.#ageMs();
    const isOpen = protocol === PROTOCOL_TCP && entry.getUint8(PENDING.closed) !== BOTH_CLOSED;
    const stage = entry.getUint32(PENDING.stage, true);
    if (stage === OUTBOUND) return isOpen || ageMs < OWN_UDP_MS;
    const isUnlogged = stage === UNLOGGED && isOpen && entry.getUint32(PENDING.number, true) !== 0;
    return isUnlogged || (stage !== WITH_AGENT && !isKnown && ageMs < PENDING_MS);
  }

  hold(flow: CarriedFlow): boolean {
    const value = this.#flow;
    this.#flush();
    value.setUint32(FLOW.record, HELD, true);
    value.setUint32(FLOW.version, this.#version, true);
    const put = (key: DataView): boolean => this.#flows.setBatch(key, value, 1, HOST_BPF.maps.flows).length === 0;
    writeTranslation(value, 0, flow.vip, flow.vipPort, clientEnd(flow));
    if (!put(this.#keys.fromCarried(flow, flow.source))) return false;
    writeTranslation(value, 0, flow.dip, flow.dipPort, otherEnd(flow.source));
    put(this.#keys.fromWire(flow)); // may fail: the key of the backend's packets suffices to hold the source
    return true;
  }

  release(flow: CarriedFlow): void {
    this.#flush();
    this.#flows.delete(this.#keys.fromWire(flow));
    this.#flows.delete(this.#keys.fromCarried(flow, flow.source));
  }

  heldByFormer(): readonly OffloadedFlow[] {
    const keep = flowCopier();
    const ofClients = this.#formerEntries().filter(([key]) => (key.getUint32(KEY.protocol, true) & OF_WIRE) !== 0);
    return ofClients.map(([key, value]) => keep(key, value, 0).read());
  }

  releaseFormer(): void {
    for (const [key] of this.#formerEntries()) this.#flows.delete(key);
  }

  #formerEntries(): readonly (readonly [key: DataView, value: DataView])[] {
    const former: [DataView, DataView][] = [];
    this.#flush();
    readMap(this.#flows.fd, HOST_BPF.maps.flows, (key, value) => {
      if (value.getUint32(FLOW.record, true) === HELD && value.getUint32(FLOW.version, true) !== this.#version)
        former.push([copyOf(key), copyOf(value)]);
    });
    return former;
  }

  expectAnswers(ends: CarriedEnds): boolean {
    const key = this.#keys.fromCarried(ends, ends.source);
    if (this.#pending.get(key, this.#entry) && this.#entry.getUint32(PENDING.stage, true) >= UNLOGGED) return true;
    if (this.#isUsed(key, ends.protocol)) return false;
    const marker = new DataView(new ArrayBuffer(PENDING.sizeof)); // its stage is `WITH_AGENT`
    marker.setUint32(PENDING.begun, seenNow(this.#clock), true);
    this.#pending.set(key, marker);
    return true;
  }

  unlogged(ends: CarriedEnds): ClientEnds | null {
    const entry = this.#entry;
    const exists = this.#pending.get(this.#keys.fromCarried(ends, ends.source), entry);
    if (!exists || entry.getUint32(PENDING.stage, true) !== UNLOGGED || this.#ageMs() > ANSWER_MS) return null;
    return {
      remote: readAddress(entry, PENDING.endpoint + ENDPOINT.at),
      remotePort: entry.getUint16(PENDING.client_port),
      vip: readAddress(entry, PENDING.endpoint + ENDPOINT.vip),
      vipPort: entry.getUint16(PENDING.endpoint + ENDPOINT.port),
      dipId: dipOfCookie(entry.getUint32(PENDING.cookie, true)),
    };
  }

  /** Age of the pending flow that was read last. */
  #ageMs(): number {
    return idleMs(seenNow(this.#clock), this.#entry.getUint32(PENDING.begun, true));
  }
}
