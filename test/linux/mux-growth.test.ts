/** The tables of a MUX in the kernel follow their use, and no flow notices it. */
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import type { IpAddress, PoolId } from "../../lib/core/brands.js";
import { MUX_LAYOUT } from "../../lib/dataplane/layouts.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { NEW_FLOWS_PER_QUEUE } from "../../mux/dataplane/offload/kernel-memory.js";
import { TableGrowth } from "../../mux/kernel/table-growth.js";
import { VirtualWorld } from "../kit/virtual-world.js";
import { dispatchItems } from "../mux/dataplane/dispatch-kit.js";
import {
  dipItem,
  equalMembers,
  poolItem,
  remove,
  ruleItem,
  snatItem,
  upsert,
  VIP,
  vipItem,
} from "../mux/dataplane/mux-kit.js";
import { tcp, udp } from "../packet/packet-kit.js";
import { KernelBench, XDP } from "./kernel-bench.js";
import { isRoot } from "./namespace.js";
import { ProgramRun } from "./run-program.js";

const MIB = 2 ** 20;
const numbers = (count: number, first = 0): readonly number[] => Array.from({ length: count }, (_, at) => first + at);
const client = (number: number): string => `198.18.${number >> 8}.${number & 255}:40000`;

describe.skipIf(!isRoot)("the tables of a MUX (needs root)", () => {
  let bench: KernelBench;
  let growth: TableGrowth;
  let world: VirtualWorld;
  let run: ProgramRun;

  /** Called after the tables have been copied, while the former programs still forward. */
  let duringResize: () => void;
  /** Called as soon as the new programs forward. */
  let afterReplacement: () => void;

  function begin(bytesMax = 1_024 * MIB): void {
    duringResize = afterReplacement = () => undefined;
    bench = new KernelBench(undefined, MUX_LAYOUT);
    bench.program.list(VIP as IpAddress);
    world = new VirtualWorld({ seed: 1 });
    run = new ProgramRun(bench.program.object.program("take"));
    const use = (): void => {
      duringResize();
      run.close();
      run = new ProgramRun(bench.program.object.program("take"));
      afterReplacement();
    };
    const { clock, log } = world.env("mux");
    const tables = bench.mux.kernelTables!;
    const attached = () => ({ balancers: ["take"], use });
    growth = new TableGrowth({ clock, log, program: bench.program, tables, attached, bytesMax });
  }
  afterEach(() => {
    run.close();
    bench.program.object.close();
  });

  async function elapse(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= 100) bench.elapse(Math.min(left, 100));
    await world.advance(ms);
    growth.look();
    await world.advance(1);
  }

  /** Returns the last byte of the locator to which the program sends the packet, or its verdict as text. */
  function fate(sent: Uint8Array): number | string {
    const { verdict, packet } = run.xdp(sent);
    return verdict === XDP.tx ? packet[19]! : `verdict ${verdict}`;
  }
  const segments = (clients: readonly number[], flags = "A"): readonly (number | string)[] =>
    clients.map((number) => fate(tcp(client(number), `${VIP}:80`, flags)));

  /** Returns their DIPs. */
  async function connect(clients: readonly number[]): Promise<readonly (number | string)[]> {
    const dips: (number | string)[] = [];
    for (let at = 0; at < clients.length; at += 500) {
      dips.push(...segments(clients.slice(at, at + 500), "S"));
      segments(clients.slice(at, at + 500));
      await elapse(10);
    }
    return dips;
  }
  const trusted = (): number | undefined => bench.mux.telemetry.gauges().entries["flows-trusted"];

  it("grow with the flows and shrink after them, while each stays at its DIP", async () => {
    begin();
    const idleBytes = growth.bytes;
    expect(idleBytes).toBeLessThan(4 * MIB);
    const clients = numbers(20_000);
    const dips = await connect(clients);
    expect([trusted(), bench.program.sizes.flows]).toEqual([20_000, 131_072]);
    bench.change(upsert(dipItem(5)), upsert(poolItem(...equalMembers(5))));
    expect(segments(clients)).toEqual(dips);
    const staying = clients.filter((number) => number % 200 === 199);
    for (let time = 0; time < 30; time++) {
      await elapse(10_000);
      expect(segments(staying)).toEqual(staying.map((number) => dips[number]));
    }
    expect([trusted(), growth.bytes, growth.warnings]).toEqual([100, idleBytes, []]);
    expect(await connect(numbers(3_000, 20_000))).toEqual(numbers(3_000).map(() => 5));
    expect([trusted(), segments(staying)]).toEqual([3_100, staying.map((number) => dips[number])]);
  });

  it("keep nothing of a larger table when they shrink and grow again", async () => {
    begin();
    const clients = numbers(2_000);
    const dips = await connect(clients);
    const { program, mux } = bench;
    for (const flows of [32_768, 8_192, 32_768, 8_192, 131_072]) {
      const resized = program.resized({ ...program.sizes, flows });
      mux.kernelTables!.resize(resized.sizes, () => program.take(resized));
    }
    let listed = 0;
    mux.flows.list(0, 10_000, 0, (records) => (listed = records.length));
    bench.change(upsert(dipItem(5)), upsert(poolItem(...equalMembers(5))));
    const ofPipeline = clients.map((number) => bench.send(tcp(client(number), `${VIP}:80`, "A"))[0]![19]);
    expect([listed, ofPipeline]).toEqual([2_000, dips]);
  });

  describe("keep what the former programs have done since the copy, though its reports are lost:", () => {
    const CLIENTS = numbers(30, 60_000);
    const [FORMER_ISN, ISN] = [1_000, 9_000_000];
    const LEAST = { redispatch: true, leastConnections: true } as const;
    const packets = (flags: string, sequence: number) =>
      CLIENTS.map((number) => tcp(client(number), `${VIP}:80`, flags, { sequence }));
    const byProgram = (flags: string, sequence: number) => packets(flags, sequence).map(fate);
    const byMux = (flags: string, sequence: number) =>
      packets(flags, sequence).map((sent) => (typeof fate(sent) === "number" ? fate(sent) : bench.send(sent)[0]![19]));
    const leadTo = (dipId: number) =>
      bench.change(upsert({ ...poolItem(...equalMembers(dipId)), dispatch: LEAST } as MuxItem));
    const all = (dipId: number) => CLIENTS.map(() => dipId);

    beforeEach(async () => {
      begin();
      bench.change(...dispatchItems(LEAST).map(upsert));
      leadTo(1);
      await elapse(100);
      expect([byProgram("S", FORMER_ISN), byProgram("A", FORMER_ISN + 1)]).toEqual([all(1), all(1)]);
      await elapse(100);
    });

    /** Makes the flow table grow, and returns the result of `action`, which runs just after the copy. */
    async function whileGrowing<Result>(action: () => Result): Promise<Result | undefined> {
      let result: Result | undefined;
      duringResize = () => {
        result = action();
        segments(numbers(NEW_FLOWS_PER_QUEUE, 30_000), "S");
      };
      const former = bench.program.object;
      const close = vi.spyOn(former, "close").mockReturnValue(); // an interface keeps its programs loaded
      await connect(numbers(4_500));
      close.mockRestore();
      former.close();
      return result;
    }

    it("a connection on reused ports stays at its new member", async () => {
      byProgram("FA", FORMER_ISN + 1);
      leadTo(2);
      expect(await whileGrowing(() => [byProgram("S", ISN), byProgram("A", ISN + 1)])).toEqual([all(2), all(2)]);
      expect(byMux("PA", ISN + 1)).toEqual(all(2));
    });

    it("also if a segment reaches the new programs first, and opens the copied entry", async () => {
      expect([byProgram("FA", FORMER_ISN + 1), byProgram("S", ISN)]).toEqual([all(1), all(1)]);
      leadTo(2);
      afterReplacement = () => void byProgram("A", 2 * ISN + 1);
      const moved = await whileGrowing(() => {
        byProgram("R", ISN + 1);
        return [byProgram("S", 2 * ISN), byProgram("A", 2 * ISN + 1)];
      });
      expect([moved, byMux("PA", 2 * ISN + 1)]).toEqual([[all(2), all(2)], all(2)]);
    });

    it("one that has reopened a closed flow stays through a late copy of its SYN", async () => {
      byProgram("FA", FORMER_ISN + 1);
      expect(await whileGrowing(() => [byProgram("S", ISN), byProgram("A", ISN + 1)])).toEqual([all(1), all(1)]);
      leadTo(2);
      byMux("S", ISN);
      expect(byMux("A", ISN + 50)).toEqual(all(1));
    });

    it("one that has ended lets the program begin the next at another member", async () => {
      expect(await whileGrowing(() => byProgram("FA", FORMER_ISN + 1))).toEqual(all(1));
      leadTo(2);
      expect([byProgram("S", ISN), byProgram("A", ISN + 1)]).toEqual([all(2), all(2)]);
    });
  });

  it("do not grow in a flood, and still take real connections", async () => {
    begin();
    const idleBytes = growth.bytes;
    for (let at = 0; at < 30_000; at += 500) {
      segments(numbers(500, at), "S");
      await elapse(10);
    }
    await connect(numbers(500, 30_000));
    expect([growth.bytes, trusted()]).toEqual([idleBytes, 500]);
  });

  it("take real connections while first packets through the pipeline fill the untrusted quota", async () => {
    begin();
    for (const number of numbers(3_000)) bench.send(udp(client(number), `${VIP}:53`));
    await connect(numbers(500, 30_000));
    expect(trusted()).toBe(500);
  });

  it("fit at once before the MUX attracts packets", () => {
    begin();
    const ranges = numbers(5_000, 2_000);
    bench.change(...ranges.map((range) => upsert(snatItem(1, range, 2))));
    growth.fitNow();
    expect(new Set(ranges.map((range) => fate(tcp(client(1), `${VIP}:${range * 8}`, "A"))))).toEqual(new Set([2]));
  });

  it("grow with 2,000 VIPs and 20,000 ranges, drop none of their packets meanwhile, and shrink again", async () => {
    begin();
    const idleBytes = growth.bytes;
    const open = await connect(numbers(100));
    const [ids, ranges] = [numbers(2_000, 10), numbers(10, 2_000)];
    const addressOf = (id: number): string => `203.1.${id >> 8}.${id & 255}`;
    const items = ids.flatMap((id): readonly MuxItem[] => [
      vipItem(id, addressOf(id)),
      dipItem(id, `10.1.${id >> 8}.${id & 255}`),
      { ...poolItem(...equalMembers(id)), poolId: id as PoolId } as MuxItem,
      ruleItem(id, 80, 6, id),
      ...ranges.map((range) => snatItem(id, range, id)),
    ]);
    // The second part arrives while the programs for the first one are loaded.
    expect(bench.change(...items.slice(0, 2_800).map(upsert))).toBe("in-force");
    growth.look();
    expect(bench.change(...items.slice(2_800).map(upsert))).toBe("in-force");
    await world.advance(1);
    for (const id of ids) bench.program.list(addressOf(id) as IpAddress);
    const fates = (): readonly (number | string)[] =>
      ids.flatMap((id) => [80, 16_001].map((port) => fate(tcp(client(1), `${addressOf(id)}:${port}`, "S"))));
    const wanted = ids.flatMap((id) => [id & 255, id & 255]);
    expect(fates().filter((each, at) => each !== wanted[at] && each !== `verdict ${XDP.pass}`)).toEqual([]);
    await elapse(10);
    expect([fates(), segments(numbers(100))]).toEqual([wanted, open]);
    const keys = (id: number): readonly string[] => [
      ...ranges.map((range) => `snat/${id}/6/${range}`),
      ...[`rule/${id}/6/80`, `pool/${id}`, `dip/${id}`, `vip/${id}`],
    ];
    bench.change(...ids.flatMap(keys).map(remove));
    await elapse(10_000);
    expect(segments(numbers(100))).toEqual(open);
    expect(growth.bytes - idleBytes).toBeLessThan(MIB);
  });

  it("have room for least connections only while a pool uses it, and lose no count meanwhile", async () => {
    begin();
    const idleBytes = growth.bytes;
    bench.change(...dispatchItems({ leastConnections: true }).map(upsert));
    const early = numbers(3).map((number) => tcp(client(number), `${VIP}:80`, "S"));
    expect(early.map(fate)).toEqual(early.map(() => `verdict ${XDP.pass}`));
    const dips: (number | string)[] = early.map((syn) => bench.send(syn)[0]![19]!);
    growth.fitNow();
    expect(segments(numbers(3))).toEqual(dips);
    for (const number of numbers(397, 3)) dips.push(...(await connect([number])));
    expect([1, 2, 3, 4].map((dip) => dips.filter((each) => each === dip).length)).toEqual([100, 100, 100, 100]);
    bench.change(upsert(poolItem(...equalMembers(1, 2, 3, 4))));
    await elapse(10_000);
    expect([growth.bytes, segments(numbers(400))]).toEqual([idleBytes, dips]);
  });

  it("have loads for the members of pools that dispatch, and give them up with these", async () => {
    begin();
    const idleLoads = bench.program.sizes.loads;
    const dispatch = { redispatch: true } as const;
    const ids = numbers(600, 10);
    const pools = ids.map((id) => ({ ...poolItem(...equalMembers(1, 2, 3, 4)), poolId: id as PoolId, dispatch }));
    const rules = ids.map((id) => ruleItem(1, 1_000 + id, 6, id));
    bench.change(...dispatchItems(dispatch).map(upsert), ...[...pools, ...rules].map(upsert));
    await elapse(10);
    const fates = ids.map((id) => fate(tcp(client(1), `${VIP}:${1_000 + id}`, "S")));
    expect(fates.filter((dip) => typeof dip !== "number")).toEqual([]);
    expect(bench.program.sizes.loads).toBeGreaterThan(idleLoads);
    bench.change(...ids.flatMap((id) => [`rule/1/6/${1_000 + id}`, `pool/${id}`]).map(remove));
    await elapse(10_000);
    expect(bench.program.sizes.loads).toBe(idleLoads);
  });

  it("keep each flow at its DIP when they are full, also those whose group was", async () => {
    begin(4 * MIB);
    const clients = numbers(12_000);
    const dips = await connect(clients);
    new Uint8Array(bench.program.arrays.pending_buckets).fill(0); // they would stand in for the entries
    bench.change(upsert(dipItem(5)), upsert(poolItem(...equalMembers(5))));
    expect([bench.program.sizes.flows, segments(clients)]).toEqual([16_384, dips]);
  });

  it("stop at their limit and say so, while new connections still work", async () => {
    begin(4 * MIB);
    const dips = await connect(numbers(14_000));
    expect(dips.filter((dip) => typeof dip !== "number")).toEqual([]);
    expect(segments(numbers(14_000))).toEqual(dips);
    expect(growth.bytes).toBeLessThanOrEqual(4 * MIB);
    expect(growth.warnings).toEqual([
      "its flow table is full with 12288 flows: further ones may move when a pool changes; raise tableMegabytes, which is 4",
    ]);
    for (let at = 0; at < 14_000; at += 250) {
      segments(numbers(250, at), "FA");
      await elapse(100);
    }
    await elapse(10_000);
    expect(growth.warnings, "after the connections have closed").toEqual([]);
  });
});
