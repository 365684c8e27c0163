/**
 * Tables that the pipeline and the programs of a MUX share, in memory that both have mapped. The pipeline writes where
 * DIPs are, and the programs count what they forward. Neither side makes a system call for that.
 *
 *     vips         per queue and VIP    drop threshold                           | packets, bytes, backlog of new flows
 *     dips         per DIP              locator, longest packet that fits, route
 *     dip_traffic  per queue and DIP                                             | packets, bytes
 *     shared       once                 clock                                    | counters per queue
 *     new_flows    per queue                                                     | flows that the program has begun
 *     samples      per queue                                                     | sources of some packets
 *
 * `mux/kernel/bpf/mux.h` declares the layouts. `kernel-balancer.ts` writes the tables that select a DIP. The programs
 * also read the flow table and the members.
 *
 * Numbers are 32-bit words in host byte order; counters have two words.
 */
import { MUX_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import type { PathMtus } from "../../../lib/dataplane/path-mtu.js";
import { WORD_BYTES } from "../../../lib/dataplane/struct-layout.js";
import { GRE_IN_UDP, IP_IN_IP, overheadBytes } from "../../../lib/packet/tunnel.js";
import {
  KERNEL_LAYOUT,
  type KernelMemory,
  NEW_FLOW_KINDS,
  NEW_FLOWS_PER_QUEUE,
  SAMPLES_PER_QUEUE,
} from "./kernel-memory.js";
import { QUEUE_BLOCK } from "../table-sizes.js";
import { PendingFlows } from "../pending-flows.js";

export * from "./kernel-memory.js";

/** Route of DIPs whose next hops are not known. The program leaves their packets to the pipeline. */
export const NO_ROUTE = 0;

/** Numbers of the routes to locators, which are given as four words. */
export interface KernelRoutes {
  find(a: number, b: number, c: number, d: number): number;
  /** Marks a route as used, so that it does not expire. */
  use(route: number): void;
  /** Called when a locator gets or loses its route. */
  onChange: ((a: number, b: number, c: number, d: number, route: number) => void) | null;
}

const { lengths } = MUX_BPF;
const {
  vip: VIP,
  dip: DIP,
  dip_traffic: TRAFFIC,
  queue: QUEUE,
  sample: SAMPLE,
  shared: SHARED,
  new_flow: NEW_FLOW,
} = KERNEL_LAYOUT;

/** Number of DIPs that one `examineDips` visits. A full pass takes at most 5 s, which suffices for `PathMtus`. */
const DIPS_EXAMINED = 3_072;

/** Flag in `drop` of `struct vip`, above the 31 bits of the threshold: the VIP's packets are being captured. */
const IS_WATCHED = 1 << 31;

/** Backlog of new flows that makes a VIP flooded (`mux-floods.h`), and the time in ms in which any backlog drains. */
export const FLOOD_BACKLOG = 65_536;
const BACKLOG_VALID_MS = 1_232;

/** Number of packets that the program may tag as urgent between two ticks. The process reads more in that time. */
export const URGENT_PER_TICK = 512;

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
  readonly pending: PendingFlows;
  /** Lifetimes of flows by their queue in the flow table. */
  readonly lifetimesMs: Int32Array;
  readonly #vips: Int32Array;
  readonly #dips: Int32Array;
  readonly #shared: Int32Array;
  readonly #vipCounts: Uint32Array;
  readonly #dipCounts: Uint32Array;
  readonly #queueCounts: Uint32Array;
  /** Number of samples read so far, per queue. */
  readonly #sampled: Float64Array;
  readonly #samples: Int32Array;
  readonly #newFlows: Int32Array;
  /** Low words of the numbers of new flows read so far, per queue and kind. */
  readonly #newFlowsRead: Int32Array;
  /** Number of packets to each DIP when it was last examined. */
  readonly #sentBefore: Float64Array;
  /** Path MTU in bytes and `TunnelFormats` of each DIP, from which its longest packets follow. */
  readonly #mtus: Int32Array;
  readonly #formats: Uint8Array;
  /** Start and end in ms of the last stall of this process, during which the shared clock did not advance. */
  #stoppedAtMs = 0;
  #resumedAtMs = 0;
  #dipAt = 0;
  #examinedAt: number | null = null;
  /** One more than the highest slot that has ever had a DIP. */
  #dipEnd = 0;
  #paths: PathMtus | null = null;
  #routes: KernelRoutes | null = null;

  constructor(memory: KernelMemory) {
    this.memory = memory;
    this.lifetimesMs = new Int32Array(memory.shared, SHARED.lifetimes * WORD_BYTES, lengths.shared.lifetimes);
    this.pending = new PendingFlows(memory);
    const { arrays } = memory;
    this.#samples = new Int32Array(arrays.samples);
    this.#vips = new Int32Array(arrays.vips);
    this.#dips = new Int32Array(arrays.dips);
    this.#shared = new Int32Array(memory.shared);
    this.#vipCounts = new Uint32Array(arrays.vips);
    this.#dipCounts = new Uint32Array(arrays.dip_traffic);
    this.#queueCounts = new Uint32Array(memory.shared);
    this.#sampled = new Float64Array(memory.queueCount);
    this.#newFlows = new Int32Array(arrays.new_flows);
    this.#newFlowsRead = new Int32Array(memory.queueCount * NEW_FLOW_KINDS);
    const dipCount = this.#dips.length / DIP.words;
    this.#sentBefore = new Float64Array(dipCount);
    this.#mtus = new Int32Array(dipCount);
    this.#formats = new Uint8Array(dipCount);
  }

  /** Until `endChange`, the eBPF program passes packets without a rule or DIP to the pipeline, and drops none. */
  beginChange(): void {
    this.memory.ordered.store(this.#shared, SHARED.is_changing, 1);
  }

  endChange(): void {
    this.memory.ordered.store(this.#shared, SHARED.is_changing, 0);
  }

  /** True while the eBPF program leaves packets to the filters of a former process (`mux/kernel/deferral.ts`). */
  get isDeferring(): boolean {
    return this.#shared[SHARED.defers] !== MUX_BPF.enums.deferral.DEFERS_NOTHING;
  }

  /** Sets how many packets to closed ports the eBPF program passes to the pipeline. It drops further ones. */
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
    if (this.#shared[SHARED.now] !== nowMs) this.#shared[SHARED.now] = nowMs; // a write costs other CPUs a cache miss
  }

  /** Sets the clock after a stall of this process, during which the eBPF program has stored a stale time. */
  resumeClock(nowMs: number): void {
    this.#stoppedAtMs = this.#shared[SHARED.now]!;
    this.#resumedAtMs = nowMs;
    this.setNow(nowMs);
  }

  /** Returns the latest real time for a timestamp of the eBPF program: one stored in a stall maps to its end. */
  latestTimeOf(readingMs: number): number {
    return readingMs === this.#stoppedAtMs ? this.#resumedAtMs : readingMs;
  }

  // ---- captures ----

  /** While true, the pipeline also gets the packets that begin a flow or are dropped. */
  set isCapturing(isOn: boolean) {
    this.#shared[SHARED.is_capturing] = isOn ? 1 : 0;
  }

  /** The pipeline gets all packets of a watched VIP. */
  watchVip(slot: number, isOn: boolean): void {
    this.#setDropBits(slot, IS_WATCHED, isOn ? IS_WATCHED : 0);
  }

  watchDip(slot: number, isOn: boolean): void {
    this.#dips[slot * DIP.words + DIP.is_watched] = isOn ? 1 : 0;
  }

  // ---- settings of VIPs and DIPs ----

  putDip(slot: number, locator: Int32Array, isIpv6: boolean, formats: number, tag = 0): void {
    const at = slot * DIP.words;
    this.#dips[at + DIP.tag] = tag;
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
    this.#setDropBits(slot, ~IS_WATCHED, threshold);
  }

  #setDropBits(slot: number, mask: number, bits: number): void {
    for (let queue = 0; queue < this.memory.queueCount; queue++) {
      const at = this.#ofQueue(queue, slot) * VIP.words + VIP.drop;
      this.#vips[at] = (this.#vips[at]! & ~mask) | bits;
    }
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
   * Returns the number of packets to the VIP in this slot, dropped ones included. The counter is never reset, so a new
   * VIP in the slot continues from its value.
   */
  vipPackets(slot: number): number {
    return this.#sumSlot(this.#vipCounts, VIP, slot, VIP.packets);
  }

  vipBytes(slot: number): number {
    return this.#sumSlot(this.#vipCounts, VIP, slot, VIP.bytes);
  }

  dipPackets(slot: number): number {
    return this.#sumSlot(this.#dipCounts, TRAFFIC, slot, TRAFFIC.packets);
  }

  dipBytes(slot: number): number {
    return this.#sumSlot(this.#dipCounts, TRAFFIC, slot, TRAFFIC.bytes);
  }

  /** Number of returned SYNs that the programs have sent to another member. */
  get redispatched(): number {
    return this.#sumQueues(QUEUE.redispatched);
  }

  /** Number of packets without a flow entry that arrived while their VIP was flooded. */
  get floodedPackets(): number {
    return this.#sumQueues(QUEUE.flooded);
  }

  /** True if the VIP is flooded at some queue. Old backlogs are ignored, since only a new flow drains them. */
  isFlooded(slot: number): boolean {
    for (let queue = 0; queue < this.memory.queueCount; queue++) {
      const at = this.#ofQueue(queue, slot) * VIP.words;
      const ageMs = (this.#shared[SHARED.now]! - this.#vips[at + VIP.drained_at]!) | 0;
      if (this.#vips[at + VIP.backlog]! > FLOOD_BACKLOG && Math.abs(ageMs) < BACKLOG_VALID_MS) return true;
    }
    return false;
  }

  totals(): KernelTotals {
    const sum = (field: number): number => this.#sumQueues(field);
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
        take(this.#samples, (queue * SAMPLES_PER_QUEUE + (index % SAMPLES_PER_QUEUE)) * SAMPLE.words);
      this.#sampled[queue] = written;
    }
  }

  /**
   * Passes each new record of this kind to `take`, as an offset in `words` with the layout `KERNEL_LAYOUT.new_flow`.
   * Returns true if unread records were lost, because the eBPF program wrote faster than they were read.
   */
  drainNewFlows(kind: number, take: (words: Int32Array, at: number) => void): boolean {
    const words = this.#newFlows;
    let hasLost = false;
    for (let queue = 0; queue < this.memory.queueCount; queue++) {
      const counterAt = SHARED.queues + queue * QUEUE.words + QUEUE.new_flows + kind * 2;
      const index = queue * NEW_FLOW_KINDS + kind;
      let number = this.#newFlowsRead[index]!;
      const written = this.memory.ordered.load(this.#shared, counterAt);
      if (number === written) continue;
      if (((written - number) | 0) > NEW_FLOWS_PER_QUEUE / 2) {
        number = (written - NEW_FLOWS_PER_QUEUE / 2) | 0;
        hasLost = true;
      }
      for (; number !== written; number = (number + 1) | 0) {
        // the program may have replaced the record meanwhile
        if (((this.#shared[counterAt]! - number) | 0) >= NEW_FLOWS_PER_QUEUE) continue;
        take(words, (index * NEW_FLOWS_PER_QUEUE + (number & (NEW_FLOWS_PER_QUEUE - 1))) * NEW_FLOW.words);
      }
      this.#newFlowsRead[index] = written;
    }
    return hasLost;
  }

  tick(nowMs: number): void {
    this.setNow(nowMs);
    this.examineDips();
    this.#shared[SHARED.urgent_credit] = URGENT_PER_TICK;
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
      if (dips[at + DIP.longest] === 0) continue; // the slot has never had a DIP
      const sent = this.dipPackets(slot);
      if (sent === this.#sentBefore[slot]) continue;
      this.#sentBefore[slot] = sent;
      this.#routes?.use(dips[at + DIP.route]!);
      this.#paths?.sent(dips, at, this.#mtus[slot]!, nowMs);
    }
  }

  /** Returns the index of a slot's counters for one queue. Must match `of_queue` in `mux.h`. */
  #ofQueue(queue: number, slot: number): number {
    return (slot & -QUEUE_BLOCK) * this.memory.queueCount + queue * QUEUE_BLOCK + (slot & (QUEUE_BLOCK - 1));
  }

  #sumQueues(field: number): number {
    let total = 0;
    for (let queue = 0; queue < this.memory.queueCount; queue++)
      total += counter(this.#queueCounts, SHARED.queues + queue * QUEUE.words + field);
    return total;
  }

  /** Adds up a counter of a VIP or DIP over all queues. `record`: the layout of the records in `counts`. */
  #sumSlot(counts: Uint32Array, record: { readonly words: number }, slot: number, field: number): number {
    let total = 0;
    for (let queue = 0; queue < this.memory.queueCount; queue++)
      total += counter(counts, this.#ofQueue(queue, slot) * record.words + field);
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
