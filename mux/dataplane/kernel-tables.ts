/**
 * Tables that the pipeline and the XDP program of a MUX share, in memory that both have mapped. The pipeline writes
 * where DIPs are, and which flows are still valid. The program counts what it forwards. Neither side makes a system
 * call for that.
 *
 *     vips         per queue and VIP    epoch, drop threshold | packets, bytes
 *     dips         per DIP              locator, epoch, longest packet that fits, route
 *     dipTraffic   per queue and DIP                          | packets, bytes
 *     entries      per flow-table entry epoch                 | time of the last packet
 *     shared       once                 clock, epoch of pools | counters and samples per queue
 *     newFlows     per queue                                  | flows that the program has begun
 *
 * A flow in the kernel stores the epochs that it was added with. Incrementing an epoch invalidates all flows that
 * depend on it: the program looks for the DIP of their next packets again. `mux/kernel/bpf/mux.h` declares the layouts.
 * `kernel-balancer.ts` writes the tables for other flows. The program also reads the flow table and the members.
 *
 * Numbers are 32-bit words in host byte order; counters have two words.
 */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { PathMtus } from "../../lib/dataplane/path-mtu.js";
import { WORD_BYTES } from "../../lib/dataplane/struct-layout.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { GRE_IN_UDP, IP_IN_IP, overheadBytes } from "../../lib/packet/tunnel.js";
import { RECORD_SHIFT } from "./flow-record.js";
import {
  KERNEL_LAYOUT,
  type KernelMemory,
  NEW_FLOW_KINDS,
  NEW_FLOWS_PER_QUEUE,
  SAMPLES_PER_QUEUE,
} from "./kernel-memory.js";

export * from "./kernel-memory.js";

/** Route of DIPs whose next hops are not known. The program leaves their packets to the pipeline. */
export const NO_ROUTE = 0;

/** Numbers of the routes to locators, which are given as four words. */
export interface KernelRoutes {
  find(a: number, b: number, c: number, d: number): number;
  /** Notes that packets have taken a route. */
  use(route: number): void;
  /** Called when a locator gets or loses its route. */
  onChange: ((a: number, b: number, c: number, d: number, route: number) => void) | null;
}

const { lengths } = MUX_BPF;
const {
  vip: VIP,
  dip: DIP,
  dip_traffic: TRAFFIC,
  entry: ENTRY,
  queue: QUEUE,
  sample: SAMPLE,
  shared: SHARED,
  new_flow: NEW_FLOW,
  flow_id: ID,
  binding: BINDING,
  young: YOUNG,
} = KERNEL_LAYOUT;

/** Number of DIPs that are examined at once. All then take at most 5 s, which is often enough for `PathMtus`. */
const DIPS_EXAMINED = 3_072;

/** Reasons for which the program drops packets, in the order of `enum drop_reason`. */
export const KERNEL_DROPS = ["fair_share", "no_rule", "no_dip", "rule_moved"] as const;

export interface KernelTotals {
  /** Forwarded packets, and their bytes without outer headers. */
  readonly packets: number;
  readonly bytes: number;
  /** Forwarded bytes with outer headers. */
  readonly sentBytes: number;
  readonly droppedPackets: number;
  readonly droppedBytes: number;
  /** Dropped packets in the order of `KERNEL_DROPS`. */
  readonly drops: readonly number[];
}

