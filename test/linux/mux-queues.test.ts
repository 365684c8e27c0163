/** Processors that forward a MUX's packets side by side write no common cache line. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { expect, it, onTestFinished } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { MUX_LAYOUT } from "../../lib/dataplane/layouts.js";
import { FLOOD_BACKLOG, NO_ROUTE } from "../../mux/dataplane/offload/kernel-tables.js";
import { largestSizes, smallestSizes } from "../../mux/dataplane/table-sizes.js";
import { MuxProgram } from "../../mux/kernel/mux-program.js";
import { dispatchItems } from "../mux/dataplane/dispatch-kit.js";
import { MUX_ADDRESS, MuxBench, SITE, snatItem, upsert, VIP } from "../mux/dataplane/mux-kit.js";
import { tcp, udp } from "../packet/packet-kit.js";
import { TO_ROUTER, XDP } from "./kernel-bench.js";
import { isRoot, needsRoot } from "./namespace.js";
import { ProgramRun } from "./run-program.js";

const LINE_BYTES = 64;

const runOn = (processors: string): unknown => execFileSync("taskset", ["-p", "-c", processors, String(process.pid)]);

const TITLE = `known flows, floods, SNAT replies and drops of two processors change different lines (${needsRoot})`;

it.skipIf(!isRoot || availableParallelism() < 2)(TITLE, () => {
  const allowed = /Cpus_allowed_list:\s*(\S+)/.exec(readFileSync("/proc/self/status", "latin1"))![1]!;
  onTestFinished(() => void runOn(allowed));
  const largest = largestSizes(MUX_LAYOUT);
  const sizes = { ...smallestSizes(largest), synCache: largest.synCache };
  const program = new MuxProgram({
    address: MUX_ADDRESS as IpAddress,
    addressIpv6: null,
    queueCount: 2,
    largest,
    sizes,
  });
  const bench = new MuxBench([...SITE, snatItem(1, 2_000, 2, 17)], { kernel: program, layout: MUX_LAYOUT });
  bench.change(...dispatchItems({ redispatch: true, leastConnections: true }).map(upsert));
  program.hops.set(NO_ROUTE, [TO_ROUTER]);
  program.list(VIP as IpAddress);
  const run = new ProgramRun(program.object.program("take"));
  onTestFinished(() => {
    run.close();
    program.object.close();
  });
  const memory = (): ReadonlyMap<string, Buffer> =>
    new Map(
      Object.entries({ shared: program.shared, ...program.arrays }).map(([name, bytes]) => [
        name,
        Buffer.from(bytes.slice(0, 2 ** 21)),
      ]),
    );
  const syn = tcp("100.64.0.0:1024", `${VIP}:80`, "S");
  let source = 0x6440_0000;
  const flood = (count: number): void => {
    for (let left = count; left > 0; left--) {
      new DataView(syn.buffer).setUint32(12, ++source);
      run.xdp(syn);
    }
  };

  const [first, second] = [0, 1].map((processor) => {
    runOn(String(processor));
    const client = `198.51.100.${7 + processor}:40000`;
    for (const flags of ["S", "A"]) bench.send(tcp(client, `${VIP}:80`, flags));
    flood(FLOOD_BACKLOG);
    bench.elapse(1);
    const before = memory();
    flood(3_000);
    const others = [
      tcp(client, `${VIP}:80`, "A"),
      tcp("198.51.100.99:1", `${VIP}:80`, "A"),
      udp(client, `${VIP}:16000`),
    ];
    expect([...others, udp(client, `${VIP}:9`)].map((packet) => run.xdp(packet).verdict)).toEqual([
      XDP.tx,
      XDP.tx,
      XDP.tx,
      XDP.drop,
    ]);
    const lines: string[] = [];
    for (const [name, bytes] of memory())
      for (let at = 0; at < bytes.length; at += LINE_BYTES) {
        const end = Math.min(bytes.length, at + LINE_BYTES);
        if (bytes.compare(before.get(name)!, at, end, at, end) !== 0) lines.push(`${name} ${at}`);
      }
    return lines;
  });
  expect(new Set(first!.map((line) => line.split(" ")[0]))).toEqual(
    new Set(["shared", "vips", "dip_traffic", "samples", "flow_entries"]),
  );
  expect(first!.filter((line) => second!.includes(line))).toEqual([]);
});
