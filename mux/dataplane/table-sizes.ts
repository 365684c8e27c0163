/**
 * [pure] Sizes of the tables that a MUX shares with its programs in the kernel. The kernel commits all memory of a
 * table at once, so each begins small and follows its use:
 *
 *     more than half in use, or less than a sixteenth -> four times its use, as a power of two
 *
 * The tables of the configuration grow up to the MUX's layout. The flow table gets the memory that they leave.
 */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { MuxLayout } from "../../lib/dataplane/layouts.js";

/** Capacity of each shared table, in records. */
export interface TableSizes {
  readonly vips: number;
  readonly dips: number;
  readonly routes: number;
  readonly pools: number;
  readonly members: number;
  /** Slots of all Maglev tables together. */
  readonly maglev: number;
  readonly vipAddresses: number;
  readonly portBuckets: number;
  readonly flows: number;
  readonly pendingBuckets: number;
}

/** `TableSizes` plus the arrays that only some pools need. Resizing these does not change a record's index. */
export interface ArraySizes extends TableSizes {
  readonly loads: number;
  /** 1 while no pool uses least connections, else the full size. */
  readonly synCache: number;
  /** 1 while no pool has sticky clients, else the full size. */
  readonly stickyBuckets: number;
}

type Table = keyof ArraySizes;

const { maps, lengths } = MUX_BPF;

/** Number of slots whose counters of one queue are adjacent. Must equal `QUEUE_BLOCK` in `mux.h`. */
export const QUEUE_BLOCK = 64;
/** Maximum number of routes in the hop table. */
export const ROUTES = 16_384;
/** Mean number of records per bucket at which the table of ports counts as full. A bucket has room for seven. */
export const PORTS_PER_BUCKET = 4;
/** Number of records of `vipAddresses` that count as used for each VIP. The low load factor keeps searches short. */
export const ENTRIES_PER_VIP = 2;

export const ENTRIES_IN_GROUP = lengths.flow_group.entries;

/** Returns the number of groups of a flow table with room for this many flows. A seventh of its entries stays free. */
export const flowGroupsFor = (flows: number): number => Math.ceil(flows / (ENTRIES_IN_GROUP - 1));

/** Enough for a few dozen VIPs and 4,000 flows. The kernel remembers 98,304 pending flows. */
const SMALLEST: ArraySizes = {
  vips: 128,
  dips: 256,
  routes: 128,
  pools: 256,
  members: 1_024,
  maglev: 131_072,
  vipAddresses: 256,
  portBuckets: 256,
  flows: 8_192,
  pendingBuckets: 32_768,
  loads: 1_024,
  synCache: 1,
  stickyBuckets: 1,
};
const TABLES = Object.keys(SMALLEST) as readonly Table[];
/** Maximum number of slots of all Maglev tables in the kernel. The pipeline begins the flows of further pools. */
const MAGLEV_SLOTS = 4_194_304;

const powerOfTwo = (least: number): number => 2 ** Math.max(0, Math.ceil(Math.log2(least)));
const inBlocks = (count: number): number => Math.ceil(count / QUEUE_BLOCK) * QUEUE_BLOCK;
const each = (sizeOf: (table: Table) => number): ArraySizes =>
  Object.fromEntries(TABLES.map((table) => [table, sizeOf(table)])) as Record<Table, number>;

export const largestSizes = (layout: MuxLayout): ArraySizes => ({
  vips: inBlocks(layout.vips),
  dips: inBlocks(layout.dips),
  routes: ROUTES,
  pools: layout.pools,
  members: layout.members,
  maglev: MAGLEV_SLOTS,
  vipAddresses: powerOfTwo(2 * ENTRIES_PER_VIP * layout.vips),
  portBuckets: powerOfTwo((layout.rules + layout.nats + layout.snatRanges + layout.dips) / PORTS_PER_BUCKET),
  flows: layout.trustedFlows + layout.untrustedFlows,
  pendingBuckets: SMALLEST.pendingBuckets,
  loads: layout.members,
  synCache: maps.syn_cache.entries,
  stickyBuckets: maps.sticky_buckets.entries,
});

export const smallestSizes = (largest: ArraySizes): ArraySizes =>
  each((table) => Math.min(SMALLEST[table], largest[table]));

/** Numbers of entries of the BPF maps. */
export function mapEntries(sizes: ArraySizes, queueCount: number) {
  const pairs = (words: number): number => Math.ceil(words / lengths.two_words.word);
  return {
    vips: sizes.vips * queueCount,
    dips: sizes.dips,
    dip_traffic: sizes.dips * queueCount,
    routes: sizes.routes,
    pools: sizes.pools,
    members: sizes.members,
    loads: sizes.loads,
    syn_cache: sizes.synCache,
    sticky_buckets: sizes.stickyBuckets,
    maglev: pairs(sizes.maglev),
    vip_addresses: sizes.vipAddresses,
    port_buckets: sizes.portBuckets,
    flow_entries: flowGroupsFor(sizes.flows),
    flow_tags: flowGroupsFor(sizes.flows),
    pending_buckets: sizes.pendingBuckets,
    pending_tags: pairs(sizes.pendingBuckets),
    new_flows: queueCount * maps.new_flows.entries,
    samples: queueCount * maps.samples.entries,
  } as const;
}

export type MapName = keyof ReturnType<typeof mapEntries>;

/** Sizes of the BPF maps in bytes. */
export function mapBytes(sizes: ArraySizes, queueCount: number): Readonly<Record<MapName, number>> {
  const all = Object.entries(mapEntries(sizes, queueCount)) as [MapName, number][];
  const bytes = all.map(([name, entries]) => [name, entries * maps[name].valueBytes]);
  return Object.fromEntries(bytes) as Record<MapName, number>;
}

export const totalBytes = (sizes: ArraySizes, queueCount: number): number =>
  Object.values(mapBytes(sizes, queueCount)).reduce((sum, bytes) => sum + bytes);

export interface SizeLimits {
  readonly largest: ArraySizes;
  readonly queueCount: number;
  /** Maximum size of all tables together in bytes. It limits only the flow table. */
  readonly bytesMax: number;
}

/** Returns the largest flow table that the limits allow beside the other tables of `sizes`. */
export function flowsMax(sizes: ArraySizes, { largest, queueCount, bytesMax }: SizeLimits): number {
  let flows = largest.flows;
  while (flows > SMALLEST.flows && totalBytes({ ...sizes, flows }, queueCount) > bytesMax)
    flows = powerOfTwo(flows) / 2;
  return flows;
}

/** Returns the table sizes that fit `used`. The memory limit stops the flow table's growth, but never shrinks it. */
export function fittingSizes(sizes: ArraySizes, used: ArraySizes, limits: SizeLimits): ArraySizes {
  const smallest = smallestSizes(limits.largest);
  const fitting = each((table) => {
    const fits = 2 * used[table] <= sizes[table] && 16 * used[table] >= sizes[table];
    const size = Math.max(smallest[table], Math.min(powerOfTwo(4 * used[table]), limits.largest[table]));
    return fits ? sizes[table] : size;
  });
  return { ...fitting, flows: Math.min(fitting.flows, Math.max(sizes.flows, flowsMax(fitting, limits))) };
}

/** True if no table that becomes smaller would be more than half full. */
export const canResize = (from: ArraySizes, to: ArraySizes, used: ArraySizes): boolean =>
  TABLES.every((table) => to[table] >= from[table] || 2 * used[table] <= to[table]);
