/** Takes one sample of one way: requests by wrk, bytes by iperf3, and the processor time that they cost. */
import { readFileSync } from "node:fs";
import { on } from "../../lab/site/commands.js";
import { pidOf } from "../../lab/site/processes.js";
import { cpuMicros } from "../measure/cpu.js";
import type { Way } from "./site.js";

const CONNECTIONS = 50;
/** Ticks of /proc/stat per second. */
const TICKS = 100;

export interface Requests {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

export interface Bytes {
  readonly gbps: number;
  readonly retransmissions: number;
  /** Processor seconds per GB. `allCpu` is that of this whole computer, including client, server and router. */
  readonly muxCpu: number;
  readonly agentCpu: number;
  readonly allCpu: number;
}

const UNITS: Readonly<Record<string, number>> = { us: 0.001, ms: 1, s: 1_000 };

/** Reads a percentile from wrk's output, a line such as "  99%    1.20ms". */
function latencyMs(output: string, percent: number): number {
  const [, value = "", unit = ""] = new RegExp(`^ +${percent}% +([\\d.]+)(us|ms|s)$`, "m").exec(output) ?? [];
  return Number(value) * (UNITS[unit] ?? Number.NaN);
}

/** All requests use the same connections, or each request uses a new one. */
type Connections = "kept" | "new";

export function wrk({ address, webPort }: Way, seconds: number, connections: Connections): string {
  const header = connections === "new" ? `-H "Connection: close"` : "";
  return `wrk --latency -t 1 -c ${CONNECTIONS} -d ${seconds} ${header} http://${address}:${webPort}/who`;
}

export function readWrk(output: string): Requests {
  const perSecond = /Requests\/sec: +([\d.]+)/.exec(output)?.[1];
  if (perSecond === undefined || /Non-2xx|Socket errors/.test(output)) throw new Error(`wrk has failed:\n${output}`);
  return { perSecond: Number(perSecond), p50Ms: latencyMs(output, 50), p99Ms: latencyMs(output, 99) };
}

export const measureRequests = async (
  way: Way,
  seconds: number,
  connections: Connections = "kept",
): Promise<Requests> => readWrk(await on("client", wrk(way, seconds, connections), seconds + 30));

interface Report {
  readonly error?: string;
  readonly end: {
    readonly sum_sent: { readonly retransmits: number };
    readonly sum_received: { readonly bits_per_second: number; readonly bytes: number };
  };
}

/** `up`: from the client to the machine; `down`: the other direction. */
type Direction = "up" | "down";

export const iperf = ({ address }: Way, direction: Direction, seconds: number): string =>
  `iperf3 -J -t ${seconds} ${direction === "down" ? "-R" : ""} -c ${address}`;

export function readIperf(output: string): Report["end"] {
  const { error, end } = JSON.parse(output) as Report;
  if (error !== undefined) throw new Error(`iperf3 has failed: ${error}`);
  return end;
}

export async function measureBytes(way: Way, direction: Direction, seconds: number): Promise<Bytes> {
  const before = cpuSeconds(way);
  const end = readIperf(await on("client", iperf(way, direction, seconds), seconds + 30));
  const after = cpuSeconds(way);
  const gigabytes = end.sum_received.bytes / 1e9;
  return {
    gbps: end.sum_received.bits_per_second / 1e9,
    retransmissions: end.sum_sent.retransmits,
    muxCpu: (after.mux - before.mux) / gigabytes,
    agentCpu: (after.agent - before.agent) / gigabytes,
    allCpu: (after.all - before.all) / gigabytes,
  };
}

function cpuSeconds({ mux, agent }: Way): { readonly mux: number; readonly agent: number; readonly all: number } {
  const own = (name: string | null): number => (name === null ? 0 : cpuMicros(pidOf(name) ?? 0) / 1e6);
  const [user = 0, nice = 0, system = 0, , , hardIrq = 0, softIrq = 0] = readFileSync("/proc/stat", "utf8")
    .split("\n", 1)[0]!
    .split(/ +/)
    .slice(1)
    .map(Number);
  return { mux: own(mux), agent: own(agent), all: (user + nice + system + hardIrq + softIrq) / TICKS };
}
