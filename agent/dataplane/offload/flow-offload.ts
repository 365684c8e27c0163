/**
 * Offloaded flows: the kernel translates their packets without the pipeline (`agent/kernel/bpf/host.h`).
 *
 *     new flow to an endpoint --> the kernel translates and logs it; `tracker.ts` follows
 *     pipeline --16 packets, or 250 ms--> offloaded: both directions, and a record in shared memory
 *     record --packets, bytes, acknowledgements, every second--> NAT entry, counters, health
 *     SYN, RST, second FIN, end of the entry --> forgotten, by incrementing the record's version
 *
 * (M1) The agent sees packets with SYN, FIN or RST, fragments and ICMP: in the pipeline, or in the log of those that
 *      the kernel has sent. A FIN may be part of a summary.
 * (M2) A flow is offloaded only while its record has the version that it was added with. Incrementing the version is
 *      enough to forget the flow, whatever the kernel's maps still contain.
 * (M3) Records outlive this process. The next process creates NAT entries from them (`inherited-flows.ts`).
 * (M4) A connection of which one side does not answer passes through the pipeline, which counts repeated segments.
 * (M5) A lease names one port (`kernel-rules.ts`), so flows of a fenced rule for several ports pass the pipeline.
 *      So do flows behind a closed gate, which has no lease.
 */
import { hasManyPorts } from "../../../lib/dataplane/host-items.js";
import type { CaptureScope } from "../../../lib/dataplane/capture/capture-scope.js";
import { isSameAddress } from "../../../lib/dataplane/capture/seen-packet.js";
import { cookieOfDip } from "../../../lib/dataplane/kernel-ports.js";
import {
  FIRST_RECORDS,
  type KernelFlows,
  type InheritedFlow,
  type OffloadedFlow,
  LOST_ENDS,
  RECORD_ACKNOWLEDGED,
  RECORD_SAVED,
  RECORD_COOKIE,
  RECORD_VERSION,
  RECORD_WORDS,
  type UnloggedFlow,
  type VipPort,
} from "../../../lib/dataplane/offloaded-flow.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { TCP_FIN, TCP_RST, TCP_SYN } from "../../../lib/packet/tcp.js";
import type { RecordParts } from "../records/flow-record.js";
import { isEvictable, type SourcePorts } from "../carrier/source-ports.js";
import { NO_COUNTER } from "../counters.js";
import type { DirectFlows } from "../flows/direct-flows.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import { NatFlow } from "../flows/nat-flow.js";
import { CLOSING } from "../flows/nat-queues.js";
import { INBOUND } from "../flows/nat-state.js";
import { OffloadRecords } from "./offload-records.js";
import type { ReservedAddresses } from "../reserved.js";
import { KernelStats } from "./kernel-stats.js";
import { advanceToAcks, advanceToFin } from "./recorded-acks.js";
import type { HostPacket } from "../host-packet.js";
import { endOfRemote, hasBothFins, hasFin, restoreTcp, trackOffloadedAcks, trackLostEnds } from "../flows/tcp-track.js";

/** A flow is offloaded at once after this many packets, else after `PENDING_MS`. Most connections end earlier. */
const PACKETS_MIN = 16;
const PENDING_MS = 250;
/** Maximum number of flows that wait for `PENDING_MS`. A scan finds further flows once there is room again. */
const PENDING_MAX = 16_384;
/** Maximum number of flows added per tick. */
const ADDED_MAX = 1_024;
/** Time in ms for reading all records once. With more than `FIRST_RECORDS`, a round takes longer in proportion. */
const ROUND_MS = 1_000;

export interface OffloadParts extends RecordParts {
  readonly direct: DirectFlows;
  readonly reserved: ReservedAddresses;
  readonly sources: SourcePorts;
}