export class KernelTables {
  readonly memory: KernelMemory;
  /** Lifetimes of flows by their queue in the flow table. */
  readonly lifetimesMs: Int32Array;
  readonly #flowRecords: Int32Array;
  readonly #id = new Int32Array(ID.words);
  readonly #young = new Int32Array(YOUNG.words);
  readonly #vips: Int32Array;
  readonly #dips: Int32Array;
  readonly #entries: Int32Array;
  readonly #shared: Int32Array;
  readonly #vipCounts: Uint32Array;
  readonly #dipCounts: Uint32Array;
  readonly #queueCounts: Uint32Array;
  /** Number of samples read so far, per queue. */
  readonly #sampled: Float64Array;
  readonly #newFlows: Int32Array;
  /** Low words of the numbers of new flows read so far, per queue and kind. */
  readonly #newFlowsRead: Int32Array;
  /** Number of packets to each DIP when it was last examined. */
  readonly #sentBefore: Float64Array;
  /** Path MTU in bytes and `TunnelFormats` of each DIP, from which its longest packets follow. */
  readonly #mtus: Int32Array;
  readonly #formats: Uint8Array;
  #dipAt = 0;
  #examinedAt: number | null = null;
  /** Slots from this one on have never had a DIP. */
  #dipEnd = 0;
  #paths: PathMtus | null = null;
  #routes: KernelRoutes | null = null;

  /** `secondChance`: true if agents forward segments of flows that they do not know. */
  constructor(memory: KernelMemory, secondChance = true) {
    this.memory = memory;
    this.lifetimesMs = new Int32Array(memory.shared, SHARED.lifetimes * WORD_BYTES, lengths.shared.lifetimes);
    this.#flowRecords = new Int32Array(memory.flowRecords);
    this.#vips = new Int32Array(memory.vips);
    this.#dips = new Int32Array(memory.dips);
    this.#entries = new Int32Array(memory.entries);
    this.#shared = new Int32Array(memory.shared);
    this.#vipCounts = new Uint32Array(memory.vips);
    this.#dipCounts = new Uint32Array(memory.dipTraffic);
    this.#queueCounts = new Uint32Array(memory.shared);
    this.#sampled = new Float64Array(memory.queueCount);
    this.#newFlows = new Int32Array(memory.newFlows);
    this.#newFlowsRead = new Int32Array(memory.queueCount * NEW_FLOW_KINDS);
    this.#sentBefore = new Float64Array(memory.dipCount);
    this.#mtus = new Int32Array(memory.dipCount);
    this.#formats = new Uint8Array(memory.dipCount);
    this.#shared[SHARED.map_epoch] = 1;
    this.#shared[SHARED.second_chance] = secondChance ? 1 : 0;
    this.#changed();
  }

