/**
 * The data plane of a MUX in TypeScript: connects the parts, and implements the contract of
 * `lib/dataplane/contract.ts`.
 *
 *     items --> MuxTables --+
 *                           +--> MuxPipeline --> encapsulated packets
 *     packets ------------- + <--> FlowTable
 */
import { parseIpv4, parseIpv6 } from "../../lib/core/address.js";
import { assert } from "../../lib/core/assert.js";
import type { IpAddress, VipId } from "../../lib/core/brands.js";
import type { CaptureScope } from "../../lib/dataplane/capture/capture-scope.js";
import type { Flows, PacketProcessor, Tables, Telemetry } from "../../lib/dataplane/contract.js";
import { dropsByReason } from "../../lib/dataplane/drop-reasons.js";
import {
  FABRIC_MTU_BYTES,
  MUX_LAYOUT,
  MUX_TIMEOUTS,
  type MuxLayout,
  type MuxTimeouts,
} from "../../lib/dataplane/layouts.js";
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import type { MuxChange, MuxItem } from "../../lib/dataplane/mux-items.js";
import type { FiveTuple } from "../../lib/packet/five-tuple.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import {
  explainFlow,
  flowHistory,
  type MuxFlowHistory,
  findFlow,
  flowRecord,
  type ExplainOptions,
  type MuxExplanation,
} from "./explain.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { Fairness, type Load } from "../fairness/fairness.js";
import { HeavyHitters } from "../fairness/heavy-hitters.js";
import type { PeerChannel } from "../peers/peer-channel.js";
import { FlowTable, TRUSTED, UNTRUSTED } from "./flow-table.js";
import {
  KERNEL_DROPS,
  KERNEL_LAYOUT,
  KernelTables,
  type KernelMemory,
  type KernelRoutes,
  type KernelTotals,
} from "./offload/kernel-tables.js";
import { PacketSamples, SAMPLE_ONE_IN } from "./packet-samples.js";
import { NewFlows } from "./new-flows.js";
import { MuxPipeline } from "./pipeline.js";
import { SentResets } from "./sent-resets.js";
import { type StickTable, STICKY_CLIENTS_MAX } from "./stick-table.js";
import type { ArraySizes, TableSizes } from "./table-sizes.js";
import { MuxTables } from "./tables.js";
import { WatchedSlots } from "./watched-slots.js";

/** Number of counters in the heavy-hitter sketch, which has every client with more than 1 in 256 of the samples. */
const HEAVY_HITTERS = 256;
/** Interval in ms of halving the counts, so that clients that were heavy a few minutes ago disappear. */
const FADE_MS = 60_000;

export interface MuxDataplaneOptions {
  /** Outer source address of IPv4 tunnel packets. */
  readonly address: IpAddress;
  readonly layout?: Partial<MuxLayout>;
  readonly timeouts?: Partial<MuxTimeouts>;
  /** Maximum length of a packet in bytes, with its outer header. Default 1,500. */
  readonly fabricMtuBytes?: number;
  /** Outer source address of IPv6 tunnel packets. Default: none, and IPv6 locators are "unsupported". */
  readonly addressIpv6?: IpAddress;
  /** One packet in this many is sampled to find the clients with the most packets; 0: none. Default 1,000. */
  readonly sampleOneIn?: number;
  /**
   * Forwarding capacity in packets/s. Above it, the MUX limits VIPs to their fair shares. Default 0: unknown; then only
   * lost packets show overload.
   */
  readonly packetsPerSecondMax?: number;
  /** Tables shared with the kernel's program, which forwards most packets by itself. Default: no program. */
  readonly kernel?: KernelMemory;
  /** Routes by which the eBPF program reaches the locators. */
  readonly routes?: KernelRoutes;
}

