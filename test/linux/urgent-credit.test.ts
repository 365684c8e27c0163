/** A SYN flood repeats its sources after their member has left. Real clients keep half the credit for urgent packets. */
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { Dispatch, MuxItem } from "../../lib/dataplane/mux-items.js";
import { KERNEL_LAYOUT, URGENT_PER_TICK } from "../../mux/dataplane/offload/kernel-tables.js";
import { dispatchItems } from "../mux/dataplane/dispatch-kit.js";
import { equalMembers, poolItem, remove, upsert, VIP } from "../mux/dataplane/mux-kit.js";
import { tcp, udp } from "../packet/packet-kit.js";
import { KernelBench } from "./kernel-bench.js";
import { isRoot, needsRoot } from "./namespace.js";
import { ProgramRun } from "./run-program.js";

const HOUR_NS = 3_600_000_000_000n;
/** Offset of the last byte of the outer destination, which is the id of the DIP. */
const DIP_AT = 19;
const NAT_PORT = 2_222;
const RESERVE = URGENT_PER_TICK / 2;
/** More than get an entry in the bench's small flow table, so that most are only pending. */
const SOURCES = 8 * URGENT_PER_TICK;

const TARGETS: readonly { what: string; port: number; dispatch?: Dispatch }[] = [
  { what: "a pool", port: 80 },
  { what: "a pool with least connections", port: 80, dispatch: { redispatch: true, leastConnections: true } },
  { what: "inbound NAT", port: NAT_PORT },
];

describe.skipIf(!isRoot).each(TARGETS)(`repeated SYNs of a flood to $what (${needsRoot})`, ({ port, dispatch }) => {
  let bench: KernelBench;
  let run: ProgramRun;
  const ofClient = (flags: string, sequence: number): Uint8Array =>
    tcp("198.51.100.7:40000", `${VIP}:${port}`, flags, { sequence });
  const credit = (): number => new Int32Array(bench.program.shared)[KERNEL_LAYOUT.shared.urgent_credit]!;
  const isForwarded = (packet: Uint8Array): boolean => run.tc(packet).packet.length > packet.length;

  /** Returns how many SYNs the program leaves to the process, which reads none of them. */
  function flood(): number {
    const syns = Array.from({ length: SOURCES }, (_, at) => tcp(`100.64.0.1:${1_024 + at}`, `${VIP}:${port}`, "S"));
    return syns.filter((syn) => !isForwarded(syn)).length;
  }

  function leadTo(dipId: number): void {
    const pool = { ...poolItem(...equalMembers(dipId)), ...(dispatch && { dispatch }) };
    bench.change(upsert((port === NAT_PORT ? { kind: "nat", vipId: 1, protocol: 6, port, dipId } : pool) as MuxItem));
    bench.elapse(100);
    bench.program.markAlive(process.hrtime.bigint() + HOUR_NS);
  }

  beforeEach(() => {
    bench = new KernelBench();
    const { program } = bench;
    const resized = program.resized({ ...program.sizes, synCache: program.largest.synCache });
    bench.mux.kernelTables!.resize(resized.sizes, () => program.take(resized));
    run = new ProgramRun(program.object.program("ananta_mux"));
    if (dispatch) bench.change(...dispatchItems(dispatch).map(upsert));
    leadTo(1);
  });
  afterEach(() => {
    run.close();
    bench.program.object.close();
  });

  it.each([
    ["is offloaded", 0],
    ["has no entry, because other connections have overwritten its reports", SOURCES],
  ])("leave credit to a client whose former connection %s", (_, others) => {
    expect([ofClient("S", 1), ofClient("A", 2)].map(isForwarded)).toEqual([true, true]);
    for (let at = 0; at < others; at++)
      for (const flags of ["S", "A"]) run.tc(tcp(`198.51.100.8:${1_024 + at}`, `${VIP}:${port}`, flags));
    bench.elapse(100);
    expect(flood()).toBe(0);
    leadTo(2);
    expect(flood()).toBeGreaterThan(URGENT_PER_TICK);
    expect(credit()).toBe(RESERVE);

    expect([isForwarded(ofClient("S", 900)), credit()]).toEqual([false, RESERVE - 1]);
    expect(bench.send(ofClient("S", 900))[0]![DIP_AT]).toBe(2);
  });

  it("do not keep the copy of a lost SYN from being urgent after the next tick", () => {
    expect(isForwarded(ofClient("S", 1))).toBe(true);
    flood();
    leadTo(2);
    flood();
    bench.elapse(100);
    expect([isForwarded(ofClient("S", 1)), credit()]).toEqual([false, URGENT_PER_TICK - 1]);
  });

  if (port === NAT_PORT) return;
  it("differ from repeated datagrams, which take no credit when their DIP is gone", () => {
    const datagrams = Array.from({ length: SOURCES }, (_, at) => udp(`100.64.0.1:${1_024 + at}`, `${VIP}:53`));
    expect(datagrams.every(isForwarded)).toBe(true);
    bench.change(remove("dip/1"));
    leadTo(2);
    expect([datagrams.every(isForwarded), credit()]).toEqual([true, URGENT_PER_TICK]);
  });
});