  /** Makes the program compare the epochs of each flow with its next packet. */
  #changed(): void {
    const next = (this.#shared[SHARED.changes]! + 1) | 0;
    // The program must see this after the change itself, on every processor.
    this.memory.ordered.store(this.#shared, SHARED.changes, next === 0 ? 1 : next);
  }

  /** Until `endChange` the program drops no packet for want of a rule or a DIP, and adds no known flow. */
  beginChange(): void {
    this.memory.ordered.store(this.#shared, SHARED.is_changing, 1);
  }

  endChange(): void {
    this.#changed();
    this.memory.ordered.store(this.#shared, SHARED.is_changing, 0);
  }

  /** Counts an entry that has been copied to another bucket of the flow table. A search that missed it is repeated. */
  countMove(): void {
    this.memory.ordered.store(this.#shared, SHARED.moves, (this.#shared[SHARED.moves]! + 1) | 0);
  }

  /** Sets how many packets without an owner the program passes to the pipeline. It drops further ones. */
  setRelayCredit(packets: number): void {
    this.#shared[SHARED.relay_credit] = packets;
  }

  /** Applies path MTUs to what the kernel forwards to a DIP. */
  followPaths(paths: PathMtus): void {
    this.#paths = paths;
    paths.onChange = (a, b, c, d, mtu) => this.#visitDips(a, b, c, d, (slot) => this.#setLongest(slot, mtu));
  }

  /** Reads the path MTUs of all DIPs again. */
  refreshPaths(): void {
    for (let slot = 0; slot < this.#dipEnd; slot++)
      this.#setLongest(slot, this.#paths?.of(this.#dips, slot * DIP.words, this.#shared[SHARED.now]!) ?? 0);
  }

  /** Keeps the route of each DIP up to date. */
  followRoutes(routes: KernelRoutes): void {
    this.#routes = routes;
    routes.onChange = (a, b, c, d, route) =>
      this.#visitDips(a, b, c, d, (slot) => (this.#dips[slot * DIP.words + DIP.route] = route));
  }

  /** Calls `visit` for each DIP with this locator. */
  #visitDips(a: number, b: number, c: number, d: number, visit: (slot: number) => void): void {
    const dips = this.#dips;
    for (let slot = 0, at = 0; slot < this.#dipEnd; slot++, at += DIP.words)
      if (dips[at + 3] === d && dips[at + 2] === c && dips[at + 1] === b && dips[at] === a) visit(slot);
  }

  /** Sets the pipeline's clock, which the program stores with each flow. */
  setNow(nowMs: number): void {
    if (this.#shared[SHARED.now] === nowMs) return;
    this.#shared[SHARED.now] = nowMs;
    this.#changed();
  }

  // ---- invalidate flows ----

  forgetVip(slot: number): void {
    for (let queue = 0; queue < this.memory.queueCount; queue++) this.#vips[this.#vipAt(queue, slot) + VIP.epoch]!++;
    this.#changed();
  }

  forgetDip(slot: number): void {
    if (slot === NOT_FOUND) return;
    this.#dips[slot * DIP.words + DIP.epoch]!++;
    this.#changed();
  }

  /** Invalidates flows without an entry in the flow table, whose DIP a Maglev table selected. */
  forgetMapped(): void {
    const next = (this.#shared[SHARED.map_epoch]! + 1) | 0;
    this.#shared[SHARED.map_epoch] = next === 0 ? 1 : next;
    this.#changed();
  }

  /** Invalidates the flow of an entry that is removed or reused. */
  forgetEntry(entry: number): void {
    const at = entry * ENTRY.words + ENTRY.epoch;
    if ((this.#entries[at]! & 1) === 0) return; // the kernel does not have the flow
    this.#entries[at]!++;
    this.#changed();
  }

  /** As `forgetEntry`, for a flow that is to go elsewhere. The program may have it as a young flow, too. */
  forgetFlow(entry: number): void {
    for (let word = 0; word < ID.words; word++) this.#id[word] = this.#flowRecords[(entry << RECORD_SHIFT) + word]!;
    this.memory.youngFlows.delete(this.#id);
    this.forgetEntry(entry);
  }

  // ---- young flows ----

  forgetYoung(): void {
    this.#shared[SHARED.young_epoch]!++;
  }

  /** Completes a `new_flow` record that has only its id. Returns false if the program has no such young flow. */
  readYoung(record: Int32Array): boolean {
    const young = this.#young;
    const now = this.#shared[SHARED.now]!;
    for (let word = 0; word < ID.words; word++) this.#id[word] = record[NEW_FLOW.id + word]!;
    if (!this.memory.youngFlows.get(this.#id, young)) return false;
    for (let word = 0; word < BINDING.words; word++) record[NEW_FLOW.binding + word] = young[YOUNG.binding + word]!;
    record[NEW_FLOW.now] = now;
    const ageMs = (now - young[YOUNG.seen]!) >>> 0;
    return young[YOUNG.epoch] === this.#shared[SHARED.young_epoch] && ageMs < young[YOUNG.lifetime]!;
  }

  // ---- epochs of a new flow ----

  vipEpoch(slot: number): number {
    return this.#vips[slot * VIP.words + VIP.epoch]!;
  }

  dipEpoch(slot: number): number {
    return this.#dips[slot * DIP.words + DIP.epoch]!;
  }

  get mapEpoch(): number {
    return this.#shared[SHARED.map_epoch]!;
  }

  /** Hands the flow of this entry over to the program, and returns the epoch that it has as a known flow. */
  noteEntry(entry: number, nowMs: number): number {
    const at = entry * ENTRY.words;
    this.#entries[at + ENTRY.seen] = nowMs;
    const epoch = this.#entries[at + ENTRY.epoch]! | 1;
    this.#entries[at + ENTRY.epoch] = epoch;
    return epoch;
  }

  // ---- settings of VIPs and DIPs ----

  putDip(slot: number, locator: Int32Array, isIpv6: boolean, formats: number): void {
    this.forgetDip(slot);
    const at = slot * DIP.words;
    this.#dips.set(locator, at + DIP.locator);
    this.#dips[at + DIP.is_ipv6] = isIpv6 ? 1 : 0;
    this.#dips[at + DIP.route] = this.#routes?.find(locator[0]!, locator[1]!, locator[2]!, locator[3]!) ?? NO_ROUTE;
    this.#dipEnd = Math.max(this.#dipEnd, slot + 1);
    this.#formats[slot] = formats;
    this.#setLongest(slot, this.#paths?.of(locator, 0, this.#shared[SHARED.now]!) ?? 0);
  }

  setFormats(slot: number, formats: number): void {
    this.#formats[slot] = formats;
    this.#setLongest(slot, this.#mtus[slot]!);
  }

  /** Sets the share of the VIP's packets to drop, out of 2^31. */
  setDrop(slot: number, threshold: number): void {
    for (let queue = 0; queue < this.memory.queueCount; queue++)
      this.#vips[this.#vipAt(queue, slot) + VIP.drop] = threshold;
  }

  #setLongest(slot: number, mtu: number): void {
    const at = slot * DIP.words;
    const isIpv6 = this.#dips[at + DIP.is_ipv6] === 1;
    const formats = this.#formats[slot]!;
    const inUdp = (formats & GRE_IN_UDP) === 0 ? 0 : Math.max(0, mtu - overheadBytes(GRE_IN_UDP, isIpv6));
    const inIp = (formats & IP_IN_IP) === 0 ? 0 : mtu - overheadBytes(IP_IN_IP, isIpv6);
    this.#mtus[slot] = mtu;
    this.#dips[at + DIP.longest_udp] = inUdp;
    this.#dips[at + DIP.longest] = Math.max(inUdp, inIp);
  }

  // ---- counters of the kernel ----

  /**
   * Returns the time of the last packet that the kernel forwarded for the entry's flow, or `otherwise` if the kernel
   * does not have the flow.
   */
  seen(entry: number, otherwise: number): number {
    const at = entry * ENTRY.words;
    return (this.#entries[at + ENTRY.epoch]! & 1) === 0 ? otherwise : this.#entries[at + ENTRY.seen]!;
  }

  /**
   * Returns the number of packets to the VIP in this slot, dropped ones included. The counter is never reset, so a new
   * VIP in the slot continues from its value.
   */
  vipPackets(slot: number): number {
    return this.#sumVip(slot, VIP.packets);
  }

  vipBytes(slot: number): number {
    return this.#sumVip(slot, VIP.bytes);
  }

  dipPackets(slot: number): number {
    return this.#sumDip(slot, TRAFFIC.packets);
  }

  dipBytes(slot: number): number {
    return this.#sumDip(slot, TRAFFIC.bytes);
  }

  totals(): KernelTotals {
    const sum = (field: number): number => {
      let total = 0;
      for (let queue = 0; queue < this.memory.queueCount; queue++)
        total += counter(this.#queueCounts, SHARED.queues + queue * QUEUE.words + field);
      return total;
    };
    const [packets, bytes] = [sum(QUEUE.packets), sum(QUEUE.bytes)];
    const drops = KERNEL_DROPS.map((_, reason) => sum(QUEUE.dropped_packets + reason * 2));
    return {
      packets,
      bytes,
      sentBytes: bytes + sum(QUEUE.outer_bytes),
      drops,
      droppedPackets: drops.reduce((all, count) => all + count),
      droppedBytes: sum(QUEUE.dropped_bytes),
    };
  }

  /** Passes each new sample to `take`, as an offset in `words` with the layout `KERNEL_LAYOUT.sample`. */
  drainSamples(take: (words: Int32Array, at: number) => void): void {
    for (let queue = 0; queue < this.memory.queueCount; queue++) {
      const written = counter(this.#queueCounts, SHARED.queues + queue * QUEUE.words + QUEUE.samples);
      const first = Math.max(this.#sampled[queue]!, written - SAMPLES_PER_QUEUE);
      for (let index = first; index < written; index++)
        take(this.#shared, SHARED.samples + (queue * SAMPLES_PER_QUEUE + (index % SAMPLES_PER_QUEUE)) * SAMPLE.words);
      this.#sampled[queue] = written;
    }
  }

  /**
   * Passes each new record of this kind to `take`, as an offset in `words` with the layout `KERNEL_LAYOUT.new_flow`.
   * Older records that have been replaced are lost.
   */
  drainNewFlows(kind: number, take: (words: Int32Array, at: number) => void): void {
    const words = this.#newFlows;
    for (let queue = 0; queue < this.memory.queueCount; queue++) {
      const counterAt = SHARED.queues + queue * QUEUE.words + QUEUE.new_flows + kind * 2;
      const index = queue * NEW_FLOW_KINDS + kind;
      let number = this.#newFlowsRead[index]!;
      const written = this.memory.ordered.load(this.#shared, counterAt);
      if (number === written) continue;
      if (((written - number) | 0) > NEW_FLOWS_PER_QUEUE / 2) number = (written - NEW_FLOWS_PER_QUEUE / 2) | 0;
      for (; number !== written; number = (number + 1) | 0) {
        // the program may have replaced the record meanwhile
        if (((this.#shared[counterAt]! - number) | 0) >= NEW_FLOWS_PER_QUEUE) continue;
        take(words, (index * NEW_FLOWS_PER_QUEUE + (number & (NEW_FLOWS_PER_QUEUE - 1))) * NEW_FLOW.words);
      }
      this.#newFlowsRead[index] = written;
    }
  }

  tick(nowMs: number): void {
    this.setNow(nowMs);
    this.examineDips();
  }

  /**
   * Examines some of the DIPs, at most once per ms, and reports to `PathMtus` which of them the kernel sends to.
   * Messages of routers are accepted only for paths in use.
   */
  examineDips(): void {
    const nowMs = this.#shared[SHARED.now]!;
    if (this.#examinedAt === nowMs) return;
    this.#examinedAt = nowMs;
    const dips = this.#dips;
    for (let left = Math.min(this.#dipEnd, DIPS_EXAMINED); left > 0; left--) {
      const slot = this.#dipAt;
      this.#dipAt = (slot + 1) % this.#dipEnd;
      const at = slot * DIP.words;
      if (dips[at + DIP.longest] === 0) continue; // never in use
      const sent = this.dipPackets(slot);
      if (sent === this.#sentBefore[slot]) continue;
      this.#sentBefore[slot] = sent;
      this.#routes?.use(dips[at + DIP.route]!);
      this.#paths?.sent(dips, at, this.#mtus[slot]!, nowMs);
    }
  }

  #vipAt(queue: number, slot: number): number {
    return (queue * this.memory.vipCount + slot) * VIP.words;
  }

  #sumVip(slot: number, field: number): number {
    let total = 0;
    for (let queue = 0; queue < this.memory.queueCount; queue++)
      total += counter(this.#vipCounts, this.#vipAt(queue, slot) + field);
    return total;
  }

  #sumDip(slot: number, field: number): number {
    let total = 0;
    for (let queue = 0; queue < this.memory.queueCount; queue++)
      total += counter(this.#dipCounts, (queue * this.memory.dipCount + slot) * TRAFFIC.words + field);
    return total;
  }
}

/** Reads a 64-bit counter that the kernel may be incrementing. */
function counter(words: Uint32Array, at: number): number {
  for (;;) {
    const high = words[at + 1]!;
    const low = words[at]!;
    if (words[at + 1]! === high) return high * 2 ** 32 + low;
  }
}