export interface MuxDataplane extends PacketProcessor {
  /** `stage` prepares a large view while it arrives. `dips` and `peers` say where hosts and MUXes are. */
  readonly tables: Tables<MuxItem, MuxChange> &
    Pick<MuxTables, "stage" | "dips" | "peers" | "vips" | "useHealth" | "termOf" | "cutOff">;
  readonly flows: Flows;
  readonly telemetry: Telemetry;
  /** Current numbers of packets that the pipeline dropped, in the order of `DROP_REASONS`. */
  readonly drops: Float64Array;
  /** Stops the eBPF program from forwarding flows in these capture scopes, so that their packets pass `process`. */
  watch(scopes: readonly CaptureScope[]): void;
  /** Capacity of the tables. The MUX reports it when it joins. */
  readonly capacity: { readonly rules: number; readonly snatRanges: number };
  /** The channel to the other MUXes. Control reports this MUX's status to it, and learns whether this MUX is stale. */
  readonly peers: Pick<PeerChannel, "report" | "counts" | "heard" | "knownCount" | "isSettled">;
  /** Also sends the messages to peers that will be due within `earlyMs`. */
  tick(nowMs: number, out: PacketBatch, earlyMs?: number): void;
  /** Reports that the process was stalled for `lateMs` until now. Peers and busy flows do not age in that time. */
  wasLate(lateMs: number, nowMs: number): void;
  /** Number of packets that process and kernel have received, except the messages of peers. */
  clientPackets(): number;
  /** Number of packets relayed to other MUXes of the pool (`out`) and by them (`in`), since the start. */
  relayed(): { readonly out: number; readonly in: number };
  /** Number of SYNs that a host has returned and that went to another member, since the start. */
  redispatched(): number;
  /** The VIPs that are flooded now (`floods.ts`), and the number of packets without a flow entry during floods. */
  floods(): { readonly vips: readonly IpAddress[]; readonly packets: number };
  readonly hasStickyClients: StickTable["isFilled"];
  /** True if clients have lately found no room in the stick table. */
  refusesStickyClients(): boolean;
  /** Number of accepted ICMP messages of routers about a path's MTU, since the start. */
  pathMtusLearned(): number;
  /** Changes `fabricMtuBytes`. */
  setFabricMtu(bytes: number): void;
  /** Adds packets that an io adapter has lost before `process`. */
  inputLost(packets: number): void;
  /** Load in the last interval. */
  overload(): Load;
  /** Number of flows that were redirected to FastPath and revoked, since the start. */
  fastpath(): { readonly redirected: number; readonly revoked: number };
  /**
   * Returns the clients with the most packets to one VIP in the last minutes; largest first. None: there are fewer than
   * `samplesMin` samples.
   */
  busiestClients(limit: number, samplesMin: number): readonly BusyClient[];
  explain(tuple: FiveTuple, options: ExplainOptions): MuxExplanation;
  historyOf(tuple: FiveTuple, nowMs: number): MuxFlowHistory;
  /** True if all packets of the flow pass `process`, because there is no kernel program, or it leaves this flow out. */
  passesAll(flow: Pick<MuxExplanation, "vipId" | "dipId">): boolean;
  /** Number of packets received for the VIP since it was added; 0: it is not in the tables. */
  packetsFor(vipId: VipId): number;
  /** True if the VIP is in the tables, whether announced or not. */
  hasVip(vip: IpAddress): boolean;
  /** Null if `MuxDataplaneOptions.kernel` was not given. */
  readonly kernelTables: ResizableTables | null;
  /** Returns what the kernel's program has forwarded and dropped by itself. All other counters include it. */
  forwardedByKernel(): KernelTotals;
}

/** The tables in the memory of the kernel. */
export interface ResizableTables {
  /** Number of records in use per table. Only trusted flows count, so that a flood makes no table grow. */
  used(): Omit<ArraySizes, "routes" | "pendingBuckets">;
  /** True if flows get no entry because the table has no room at its present size. */
  isFull(): boolean;
  /** Returns the number of trusted flows that a flow table of this size holds. */
  trustedFlowsIn(flows: number): number;
  /** `remap` replaces the memory of the tables that change by a copy that the programs do not read yet. */
  resize(sizes: TableSizes, remap: () => void): void;
  /** Call it after `resize`, as soon as the programs are replaced. `formerEntries`: their array `flow_entries`. */
  catchUp(formerEntries: ArrayBuffer): void;
}

export interface BusyClient {
  /** Null: the VIP has been deleted. */
  readonly vip: IpAddress | null;
  readonly client: IpAddress;
  /** Part of this MUX's packets, 0 to 1. The sketch may overestimate it by 1/256. */
  readonly share: number;
}

const NOTHING: KernelTotals = { packets: 0, bytes: 0, sentBytes: 0, droppedPackets: 0, droppedBytes: 0, drops: [] };

