/**
 * Endpoints of this host: (VIP, protocol, port, DIP) -> DIP port. The reverse look-up finds the endpoint of a backend's
 * packet from (DIP, protocol, DIP port) that has no NAT entry. A range has one record, with the key of its first port.
 */
import type { PoolId, VipId } from "../../../lib/core/brands.js";
import { hasPort } from "../../../lib/core/rule-ports.js";
import { dipPortsOf, type HostEndpointItem } from "../../../lib/dataplane/host-items.js";
import type { Addresses } from "./addresses.js";
import type { NatState } from "../flows/nat-state.js";
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { hasPorts } from "../../../lib/packet/parse.js";
import { RangeIndex } from "./range-index.js";

const NO_GROUPS: readonly string[] = [];
const NO_DIPS: readonly number[] = [];
const NO_RECORDS: readonly number[] = [];
/** Result of a search that has found more than one record. */
const SEVERAL = -2;

type GatedEndpoint = HostEndpointItem & { readonly poolId: PoolId };

/** "holding": packets are dropped, but connections survive until the next lease (`member-gates.ts`, G4). */
export type GateState = "open" | "holding" | "closed";

export class EndpointTable {
  readonly #addresses: Addresses;
  readonly #records: RecordTable;
  readonly #dipPort: Uint16Array;
  readonly #vipId: Uint32Array;
  readonly #items: (HostEndpointItem | undefined)[] = [];
  /** Number of endpoints with floating IP by DIP and VIP. */
  readonly #floating = new Map<number, Map<number, number>>();
  /** Records by (DIP, protocol, DIP port) as one number. Most ports have one. */
  readonly #byDipPort = new Map<number, readonly number[]>();
  /** Ids of DIPs by (VIP, protocol, port) as one number. */
  readonly #byVipPort = new Map<number, number[]>();
  /** Endpoints with a port range are in these two indexes, and not in the maps above. */
  readonly #rangesOfDip = new RangeIndex();
  readonly #rangesOfVip = new RangeIndex();
  readonly #dipIds: number[] = [];
  /** Records with `sendFirst` by backend, in the order of VIP id and port. */
  readonly #sendingFirst = new Map<number, readonly number[]>();
  readonly #gated = new Map<number, GatedEndpoint>();
  /** Gates that are not open. */
  readonly #closed = new Map<number, Exclude<GateState, "open">>();

  /** Backend of each record's DIP. The reverse look-up and floating VIPs go by backend (`port-dips.ts`). */
  readonly #backendIds: Uint32Array;
  readonly #backendOf: (dipId: number) => number;

  constructor(capacity: number, addresses: Addresses, backendOf = (dipId: number): number => dipId) {
    this.#backendIds = new Uint32Array(capacity);
    this.#backendOf = backendOf;
    this.#addresses = addresses;
    this.#records = new RecordTable(capacity);
    this.#dipPort = new Uint16Array(capacity);
    this.#vipId = new Uint32Array(capacity);
  }

  /** Endpoint of VIP:port for this DIP, or `NOT_FOUND`. */
  find(vip: number, protocol: number, port: number, dipId: number): number {
    if (!hasPorts(protocol)) return this.#findEveryProtocol(vip, dipId);
    const exact = this.findExact(vip, protocol, port, dipId);
    return exact !== NOT_FOUND ? exact : this.#records.find(vip, dipId, protocol << 16); // all ports
  }

