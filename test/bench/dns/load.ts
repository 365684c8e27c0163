/** Load by `dnsperf` (Debian package dnsperf), on a processor that the server does not use. */
import { spawn } from "node:child_process";
import { closeSync, openSync, readFileSync } from "node:fs";
import { assert } from "../../../lib/core/assert.js";
import { percentile } from "../measure/statistics.js";

/** Number of queries without a response that `dnsperf` holds open: enough to keep a server busy. */
const OUTSTANDING = 64;

export interface LoadOptions {
  readonly port: number;
  /** File with one "NAME TYPE" per line. */
  readonly queryFile: string;
  readonly seconds: number;
  /** Processor of the load generator. */
  readonly core: number;
  /** File for the output of `dnsperf`. A pipe would wake this process for each response. */
  readonly outputFile: string;
  /** Limit in queries/s; null: as many as the server answers. */
  readonly queriesPerSecond: number | null;
}

export interface LoadResult {
  readonly queriesPerSecond: number;
  /** 99th percentile of the response time in ms; null without a limit, when it only shows the length of the queue. */
  readonly p99Ms: number | null;
}

/** Sends queries and checks that each one got a response with an answer. */
export async function load(options: LoadOptions): Promise<LoadResult> {
  const { port, queryFile, seconds, core, outputFile, queriesPerSecond: limit } = options;
  const args = [
    "-s",
    "127.0.0.1",
    "-p",
    String(port),
    "-d",
    queryFile,
    "-l",
    String(seconds),
    "-q",
    String(OUTSTANDING),
  ];
  const limited = limit === null ? [] : ["-v", "-Q", String(Math.round(limit))];
  const output = openSync(outputFile, "w");
  const child = spawn("taskset", ["-c", String(core), "dnsperf", ...args, ...limited], {
    stdio: ["ignore", output, "inherit"],
  });
  closeSync(output);
  const code = await new Promise<number | null>((resolve, reject) =>
    child.once("error", reject).once("close", resolve),
  );
  assert(code === 0, "dnsperf succeeds");
  const text = readFileSync(outputFile, "latin1");
  const numberOf = (label: string): number => Number(new RegExp(`${label}:\\s+([0-9.]+)`).exec(text)?.[1]);
  assert(/Response codes:\s+NOERROR [0-9]+ \(100\.00%\)/.test(text), "every response has an answer");
  assert(numberOf("Queries lost") <= numberOf("Queries sent") / 1_000, "at most 0.1 % of the queries are lost");
  const latencies =
    limit === null ? [] : [...text.matchAll(/^> NOERROR \S+ \S+ ([0-9.]+)$/gm)].map(([, s]) => Number(s) * 1_000);
  return {
    queriesPerSecond: numberOf("Queries per second"),
    p99Ms: limit === null ? null : percentile(latencies, 0.99),
  };
}
