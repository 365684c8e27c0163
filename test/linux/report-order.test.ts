/** Two connections with the same ports pass different CPUs, and the MUX reads the reports of the newer one first. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import { PINNED_FLOWS } from "../../lib/dataplane/host-message.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { writeFlowList } from "../../lib/dataplane/pinned-flows.js";
import { MAPPED_WORD } from "../../lib/packet/header.js";
import { dispatchItems, fromHost, loadReport } from "../mux/dataplane/dispatch-kit.js";
import { equalMembers, poolItem, upsert, VIP } from "../mux/dataplane/mux-kit.js";
import { address, tcp } from "../packet/packet-kit.js";
import { KernelBench } from "./kernel-bench.js";
import { isRoot, needsRoot } from "./namespace.js";
import { ProgramRun } from "./run-program.js";

const HOUR_NS = 3_600_000_000_000n;
/** Offset of the last byte of the outer destination, which is the id of the DIP. */
const DIP_AT = 19;
const [CLIENT, CLIENT_PORT] = ["198.51.100.7", 40_000];
const [FIRST_ISN, FORMER_ISN, ISN] = [1_000, 3_000_000, 9_000_000];
const LEAST = { redispatch: true, leastConnections: true } as const;

const runOn = (cpus: string): unknown => execFileSync("taskset", ["-p", "-c", cpus, String(process.pid)]);
const segment = (flags: string, sequence: number) => tcp(`${CLIENT}:${CLIENT_PORT}`, `${VIP}:80`, flags, { sequence });

describe.skipIf(!isRoot || availableParallelism() < 2)(`a connection on reused ports (${needsRoot})`, () => {
  let bench: KernelBench;
  let run: ProgramRun;
  let allowedCpus: string;
  let former: number;
  let member: number;

  /** Returns the DIP to which the program sends the segment. Undefined: it leaves the segment to the pipeline. */
  function byProgram(flags: string, sequence: number): number | undefined {
    const sent = segment(flags, sequence);
    const { packet } = run.tc(sent);
    return packet.length > sent.length ? packet[DIP_AT] : undefined;
  }
  const send = (flags: string, sequence: number) =>
    byProgram(flags, sequence) ?? bench.send(segment(flags, sequence))[0]?.[DIP_AT];

  /** Returns the DIP of the new connection. */
  function open(isn: number): number {
    const dipId = byProgram("S", isn)!;
    expect(byProgram("A", isn + 1)).toBe(dipId);
    return dipId;
  }

  beforeEach(() => {
    allowedCpus = /Cpus_allowed_list:\s*(\S+)/.exec(readFileSync("/proc/self/status", "latin1"))![1]!;
    bench = new KernelBench(undefined, undefined, 2);
    const { program } = bench;
    const resized = program.resized({ ...program.sizes, synCache: program.largest.synCache });
    bench.mux.kernelTables!.resize(resized.sizes, () => program.take(resized));
    run = new ProgramRun(program.object.program("ananta_mux"));
    bench.change(...dispatchItems(LEAST, [1, 2]).map(upsert));
    program.markAlive(process.hrtime.bigint() + HOUR_NS);
    open(FIRST_ISN);
    bench.elapse(100);
    byProgram("FA", FIRST_ISN + 1);
    for (const dipId of [1, 2]) bench.send(loadReport(dipId, 0));
    runOn("1");
    former = open(FORMER_ISN);
    byProgram("FA", FORMER_ISN + 1);
    // Another client makes the former member the busier one.
    for (let port = 1; ; port++) {
      const other = (flags: string) => run.tc(tcp(`198.51.100.8:${port}`, `${VIP}:80`, flags)).packet[DIP_AT];
      if (other("S") === former) break;
      other("FA");
    }
    runOn("0");
    member = open(ISN);
    expect(member).toBe(3 - former);
    bench.elapse(100);
  });
  afterEach(() => {
    runOn(allowedCpus);
    run.close();
    bench.program.object.close();
  });

  it("stays in the kernel", () => {
    expect(byProgram("PA", ISN + 1)).toBe(member);
  });

  it("stays at its member when a host's report of the former connection comes late", () => {
    const [remote, vip] = [[0, 0, MAPPED_WORD, address(CLIENT)] as const, [0, 0, MAPPED_WORD, address(VIP)] as const];
    const content = writeFlowList([{ remote, vip, remotePort: CLIENT_PORT, vipPort: 80, protocol: 6 }]);
    bench.send(fromHost({ kind: PINNED_FLOWS, dipId: former, content }));
    expect(send("PA", ISN + 1)).toBe(member);
  });

  it("stays at its member when that leaves, and a copy of the SYN comes late", () => {
    bench.change(upsert({ ...poolItem(...equalMembers(former)), dispatch: LEAST } as MuxItem));
    send("S", ISN);
    expect(send("PA", ISN + 1)).toBe(member);
  });
});