export class FlowOffload {
  /** Called when a connection is closed because of the `LOST_ENDS` bits in its record. */
  onLostEnd: (entry: number) => void = () => undefined;
  readonly kernelStats: KernelStats;
  /** Time in ms of the current batch or tick, or when logged packets were sent. `logReadMs`: when the log was read. */
  nowMs = 0;
  logReadMs = 0;
  /** Hooks of `KernelSnat`: whether a flow that is a SNAT session may be offloaded, and the notice that it is. */
  kernelSnat: { mayLeave(entry: number): boolean; leaves(entry: number): void } | null = null;
  readonly #kernel: KernelFlows | null;
  readonly #parts: OffloadParts;
  readonly #records: OffloadRecords;
  readonly #scratch = new NatFlow();
  /** Ring of pending entries and the times in ms at which they were added. */
  readonly #pending: Int32Array;
  readonly #pendingSinceMs: Float64Array;
  readonly #isPending: Uint8Array;
  #pendingFirst = 0;
  #pendingCount = 0;
  /** Lowest entry that was skipped because the `#pending` ring was full. */
  #firstSkipped = Infinity;
  /** Next record to read, and the time in ms of the last tick. */
  #next = 0;
  #tickedMs = 0;
  /** Scopes of running packet captures. Captured flows are not offloaded. */
  #watched: readonly CaptureScope[] = [];

  constructor(kernel: KernelFlows | null, parts: OffloadParts) {
    this.#kernel = kernel;
    this.#parts = parts;
    this.kernelStats = new KernelStats(kernel, parts);
    const entries = parts.nat.records;
    this.#records = new OffloadRecords(kernel, entries);
    this.#isPending = entries.column(Uint8Array);
    this.#pending = new Int32Array(PENDING_MAX);
    this.#pendingSinceMs = new Float64Array(PENDING_MAX);
  }

  /** Returns the flows of the previous process that are still in use, longest idle first. Call it once, at start. */
  takeInherited(): readonly InheritedFlow[] {
    const flows = this.#kernel?.inherited() ?? [];
    this.#records.reserve(flows);
    return flows;
  }

  /** See `KernelFlows.takeUnlogged`. */
  takeUnlogged(): readonly UnloggedFlow[] | null {
    return this.#kernel?.takeUnlogged() ?? null;
  }

  /** Releases the memory of free records. */
  trim(): void {
    this.#records.trim();
  }

  /** True if the kernel has kept the flows of a former process. */
  get tookOver(): boolean {
    return this.#kernel?.tookOver === true;
  }