  /**
   * Finds the endpoint of a packet that is neither TCP nor UDP. MUXes send such packets only by a rule for all
   * protocols, which has two endpoints here: all ports of TCP, and all ports of UDP.
   */
  #findEveryProtocol(vip: number, dipId: number): number {
    const tcp = this.#records.find(vip, dipId, PROTOCOL_TCP << 16);
    return tcp === NOT_FOUND ? NOT_FOUND : this.#records.find(vip, dipId, PROTOCOL_UDP << 16);
  }

  /** As `find`, without an endpoint for all ports. */
  findExact(vip: number, protocol: number, port: number, dipId: number): number {
    const beginning = this.#records.find(vip, dipId, (protocol << 16) | port);
    if (beginning !== NOT_FOUND) return beginning;
    for (const range of this.#rangesOfDip.of(this.#backendOf(dipId), protocol))
      if (hasPort(range, port) && this.vip(range.record) === (vip | 0) && this.dipId(range.record) === dipId)
        return range.record;
    return NOT_FOUND;
  }

  /** Ids of the DIPs that have an endpoint for exactly this port. 0: for all ports. Valid until the next call. */
  dipsAt(vip: number, protocol: number, port: number): readonly number[] {
    const ofPort = this.#byVipPort.get(portKey(vip, protocol, port)) ?? NO_DIPS;
    const ranges = this.#rangesOfVip.of(vip, protocol);
    if (ranges.length === 0) return ofPort;
    const dipIds = this.#dipIds;
    let count = 0;
    for (const dipId of ofPort) dipIds[count++] = dipId;
    for (const range of ranges)
      if (hasPort(range, port) && this.#takes(range.record, port)) dipIds[count++] = this.#items[range.record]!.dipId;
    dipIds.length = count;
    return dipIds;
  }

  /** The only endpoint that leads to (DIP, protocol, DIP port). `NOT_FOUND`: there is none, or more than one. */
  findOnlyByDipPort(dipId: number, protocol: number, dipPort: number): number {
    const record = this.#leadingTo(dipId, protocol, dipPort);
    return record === SEVERAL ? NOT_FOUND : record;
  }

  hasSendingFirst(dipId: number): boolean {
    return this.#sendingFirst.size > 0 && this.#sendingFirst.has(this.#backendOf(dipId));
  }

  /** True if the endpoint has `sendFirst`: the backend may send a flow's first datagram. False for `NOT_FOUND`. */
  sendsFirst(endpoint: number): boolean {
    return this.#items[endpoint]?.sendFirst === true;
  }

  /** The open endpoint by which a datagram from this port of the DIP begins a flow, or `NOT_FOUND`. */
  findSendingFirst(dipId: number, dipPort: number): number {
    for (const record of this.#sendingFirst.get(this.#backendOf(dipId)) ?? NO_RECORDS)
      if (hasPort(dipPortsOf(this.#items[record]!), dipPort) && !this.isEnded(record)) return record; // one in use
    return NOT_FOUND;
  }

  /** True if an endpoint leads to (DIP, protocol, DIP port). */
  leadsTo(dipId: number, protocol: number, dipPort: number): boolean {
    return this.#leadingTo(dipId, protocol, dipPort) !== NOT_FOUND;
  }

  /** Returns a record, `NOT_FOUND` or `SEVERAL`. */
  #leadingTo(ofDip: number, protocol: number, dipPort: number): number {
    const dipId = this.#backendOf(ofDip);
    const known = hasPorts(protocol) ? protocol : PROTOCOL_UDP; // as `#findEveryProtocol` does
    let found = onlyOf(this.#byDipPort.get(portKey(dipId, known, dipPort)));
    for (const range of this.#rangesOfDip.of(dipId, known))
      if (hasPort(range, dipPort) && this.#takes(range.record, dipPort))
        found = found === NOT_FOUND ? range.record : SEVERAL;
    return found !== NOT_FOUND ? found : onlyOf(this.#byDipPort.get(portKey(dipId, known, 0)));
  }

  /** True if the range endpoint `record` serves `port`, that is, no other endpoint has precedence there. */
  #takes(record: number, port: number): boolean {
    const { protocol, dipId } = this.#items[record]!; // the indexes have only records in use
    return this.findExact(this.vip(record), protocol, port, dipId) === record;
  }

  vip(endpoint: number): number {
    return this.#records.keyWord(endpoint, 0);
  }

  dipId(endpoint: number): number {
    return this.#records.keyWord(endpoint, 1);
  }

  vipId(endpoint: number): VipId {
    return this.#vipId[endpoint]! as VipId;
  }

  /** Port of the VIP that leads to `dipPort`. An endpoint for a range or all ports does not change the port. */
  portFor(endpoint: number, dipPort: number): number {
    const port = this.#records.keyWord(endpoint, 2) & 0xffff;
    return port === 0 || this.#items[endpoint]?.endPort !== undefined ? dipPort : port;
  }

  dipPortFor(endpoint: number, port: number): number {
    const dipPort = this.#dipPort[endpoint]!;
    return dipPort === 0 ? port : dipPort;
  }

  isFloating(endpoint: number): boolean {
    return this.#items[endpoint]?.floating === true;
  }

  /** True if flows of the endpoint must not use FastPath. */
  staysOnMuxes(endpoint: number): boolean {
    return this.#items[endpoint]?.fastpath === false;
  }

  dropsHairpin(endpoint: number): boolean {
    return this.#items[endpoint]?.hairpin === "drop";
  }

  /** True if the endpoint accepts no new flows: the drain of the DIP is over, or its gate is not open. */
  isEnded(endpoint: number): boolean {
    return this.#items[endpoint]?.ended === true || this.#closed.has(endpoint);
  }

  /** True if the endpoint's open flows continue, either now or once the next lease arrives. */
  keepsFlows(endpoint: number): boolean {
    return this.#items[endpoint]?.ended !== true && this.gate(endpoint) !== "closed";
  }

  /** The gate of the endpoint is closed (`member-gates.ts`). False for `NOT_FOUND`. */
  isClosed(endpoint: number): boolean {
    return this.#closed.has(endpoint);
  }

  get hasClosed(): boolean {
    return this.#closed.size > 0;
  }

  /** Endpoints that have a gate, by record. */
  get gated(): ReadonlyMap<number, GatedEndpoint> {
    return this.#gated;
  }

  /** Returns the state of the endpoint's gate. It is "open" until `setGate` changes it. */
  gate(endpoint: number): GateState {
    return this.#closed.get(endpoint) ?? "open";
  }

  setGate(endpoint: number, state: GateState): void {
    if (state === "open") this.#closed.delete(endpoint);
    else this.#closed.set(endpoint, state);
  }

  /** Security groups of the VIP. */
  groups(endpoint: number): readonly string[] {
    return this.#items[endpoint]?.groups ?? NO_GROUPS;
  }

  /** Only clients of the region may use the VIP. */
  isRegionOnly(endpoint: number): boolean {
    return this.#items[endpoint]?.regionOnly === true;
  }

  /** Sets the idle timeout of the endpoint's rule on a NAT entry. */
  applyIdle(endpoint: number, nat: NatState, entry: number): void {
    const item = this.#items[endpoint];
    const seconds = item?.idleSeconds;
    nat.setIdle(entry, seconds === undefined ? undefined : seconds * 1_000, item?.idleReset !== false);
  }

  /** True if the DIP's backend has this VIP as a floating IP, and so may send from it. */
  isFloatingVip(vip: number, dipId: number): boolean {
    return this.#floating.get(this.#backendOf(dipId))?.has(vip | 0) === true;
  }

  put(item: HostEndpointItem): void {
    const vip = this.#addresses.take(item.vip); // kept until `remove`
    const record = this.#records.upsert(vip, item.dipId, (item.protocol << 16) | item.port);
    this.#dipPort[record] = item.endPort === undefined ? item.dipPort : 0;
    this.#vipId[record] = item.vipId;
    this.#items[record] = item;
    const backendId = (this.#backendIds[record] = this.#backendOf(item.dipId));
    if (item.poolId !== undefined) this.#gated.set(record, { ...item, poolId: item.poolId });
    if (item.floating === true) this.#countFloating(vip, backendId, 1);
    if (item.sendFirst) this.#setSendingFirst(backendId, (records) => [...records, record]);
    if (item.endPort !== undefined) {
      const range = { record, port: item.port, endPort: item.endPort };
      this.#rangesOfDip.add(backendId, item.protocol, range);
      this.#rangesOfVip.add(vip, item.protocol, range);
      return;
    }
    const key = portKey(backendId, item.protocol, item.dipPort);
    this.#byDipPort.set(key, [...(this.#byDipPort.get(key) ?? []), record]);
    const vipKey = portKey(vip, item.protocol, item.port);
    if (this.#byVipPort.get(vipKey)?.push(item.dipId) === undefined) this.#byVipPort.set(vipKey, [item.dipId]);
  }

  remove(item: HostEndpointItem): void {
    const vip = this.#addresses.find(item.vip);
    const record = this.#records.find(vip, item.dipId, (item.protocol << 16) | item.port);
    if (record === NOT_FOUND) return;
    this.#items[record] = undefined;
    const backendId = this.#backendIds[record]!; // a record in use
    this.#gated.delete(record);
    this.#closed.delete(record);
    if (item.floating === true) this.#countFloating(vip, backendId, -1);
    if (item.sendFirst) this.#setSendingFirst(backendId, (records) => records.filter((other) => other !== record));
    this.#records.remove(record);
    this.#addresses.release(vip);
    if (item.endPort !== undefined) {
      this.#rangesOfDip.remove(backendId, item.protocol, record);
      this.#rangesOfVip.remove(vip, item.protocol, record);
      return;
    }
    const key = portKey(backendId, item.protocol, item.dipPort);
    const rest = (this.#byDipPort.get(key) ?? []).filter((other) => other !== record);
    if (rest.length === 0) this.#byDipPort.delete(key);
    else this.#byDipPort.set(key, rest);
    const vipKey = portKey(vip, item.protocol, item.port);
    const dipIds = this.#byVipPort.get(vipKey)!; // `put` has added the DIP
    dipIds.splice(dipIds.indexOf(item.dipId), 1);
    if (dipIds.length === 0) this.#byVipPort.delete(vipKey);
  }

  /** Updates a backend's `sendFirst` endpoints. Two may share a port, so sorting keeps the choice stable on restart. */
  #setSendingFirst(dipId: number, change: (records: readonly number[]) => number[]): void {
    const records = change(this.#sendingFirst.get(dipId) ?? []);
    records.sort((a, b) => this.vipId(a) - this.vipId(b) || this.#items[a]!.port - this.#items[b]!.port); // in use
    if (records.length === 0) this.#sendingFirst.delete(dipId);
    else this.#sendingFirst.set(dipId, records);
  }

  #countFloating(vip: number, dipId: number, by: 1 | -1): void {
    const byVip = this.#floating.get(dipId) ?? new Map<number, number>();
    const count = (byVip.get(vip | 0) ?? 0) + by;
    if (count === 0) byVip.delete(vip | 0);
    else byVip.set(vip | 0, count);
    if (byVip.size === 0) this.#floating.delete(dipId);
    else this.#floating.set(dipId, byVip);
  }
}

/** Key of a port of a DIP or VIP. Exact in a double: 32 + 5 + 16 bits. */
const portKey = (of: number, protocol: number, port: number): number => (of * 32 + protocol) * 65_536 + port;

const onlyOf = (records: readonly number[] | undefined): number =>
  records === undefined ? NOT_FOUND : records.length === 1 ? records[0]! : SEVERAL;
