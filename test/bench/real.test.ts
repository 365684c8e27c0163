import { describe, expect, test } from "vitest";
import { takeParts } from "./measure/parts.js";
import type { LoadName } from "./real/loads.js";
import { FIGURES } from "./real/rows.js";
import { Samples, type Sample } from "./real/samples.js";
import type { VariantName } from "./real/site.js";
import { readWrk } from "./real/tools.js";

describe("--only", () => {
  const PARTS = ["outbound", "outbound-dns", "inbound-dns", "kept"];

  test.each([
    ["--rounds 1", PARTS, "--rounds 1"],
    ["--only outbound", ["outbound"], ""],
    ["--only kept dns --rounds 1", ["outbound-dns", "inbound-dns", "kept"], "--rounds 1"],
    ["--rounds 1 --only=kept,inbound", ["inbound-dns", "kept"], "--rounds 1"],
  ])("%s selects %j", (line, parts, rest) => {
    const args = line.split(" ");
    expect(takeParts(args, PARTS)).toEqual(parts);
    expect(args.join(" ")).toBe(rest);
  });

  test.each(["--only", "--only --rounds 1", "--only kept flood"])("%s is refused", (line) => {
    expect(takeParts(line.split(" "), PARTS)).toContain("--only needs some of outbound, ");
  });
});

describe("figures", () => {
  const NO_TIMES = { allCpu: 0, muxCpu: 0, agentCpu: 0 };
  const NO_PACKETS = { atMux: 0, atHost: 0, toMux: 0, toAgent: 0, tracked: 0, muxDrops: 0, agentDrops: 0 };

  function figure(
    name: string,
    taken: readonly (readonly [LoadName, VariantName, Partial<Sample>])[],
  ): number | undefined {
    const samples = new Samples();
    for (const [load, variant, sample] of taken)
      samples
        .of(load, variant)
        .samples.push({ units: 1, perSecond: 1, seconds: 1, ...NO_TIMES, ...NO_PACKETS, ...sample });
    return FIGURES.find(({ key }) => key === name)?.value(samples, 1);
  }

  test("none has a value without samples, not even the number of failures", () => {
    expect(FIGURES.filter(({ key }) => !Number.isNaN(figure(key, [])))).toEqual([]);
  });

  test("one bad round of one flood lowers the share of successes", () => {
    const good = { units: 100, failed: 0 };
    const share = figure("floodSuccessShare", [
      ["udpFlood", "kernel", good],
      ["ackFlood", "kernel", good],
      ["synFlood", "kernel", good],
      ["synFlood", "kernel", { units: 70, failed: 30 }],
      ["synFlood", "kernel", good],
    ]);
    expect(share).toBe(0.9);
  });

  test("the comparison with HAProxy leaves out the processor time of the direct path", () => {
    const ratio = figure("haproxyConnectionCpuRatio", [
      ["fresh", "direct", { units: 2, allCpu: 20 }],
      ["fresh", "kernel", { allCpu: 12 }],
      ["fresh", "haproxy", { allCpu: 18 }],
    ]);
    expect(ratio).toBe(0.25);
  });
});

test("all kinds of wrk's socket errors count as failures", () => {
  const output = `     50%  900.00us
     99%    1.20s 
  3000 requests in 3.00s, 1.00MB read
  Socket errors: connect 1, read 2, write 0, timeout 4
Requests/sec:   1000.00`;
  expect(readWrk(output)).toEqual({ units: 3_000, perSecond: 1_000, failed: 7, p50Ms: 0.9, p99Ms: 1_200 });
});
