/** The pipeline's access to the tables that it shares with the kernel's program. The test acts as the kernel. */
import { describe, expect, it } from "vitest";
import type { PoolId, VipId } from "../../../lib/core/brands.js";
import type { MuxRuleItem } from "../../../lib/dataplane/mux-items.js";
import { PathMtus } from "../../../lib/dataplane/path-mtu.js";
import { MUX_LAYOUT } from "../../../lib/dataplane/layouts.js";
import { MUX_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import { ENTRY_SHIFT, MEMBER, SEEN_BY_KERNEL } from "../../../mux/dataplane/flow-record.js";
import { HANDED_OVER } from "../../../mux/dataplane/flow-table.js";
import { largestSizes, mapBytes, QUEUE_BLOCK, type ArraySizes } from "../../../mux/dataplane/table-sizes.js";
import { KernelBalancer } from "../../../mux/dataplane/offload/kernel-balancer.js";
import { KERNEL_LAYOUT, type KernelMemory } from "../../../mux/dataplane/offload/kernel-memory.js";
import { KernelTables } from "../../../mux/dataplane/offload/kernel-tables.js";
import { BOTH_FORMATS, GRE_IN_UDP, IP_IN_IP } from "../../../lib/packet/tunnel.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { tcp } from "../../packet/packet-kit.js";
import { MuxBench, remove, ruleItem, SITE, SMALL_LAYOUT, upsert, VIP, vipItem } from "./mux-kit.js";

const QUEUES = 2;
const {
  vip: VIP_WORDS,
  dip: DIP_WORDS,
  queue: QUEUE,
  shared: SHARED,
  dip_traffic: TRAFFIC,
  pool: POOL,
} = KERNEL_LAYOUT;

function memory(changes: Partial<ArraySizes> = {}): KernelMemory {
  const sizes = { ...largestSizes({ ...MUX_LAYOUT, ...SMALL_LAYOUT }), ...changes };
  const arrays = Object.entries(mapBytes(sizes, QUEUES)).map(([name, bytes]) => [name, new ArrayBuffer(bytes)]);
  const shared = new ArrayBuffer(SHARED.words * 4);
  return {
    queueCount: QUEUES,
    sizes,
    shared,
    arrays: Object.fromEntries(arrays) as KernelMemory["arrays"],
    ordered: Atomics,
  };
}

/** The first entry of the flow table. */
function firstEntry(kernel: KernelMemory): Int32Array {
  const words = new Int32Array(kernel.arrays.flow_entries);
  return words.subarray((words.findIndex((word) => word !== 0) >> ENTRY_SHIFT) << ENTRY_SHIFT);
}
const isHandedOver = (kernel: KernelMemory): boolean => (firstEntry(kernel)[MEMBER]! & HANDED_OVER) !== 0;

const count = (buffer: ArrayBuffer, word: number, value: bigint): void => {
  new BigUint64Array(buffer)[word / 2] = value;
};

describe("packets that the kernel has forwarded", () => {
  it("are in the counters of the MUX, its VIPs and its DIPs, over all queues and beyond 32 bits", () => {
    const kernel = memory();
    const bench = new MuxBench(SITE, { kernel });
    const ofQueue1 = QUEUE_BLOCK * VIP_WORDS.words;
    count(kernel.arrays.vips, VIP_WORDS.packets, 5n);
    count(kernel.arrays.vips, ofQueue1 + VIP_WORDS.packets, 2n ** 33n);
    count(kernel.arrays.dip_traffic, TRAFFIC.packets, 7n);
    count(kernel.shared, SHARED.queues + QUEUE.packets, 10n);
    count(kernel.shared, SHARED.queues + QUEUE.bytes, 1_000n);
    count(kernel.shared, SHARED.queues + QUEUE.outer_bytes, 260n);
    count(kernel.shared, SHARED.queues + QUEUE.words + QUEUE.dropped_packets, 4n);
    const { received, sent, vips, dips, drops } = bench.mux.telemetry.counters();
    expect(vips.get(1 as VipId)!.packets).toBe(5 + 2 ** 33);
    expect([...dips.values()].map(({ packets }) => packets)).toEqual([7, 0, 0, 0]);
    expect([received.packets, sent.packets, sent.bytes]).toEqual([14, 10, 1_260]);
    expect(drops.fair_share).toBe(4);
  });

  it("stay with their VIP when another one takes its place", () => {
    const kernel = memory();
    const bench = new MuxBench([vipItem(1, VIP)], { kernel });
    count(kernel.arrays.vips, VIP_WORDS.packets, 5n);
    bench.change(remove("vip/1"));
    bench.change(upsert(vipItem(2, VIP)));
    expect(bench.mux.telemetry.counters().vips.get(2 as VipId)!.packets).toBe(0);
    count(kernel.arrays.vips, VIP_WORDS.packets, 6n);
    expect(bench.mux.telemetry.counters().vips.get(2 as VipId)!.packets).toBe(1);
  });

  it("keep a flow in the flow table as long as the kernel sees its packets", () => {
    const kernel = memory();
    const bench = new MuxBench(SITE, { kernel });
    bench.send(tcp("198.51.100.7:40000", `${VIP}:80`, "S"));
    bench.send(tcp("198.51.100.7:40000", `${VIP}:80`, "A"));
    expect(isHandedOver(kernel)).toBe(true);
    const flows = (): number => bench.mux.telemetry.gauges().flows;
    for (let minute = 0; minute < 30; minute++) {
      bench.elapse(60_000);
      firstEntry(kernel)[SEEN_BY_KERNEL] = new Int32Array(kernel.shared)[SHARED.now]!;
    }
    expect(flows()).toBe(1);
    bench.elapse(239_000);
    expect(flows()).toBe(1);
    for (let second = 0; second < 20; second++) bench.elapse(1_000);
    expect(flows()).toBe(0);
  });
});

it("the kernel forwards packets up to the path MTU of each DIP", () => {
  const kernel = memory();
  const tables = new KernelTables(kernel);
  const paths = new PathMtus(8, 1_500);
  tables.followPaths(paths);
  const [near, far] = [addressWords("10.0.0.1")!, addressWords("2001:db8::7")!];
  tables.putDip(0, near, false, IP_IN_IP);
  tables.putDip(1, far, true, IP_IN_IP);
  const longest = (): number[] =>
    [0, 1].map((slot) => new Int32Array(kernel.arrays.dips)[slot * DIP_WORDS.words + DIP_WORDS.longest]!);
  expect(longest()).toEqual([1_480, 1_460]);
  paths.onChange!(far[0]!, far[1]!, far[2]!, far[3]!, 1_400);
  expect(longest()).toEqual([1_480, 1_360]);
  tables.setFormats(0, BOTH_FORMATS);
  tables.setFormats(1, GRE_IN_UDP);
  expect(longest()).toEqual([1_480, 1_348]);
  const inUdp = [0, 1].map(
    (slot) => new Int32Array(kernel.arrays.dips)[slot * DIP_WORDS.words + DIP_WORDS.longest_udp],
  );
  expect(inUdp).toEqual([1_468, 1_348]);
});

it("a pool that found no room at first leaves with its rules", () => {
  const kernel = memory({ pools: 1 });
  const balancer = new KernelBalancer(kernel);
  const ofPool = (port: number, poolId: number): MuxRuleItem => ruleItem(1, port, 6, poolId) as MuxRuleItem;
  const pool = {
    poolId: 2 as PoolId,
    slots: Uint16Array.of(0, 0, 0),
    members: Int32Array.of(5),
    resting: Int32Array.of(),
    item: null,
  };
  balancer.putRule(ofPool(80, 1), 1, false);
  balancer.putPool(pool);
  balancer.removeRule(ofPool(80, 1));
  balancer.putRule(ofPool(443, 2), 1, false);
  balancer.putPool(pool);
  const record = new Int32Array(kernel.arrays.pools);
  const slots = (): number => (record[POOL.table] === MUX_BPF.enums.pool_table.NO_TABLE ? 0 : record[POOL.slots]!);
  expect(slots()).toBe(3);
  balancer.removePool(2);
  expect(slots()).toBe(0);
  balancer.removeRule(ofPool(443, 2));
  balancer.putRule(ofPool(80, 3), 1, false);
  balancer.putPool({ ...pool, poolId: 3 as PoolId });
  expect(slots()).toBe(3);
  // Only the pipeline can answer for a pool that rejects flows.
  const item = { kind: "pool", poolId: 3 as PoolId, maxMembers: 1, members: [], rejects: true } as const;
  balancer.putPool({ ...pool, poolId: item.poolId, slots: Uint16Array.of(), resting: Int32Array.of(5), item });
  expect(record[POOL.table]).toBe(MUX_BPF.enums.pool_table.NO_TABLE);
  balancer.putPool({ ...pool, poolId: item.poolId, item });
  expect(slots()).toBe(3);
});

it("a pool whose table grows gets a new place, and leaves the tables of others as they are", () => {
  const kernel = memory({ maglev: 300_000 });
  const balancer = new KernelBalancer(kernel);
  const put = (poolId: number, size: number, count: number): readonly number[] => {
    const slots = Uint16Array.from({ length: size }, (_, slot) => slot % count);
    const members = Int32Array.from({ length: count }, (_, at) => poolId * 10_000 + at);
    balancer.putPool({ poolId: poolId as PoolId, slots, members, resting: Int32Array.of(), item: null });
    return Array.from(slots, (at) => members[at]!);
  };
  const table = (index: number): string => {
    const record = new Int32Array(kernel.arrays.pools, index * POOL.words * 4);
    return new Int32Array(kernel.arrays.maglev, record[POOL.first]! * 4, record[POOL.slots]).join();
  };
  put(1, 16_381, 100);
  const [other, grown] = [put(2, 127, 1), put(1, 262_147, 5_000)];
  expect([table(0) === grown.join(), table(1) === other.join()]).toEqual([true, true]);
});