  /**
   * True if the entry is an offloaded flow, or is new and about to be one. `isLast`: no flow will be added any more.
   */
  isInKernel(entry: number, nowMs: number, isLast: boolean): boolean {
    if (this.#kernel === null) return false;
    const isNew = !isLast && this.#parts.nat.history.ageMs(entry, nowMs) < 2 * PENDING_MS;
    return this.#records.isValid(entry) || (isNew && this.#mayOffload(entry, nowMs));
  }

  /** Number of offloaded flows. */
  get size(): number {
    return this.#records.size;
  }

  /**
   * Call this when the pipeline has translated a packet by the entry, and would translate the next ones in the same
   * way.
   */
  consider(entry: number, nowMs: number): void {
    if (this.#kernel === null || this.#records.isValid(entry)) return;
    const { nat, sources } = this.#parts;
    const packets = nat.history.packets(entry, REMOTE) + nat.history.packets(entry, BACKEND);
    if (!this.#mayOffload(entry, nowMs)) this.#holdIfOpen(entry);
    // Offload a carried flow with a held source at once: only this process knows the source, so a restart ends it.
    else if (packets >= PACKETS_MIN || sources.isHeld(entry)) this.#add(entry);
    else if (this.#isPending[entry] === 0) this.#addLater(entry, nowMs);
  }

  #addLater(entry: number, nowMs: number): void {
    if (this.#pendingCount === PENDING_MAX) {
      this.#firstSkipped = Math.min(this.#firstSkipped, entry);
      this.#holdIfOpen(entry);
      return;
    }
    const index = (this.#pendingFirst + this.#pendingCount++) % PENDING_MAX;
    this.#pending[index] = entry;
    this.#pendingSinceMs[index] = nowMs;
    this.#isPending[entry] = 1;
  }

  /** Reserves the source of a carried flow while the flow is not offloaded. Returns true if the source is held. */
  holdSource(entry: number): boolean {
    return !this.#records.isValid(entry) && this.#parts.sources.hold(entry);
  }

  /** Holds the source of an open carried flow. Evictable flows rely on the kernel's table of pending flows. */
  #holdIfOpen(entry: number): void {
    const { nat, tables } = this.#parts;
    if (nat.isLive(entry) && tables.carriers.has(nat.dipSlot(entry)) && !isEvictable(nat, entry))
      this.holdSource(entry);
  }

  /** Updates an offloaded flow after a segment with these flags was tracked. */
  follow(entry: number, tcpFlags: number): void {
    if (this.#kernel === null || this.#records.of(entry) === NOT_FOUND) return;
    if ((tcpFlags & (TCP_SYN | TCP_RST)) !== 0) this.forget(entry);
    else if ((tcpFlags & TCP_FIN) === 0) return;
    else if (hasBothFins(this.#parts.nat, entry)) this.forget(entry);
    else this.#saveState(entry, this.#records.of(entry)); // the other side may still send for a long time
  }

  /** Ends the kernel's translation of the entry's flow. Its packets pass through the pipeline again. */
  forget(entry: number): void {
    const record = this.#records.of(entry);
    if (this.#kernel === null || record === NOT_FOUND) return;
    this.#kernel.records[record * RECORD_WORDS + RECORD_VERSION]!++; // (M2)
    // Holding the source overwrites the flow's keys, but only in the map of the first `FIRST_RECORDS` records.
    if (!this.holdSource(entry) || record >= FIRST_RECORDS)
      this.#kernel.forget(record, this.#dipId(entry), this.#flow(entry));
    this.read(entry); // read last: other CPUs could forward packets until now
    this.#records.release(entry, record);
  }

  /** As `forget`, but also ends the kernel's translation of a new connection that is not offloaded yet. */
  takeBack(entry: number): void {
    const remotePort = this.#parts.nat.remotePortInside(entry);
    this.forget(entry);
    if (this.#parts.sources.isOutdated(entry)) return; // the source now belongs to another client
    this.holdSource(entry);
    this.#kernel?.endConnection(this.#dipId(entry), { ...this.#flow(entry), remotePort });
  }

  /**
   * Updates the entry with the acknowledgements and the traffic of packets that the kernel has translated. Returns true
   * if there were any since the last call. `isAtFin`: the history already has the sequence numbers.
   */
  read(entry: number, isAtFin = false): boolean {
    const record = this.#records.of(entry);
    if (this.#kernel === null || record === NOT_FOUND) return false;
    const { nat, counters } = this.#parts;
    const words = this.#kernel.records;
    const at = record * RECORD_WORDS;
    const packetsIn = this.#records.since(record, 0);
    const packetsOut = this.#records.since(record, 1);
    const readMs = this.#records.readMs[record]!;
    this.#records.readMs[record] = this.nowMs;
    const isTcp = nat.protocol(entry) === PROTOCOL_TCP;
    const ackOutside = words[at + RECORD_ACKNOWLEDGED]!;
    const ackInside = words[at + RECORD_ACKNOWLEDGED + 1]!;
    // Needed even without new packets: a FIN may have been tracked only after its ACK was read from the record.
    if (isTcp) trackOffloadedAcks(nat, entry, ackInside, ackOutside, this.nowMs);
    if (packetsIn + packetsOut === 0) return false;
    const bytesIn = this.#records.since(record, 2);
    const bytesOut = this.#records.since(record, 3);
    const lastMs = this.#lastMs(record);
    nat.history.quiet(entry, readMs); // the new packets came after the last read
    nat.history.countFromKernel(entry, REMOTE, packetsIn, bytesIn, lastMs, packetsOut > 0);
    nat.history.countFromKernel(entry, BACKEND, packetsOut, bytesOut, lastMs, packetsIn > 0);
    counters.countFromKernel(nat.dipSlot(entry), nat.counter[entry]!, REMOTE, packetsIn, bytesIn);
    counters.countFromKernel(nat.dipSlot(entry), nat.counter[entry]!, BACKEND, packetsOut, bytesOut);
    if (isTcp) {
      nat.ackOutside[entry] = ackOutside;
      nat.ackInside[entry] = ackInside;
      if (!isAtFin) advanceToAcks(nat, entry, lastMs);
    } else {
      if (packetsIn > 0) nat.history.hasData(entry, REMOTE, lastMs);
      if (packetsOut > 0) nat.history.hasData(entry, BACKEND, lastMs);
    }
    return true;
  }

  /** As `read`, before a side's first FIN is tracked. Returns the pause in ms before the FIN, see `advanceToFin`. */
  readAtFin(packet: HostPacket, finMs: number): number {
    const record = this.#records.of(packet.entry);
    if (this.#kernel === null || record === NOT_FOUND) return 0;
    const at = record * RECORD_WORDS + RECORD_ACKNOWLEDGED + (packet.isFromBackend ? BACKEND : REMOTE);
    const pauseMs = advanceToFin(this.#parts.nat, packet, this.#kernel.records[at]!, finMs, this.#lastMs(record));
    this.read(packet.entry, true);
    return pauseMs;
  }

  #lastMs(record: number): number {
    return Math.max(this.nowMs, this.logReadMs) - this.#kernel!.idleMs(record);
  }

  /** Keeps the flows in these scopes with the pipeline, and takes them back from the kernel. */
  watch(scopes: readonly CaptureScope[]): void {
    this.#watched = scopes;
    if (this.#kernel === null || scopes.length === 0) return;
    for (let entry = 0; entry < this.#parts.nat.end; entry++)
      if (this.#records.of(entry) !== NOT_FOUND && this.#isWatched(entry)) this.forget(entry);
  }

  /** Offloads all suitable flows, including pending ones. Call it before the process ends. */
  addAll(nowMs: number): void {
    for (let entry = 0; this.#kernel !== null && entry < this.#parts.nat.end; entry++)
      if (!this.#records.isValid(entry) && this.#mayOffload(entry, nowMs)) this.#add(entry);
    this.flush();
  }

  /** Passes new flows to the kernel. Call this after each batch of packets. */
  flush(): void {
    this.#kernel?.flush();
  }

  /** Call this every 20 ms, or less often while the host is idle. */
  tick(nowMs: number): void {
    if (this.#kernel === null) return;
    const passedMs = Math.min(nowMs - this.#tickedMs, ROUND_MS);
    this.#tickedMs = nowMs;
    this.kernelStats.take(nowMs);
    const isCaughtUp = this.#addDue(nowMs);
    this.flush();
    if (isCaughtUp) this.#kernel.markCaughtUp();
    this.#readNext(Math.ceil((Math.min(this.#records.end, FIRST_RECORDS) * passedMs) / ROUND_MS), nowMs);
  }

  /** Offloads the flows that have been pending for `PENDING_MS`. Returns false if some are left for the next tick. */
  #addDue(nowMs: number): boolean {
    for (let left = ADDED_MAX; this.#pendingCount > 0;) {
      const index = this.#pendingFirst;
      if (nowMs - this.#pendingSinceMs[index]! < PENDING_MS) break;
      const entry = this.#pending[index]!;
      const isDue = !this.#records.isValid(entry) && this.#mayOffload(entry, nowMs);
      if (isDue && left-- === 0) return false;
      this.#pendingFirst = (index + 1) % PENDING_MAX;
      this.#pendingCount--;
      this.#isPending[entry] = 0;
      if (isDue) this.#add(entry);
      else this.#holdIfOpen(entry);
    }
    const { nat } = this.#parts;
    while (this.#firstSkipped < nat.end && this.#pendingCount < PENDING_MAX / 2)
      this.consider(this.#firstSkipped++, nowMs);
    if (this.#firstSkipped >= nat.end) this.#firstSkipped = Infinity;
    return true;
  }

  /** Brings all counters up to date. Otherwise they are up to a second behind the kernel. */
  readAll(nowMs: number): void {
    this.nowMs = nowMs;
    this.kernelStats.take(nowMs);
    this.#readNext(this.#records.end, nowMs);
  }

  #readNext(records: number, nowMs: number): void {
    const { nat } = this.#parts;
    if (this.size === 0) return;
    for (let left = records; left > 0; left--) {
      const record = this.#next < this.#records.end ? this.#next : 0;
      const entry = this.#records.entryOf(record);
      this.#next = record + 1;
      if (entry === NOT_FOUND) continue;
      const lost = this.#kernel!.records[record * RECORD_WORDS + RECORD_COOKIE]! & LOST_ENDS;
      if (lost !== 0 && this.#endsBy(lost, entry, nowMs)) continue;
      if (record >= FIRST_RECORDS && this.size < FIRST_RECORDS / 2) this.#moveDown(entry, lost, nowMs);
      if (!this.read(entry)) continue;
      nat.queues.touch(entry, nowMs);
      if (this.#lacksAnswer(entry, nowMs)) this.forget(entry); // (M4)
    }
  }

  /** Closes the connection if, with the unlogged closes in `lost` (`LOST_ENDS`), both sides have closed. True: done. */
  #endsBy(lost: number, entry: number, nowMs: number): boolean {
    const { nat } = this.#parts;
    if (this.read(entry)) nat.queues.touch(entry, nowMs);
    if (!trackLostEnds(nat, entry, lost, nowMs)) return false;
    this.forget(entry);
    this.onLostEnd(entry);
    return true;
  }

  /** Moves a flow to a record below `FIRST_RECORDS`, so that the kernel's additional maps can be deleted. */
  #moveDown(entry: number, lostEnds: number, nowMs: number): void {
    if (this.read(entry)) this.#parts.nat.queues.touch(entry, nowMs);
    this.forget(entry);
    if (this.#mayOffload(entry, nowMs)) this.#add(entry);
    const record = this.#records.of(entry);
    if (record !== NOT_FOUND) this.#kernel!.records[record * RECORD_WORDS + RECORD_COOKIE]! |= lostEnds;
    this.flush();
  }

  /** Assigns the record of an inherited flow to the entry that was created from it (M3). */
  adopt(entry: number, { record, version }: InheritedFlow): void {
    const words = this.#kernel!.records; // inherited flows exist only with a kernel's table
    const at = record * RECORD_WORDS;
    const { nat } = this.#parts;
    const saved = words[at + RECORD_SAVED]!;
    restoreTcp(nat, entry, (saved >>> 8) & 0xff, (saved >>> 16) & 0xff, words[at + RECORD_SAVED + 2]!);
    nat.finInside[entry] = words[at + RECORD_SAVED + 1]!;
    nat.ackOutside[entry] = words[at + RECORD_ACKNOWLEDGED]!;
    nat.ackInside[entry] = words[at + RECORD_ACKNOWLEDGED + 1]!;
    words[at + RECORD_COOKIE] = (words[at + RECORD_COOKIE]! & LOST_ENDS) | cookieOfDip(this.#dipId(entry));
    this.#records.own(entry, record, version, this.nowMs);
  }

  /** Ends the kernel's translation of inherited flows that get no entry. Their packets pass through the pipeline. */
  disown(flows: readonly InheritedFlow[]): void {
    if (flows.length === 0) return;
    for (const { record } of flows) {
      this.#kernel!.records[record * RECORD_WORDS + RECORD_VERSION]!++;
      this.#records.free(record);
    }
    this.#kernel!.clean();
  }

  /** True if a lease of the kernel limits the flow. */
  hasLease(flow: VipPort): boolean {
    return this.#kernel?.hasLease(flow) === true;
  }

  /** Direction of the inherited flow: `INBOUND` or `OUTBOUND`. */
  directionOf(flow: InheritedFlow): number {
    return this.#kernel!.records[flow.record * RECORD_WORDS + RECORD_SAVED]! & 0xff;
  }

  // ---- records ----

  /**
   * True for established or half-closed TCP and UDP flows. FastPath flows and hairpin flows are excluded, because they
   * need more than the translation of one end.
   */
  #mayOffload(entry: number, nowMs: number): boolean {
    const { nat, tables, direct, reserved } = this.#parts;
    if (this.#watched.length > 0 && this.#isWatched(entry)) return false;
    if (!nat.isLive(entry) || nat.isDetached(entry) || reserved.isHairpin(nat.remote(entry))) return false;
    // the kernel's program translates only one end, unless it carries the flow
    if (nat.remotePort(entry) !== nat.remotePortInside(entry) && !tables.carriers.has(nat.dipSlot(entry))) return false;
    const protocol = nat.protocol(entry);
    if (protocol !== PROTOCOL_TCP && protocol !== PROTOCOL_UDP) return false;
    if (this.#parts.tables.gates.size > 0 && this.#escapesLeases(entry)) return false; // (M5)
    const queue = nat.state(entry);
    if (this.#lacksAnswer(entry, nowMs)) return false; // (M4)
    if (this.kernelSnat?.mayLeave(entry) === false) return false;
    const isOpen = queue === nat.idleQueue[entry] || (queue === CLOSING && !hasBothFins(nat, entry));
    return isOpen && !direct.isUnconfirmed(entry) && !direct.isDirect(entry, nowMs);
  }

  #escapesLeases(entry: number): boolean {
    const { nat, tables } = this.#parts;
    const { endpoints, gates } = tables;
    const endpoint = endpoints.find(nat.vip(entry), nat.protocol(entry), nat.vipPort(entry), this.#dipId(entry));
    if (nat.direction[entry] === INBOUND && endpoints.gate(endpoint) === "closed") return true;
    const item = endpoints.gated.get(endpoint);
    return item !== undefined && hasManyPorts(item) && gates.isFenced(item.poolId, item.dipId);
  }

  #lacksAnswer(entry: number, nowMs: number): boolean {
    const { nat } = this.#parts;
    return nat.protocol(entry) === PROTOCOL_TCP && nat.history.lacksAnswer(entry, nowMs);
  }

  #isWatched(entry: number): boolean {
    const { nat, addresses, tables } = this.#parts;
    const dipId = tables.portDips.backendOf(this.#dipId(entry));
    return this.#watched.some(
      ({ isAll, dipIds, vip }) =>
        isAll || dipIds.has(dipId) || (vip !== null && isSameAddress(vip, addresses.wordsOf(nat.vip(entry)))),
    );
  }

  #add(entry: number): void {
    const { sources } = this.#parts;
    if (sources.isOutdated(entry)) return;
    if (!this.#addKeys(entry)) return void this.holdSource(entry);
    sources.offloaded(entry, this.#records.of(entry) < FIRST_RECORDS);
  }

  /** Returns false if the flow stays with the pipeline. */
  #addKeys(entry: number): boolean {
    const before = this.#records.of(entry);
    // A SYN has invalidated the offloaded flow, but its record still has the old connection's last acknowledgement.
    if (before !== NOT_FOUND && hasFin(this.#parts.nat, entry)) return false;
    const record = before === NOT_FOUND ? this.#records.take() : before;
    if (record === NOT_FOUND) return false;
    const { nat } = this.#parts;
    const words = this.#kernel!.records;
    const at = record * RECORD_WORDS;
    words[at + RECORD_ACKNOWLEDGED] = nat.ackOutside[entry]!;
    words[at + RECORD_ACKNOWLEDGED + 1] = nat.ackInside[entry]!;
    words[at + RECORD_COOKIE] = cookieOfDip(this.#dipId(entry));
    this.#saveState(entry, record);
    const version = words[at + RECORD_VERSION]!;
    if (!this.#kernel!.add(record, version, this.#dipId(entry), this.#flow(entry))) {
      if (before === NOT_FOUND) this.#records.free(record);
      return false;
    }
    this.kernelSnat?.leaves(entry);
    this.#records.own(entry, record, version, this.nowMs);
    return true;
  }

  #saveState(entry: number, record: number): void {
    const { nat } = this.#parts;
    const at = record * RECORD_WORDS + RECORD_SAVED;
    const words = this.#kernel!.records;
    words[at] = nat.direction[entry]! | (nat.tcpFlags[entry]! << 8) | (nat.acks[entry]! << 16);
    words[at + 1] = nat.finInside[entry]!;
    words[at + 2] = endOfRemote(nat, entry);
  }

  // ---- flow of an entry ----

  #dipId(entry: number): number {
    return this.#parts.tables.dipId(this.#parts.nat.dipSlot(entry));
  }

  #flow(entry: number): OffloadedFlow {
    const { nat, tables, sources } = this.#parts;
    const isPlain = nat.vip(entry) === nat.dip(entry) && nat.counter[entry] === NO_COUNTER;
    const [flow, source] = [this.#scratch.read(nat, entry).words(tables), sources.sourceOf(entry)];
    return isPlain ? { ...flow, locator: null } : source === undefined ? flow : { ...flow, source };
  }
}