export function createMuxDataplane(options: MuxDataplaneOptions): MuxDataplane {
  const address = parseIpv4(options.address);
  assert(address !== null, "the outer source of a MUX is an IPv4 address");
  const layout: MuxLayout = { ...MUX_LAYOUT, ...options.layout };
  const addressIpv6 = options.addressIpv6 === undefined ? null : addressWords(options.addressIpv6);
  assert(
    options.addressIpv6 === undefined || parseIpv6(options.addressIpv6) !== null,
    "the outer source towards IPv6 locators is an IPv6 address",
  );
  const kernel = options.kernel === undefined ? null : new KernelTables(options.kernel);
  const flowTable = new FlowTable(layout, { ...MUX_TIMEOUTS, ...options.timeouts }, kernel);
  const tables = new MuxTables(layout, flowTable, { hasIpv6Locators: addressIpv6 !== null }, kernel);
  const hitters = new HeavyHitters(HEAVY_HITTERS);
  const samples = new PacketSamples(hitters, options.sampleOneIn ?? SAMPLE_ONE_IN);
  const sentResets = new SentResets();
  const pipeline = new MuxPipeline(tables, flowTable, samples, layout, {
    sentResets,
    address,
    addressIpv6,
    seed: address,
    fabricMtuBytes: options.fabricMtuBytes ?? FABRIC_MTU_BYTES,
    kernel,
  });
  kernel?.followPaths(pipeline.paths);
  if (options.routes !== undefined) kernel?.followRoutes(options.routes);
  const newFlows = kernel === null ? null : new NewFlows(kernel, tables, flowTable, pipeline);
  /** Adds flows to the flow table that the kernel's program has begun. */
  const readNewFlows = (): void => newFlows?.read();
  tables.beforeChange = readNewFlows;
  if (newFlows !== null) flowTable.adopt = newFlows.adopt.bind(newFlows);
  const watched = kernel === null ? null : new WatchedSlots(tables, kernel);

  const fairness = new Fairness(tables.vips, { packetsPerSecondMax: options.packetsPerSecondMax ?? 0 });
  let lost = 0;
  let fadeAtMs = 0;
  const takeSamples = (): void => {
    const { source, vip_id: vipId } = KERNEL_LAYOUT.sample;
    kernel?.drainSamples((words, at) => {
      const word = (index: number): number => words[at + source + index]!;
      hitters.add(words[at + vipId]!, word(0), word(1), word(2), word(3));
    });
  };

  const flows: Flows = {
    lookUp: (tuple, nowMs, answer) => {
      readNewFlows();
      const entry = findFlow(tables, flowTable, tuple);
      answer(entry === NOT_FOUND ? null : flowRecord(tables, flowTable, entry, nowMs));
    },
    list: (cursor, limit, nowMs, answer) => {
      readNewFlows();
      const records = [];
      let entry = flowTable.next(cursor);
      for (; entry < flowTable.end && records.length < limit; entry = flowTable.next(entry + 1))
        records.push(flowRecord(tables, flowTable, entry, nowMs));
      answer(records, entry < flowTable.end ? entry : null);
    },
    reset: (filter, answer) => {
      readNewFlows();
      // Pending flows are not filtered: all of them select a member again, which is mostly the same one.
      kernel?.pending.forgetAll();
      let count = 0;
      for (let entry = flowTable.next(0); entry < flowTable.end; entry = flowTable.next(entry + 1)) {
        // Compares numbers only, since a million entries may be examined between two packets.
        const protocol = flowTable.protocol(entry);
        if (filter.protocol !== undefined && filter.protocol !== protocol) continue;
        if (filter.vipId !== undefined && filter.vipId !== flowTable.vipId(entry)) continue;
        if (filter.dipId !== undefined) {
          const member = flowTable.member(entry);
          const isStale = flowTable.generation(entry) !== tables.members.generation(member, protocol);
          if (isStale || tables.members.dipId(member) !== filter.dipId) continue;
        }
        flowTable.remove(entry);
        count++;
      }
      answer(count);
    },
  };

  const telemetry: Telemetry = {
    totals: () => {
      const byKernel = kernel?.totals() ?? NOTHING;
      const drops = { ...dropsByReason(pipeline.drops) };
      for (const [at, reason] of KERNEL_DROPS.entries()) drops[reason] += byKernel.drops[at] ?? 0;
      const { received, sent } = pipeline;
      return {
        received: {
          packets: received.packets + byKernel.packets + byKernel.droppedPackets,
          bytes: received.bytes + byKernel.bytes + byKernel.droppedBytes,
        },
        sent: { packets: sent.packets + byKernel.packets, bytes: sent.bytes + byKernel.sentBytes },
        drops,
      };
    },
    counters: () => ({ ...telemetry.totals(), vips: tables.vips.traffic(), dips: tables.dips.traffic() }),
    gauges: () => ({
      flows: flowTable.size,
      flowCapacity: flowTable.capacity,
      capacities: {
        "flows-trusted": layout.trustedFlows,
        vips: layout.vips,
        rules: layout.rules,
        pools: layout.pools,
        dips: layout.dips,
        "snat-ranges": layout.snatRanges,
        "inbound-nats": layout.nats,
        members: layout.members,
        "sticky-clients": STICKY_CLIENTS_MAX,
      },
      entries: {
        "flows-untrusted": flowTable.sizeOf(UNTRUSTED),
        "flows-trusted": flowTable.sizeOf(TRUSTED),
        "flows-refused": flowTable.refusedCount,
        vips: tables.vips.size,
        rules: tables.rules.size,
        pools: tables.pools.size,
        dips: tables.dips.size,
        "snat-ranges": tables.snat.size,
        "inbound-nats": tables.nats.size,
        members: tables.members.size,
        "sticky-clients": tables.sticky.size,
        "sticky-clients-refused": tables.sticky.refused,
        peers: tables.peers.count,
        fragments: pipeline.fragments.size,
        "fragments-held": pipeline.fragments.heldCount,
        "path-mtus": pipeline.paths.size,
      },
    }),
  };

  return {
    tables,
    flows,
    telemetry,
    drops: pipeline.drops,
    watch: (scopes) => watched?.set(scopes),
    capacity: { rules: layout.rules, snatRanges: layout.snatRanges },
    process: (batch, nowMs, out) => {
      readNewFlows();
      pipeline.process(batch, nowMs, out);
    },
    clientPackets: () => {
      const { packets, droppedPackets } = kernel?.totals() ?? NOTHING;
      return packets + droppedPackets + pipeline.received.packets;
    },
    tick: (nowMs, out, earlyMs?: number) => {
      readNewFlows();
      kernel?.tick(nowMs | 0);
      kernel?.setRelayCredit(pipeline.relay.credit(nowMs | 0));
      takeSamples();
      watched?.tick();
      pipeline.tick(nowMs, out, earlyMs);
      fairness.tick(nowMs, lost);
      if (nowMs < fadeAtMs) return;
      fadeAtMs = nowMs + FADE_MS;
      hitters.fade();
    },
    wasLate: (lateMs, nowMs) => {
      pipeline.peers.skip(lateMs);
      kernel?.resumeClock(nowMs | 0);
    },
    pathMtusLearned: () => pipeline.paths.learned,
    setFabricMtu: (bytes) => {
      pipeline.paths.setFabricMtu(bytes);
      kernel?.refreshPaths();
    },
    inputLost: (packets) => {
      lost += packets;
    },
    peers: pipeline.peers,
    redispatched: () => pipeline.returned.redispatched + (kernel?.redispatched ?? 0),
    floods: () => ({
      vips: tables.floods.vipIds.flatMap((id) => tables.vips.addressOf(id) ?? []),
      packets: kernel?.floodedPackets ?? 0,
    }),
    hasStickyClients: (nowMs, joinedIndex) => tables.sticky.isFilled(nowMs, joinedIndex),
    refusesStickyClients: () => tables.sticky.isFull,
    relayed: () => pipeline.relay.counts,
    overload: () => fairness.report,
    fastpath: () => ({ redirected: pipeline.fastpath.redirected, revoked: pipeline.fastpath.revoked }),
    busiestClients: (limit, samplesMin) =>
      (hitters.total < samplesMin ? [] : hitters.top(limit)).map(({ vipId, client, count }) => ({
        vip: tables.vips.addressOf(vipId),
        client,
        share: count / hitters.total,
      })),
    packetsFor: (vipId) => {
      const slot = tables.vips.findId(vipId);
      return slot === NOT_FOUND ? 0 : tables.vips.packetsOf(slot);
    },
    hasVip: (vip) => {
      const words = addressWords(vip);
      return words !== null && tables.vips.find(words[0]!, words[1]!, words[2]!, words[3]!) !== NOT_FOUND;
    },
    kernelTables: resizable(tables, flowTable),
    forwardedByKernel: () => kernel?.totals() ?? NOTHING,
    passesAll: ({ vipId, dipId }) => watched?.has(tables.vips.findId(vipId ?? 0), tables.dips.find(dipId ?? 0)) ?? true,
    explain: (tuple, explainOptions) => {
      readNewFlows();
      return explainFlow(tables, flowTable, tuple, explainOptions);
    },
    historyOf: (tuple, nowMs) => flowHistory(tables, flowTable, sentResets, tuple, nowMs),
  };
}

function resizable(tables: MuxTables, flows: FlowTable): ResizableTables | null {
  const { balancer, vips, dips, members, loads } = tables;
  if (balancer === null) return null;
  return {
    used: () => ({
      ...balancer.used,
      vips: vips.end,
      dips: dips.end,
      members: members.end,
      flows: flows.sizeOf(TRUSTED),
      loads: loads.end(members.end),
      synCache: loads.counts ? MUX_BPF.maps.syn_cache.entries : 0,
      stickyBuckets: tables.sticky.isUsed ? MUX_BPF.maps.sticky_buckets.entries : 0,
    }),
    isFull: () => flows.sizeOf(TRUSTED) >= flows.quotaOf(TRUSTED),
    trustedFlowsIn: (room) => flows.quotasIn(room)[TRUSTED],
    resize: (sizes, remap) => flows.resize(sizes.flows, () => balancer.resize(sizes, remap)),
    catchUp: (formerEntries) => flows.index.catchUp(formerEntries),
  };
}
