/** Command lines of the load generators, and their outputs: wrk, iperf3, and the small programs in `programs/`. */
import { resolve } from "node:path";
import { setTimeout } from "node:timers/promises";
import { Program, shell } from "../../lab/site/commands.js";
import { inFolder } from "../../lab/site/plan.js";
import type { Variant } from "./site.js";

/** Number of requests that are open at any time. */
export const OPEN_REQUESTS = 50;

/** Result of one run of a load generator. */
export interface Work {
  /** Requests that succeeded, or GB. */
  readonly units: number;
  /** Requests/s, or Gbit/s. */
  readonly perSecond: number;
  readonly failed?: number;
  readonly p50Ms?: number;
  readonly p99Ms?: number;
  readonly retransmissions?: number;
  /** Packets of the flood beside the requests. */
  readonly floodPackets?: number;
  readonly floodPerSecond?: number;
}

const UNITS: Readonly<Record<string, number>> = { us: 0.001, ms: 1, s: 1_000 };

/** Reads a percentile from wrk's output, a line such as "  99%    1.20ms". */
function latencyMs(output: string, percent: number): number {
  const [, value = "", unit = ""] = new RegExp(`^ +${percent}% +([\\d.]+)(us|ms|s) *$`, "m").exec(output) ?? [];
  return Number(value) * (UNITS[unit] ?? Number.NaN);
}

/** All requests use the same connections, or each request uses a new one. */
export type Connections = "kept" | "new";

export function wrk(
  { address, webPort }: Pick<Variant, "address" | "webPort">,
  seconds: number,
  connections: Connections,
): string {
  const header = connections === "new" ? `-H "Connection: close"` : "";
  return `wrk --latency -t 1 -c ${OPEN_REQUESTS} -d ${seconds} ${header} http://${address}:${webPort}/who`;
}

export function readWrk(output: string): Work & { readonly failed: number } {
  const perSecond = /Requests\/sec: +([\d.]+)/.exec(output)?.[1];
  if (perSecond === undefined || output.includes("Non-2xx")) throw new Error(`wrk has failed:\n${output}`);
  const errors = /Socket errors:.*/.exec(output)?.[0].match(/\d+/g) ?? [];
  return {
    units: Number(/(\d+) requests in/.exec(output)?.[1]),
    perSecond: Number(perSecond),
    failed: errors.map(Number).reduce((sum, count) => sum + count, 0),
    p50Ms: latencyMs(output, 50),
    p99Ms: latencyMs(output, 99),
  };
}

/** Returns wrk's requests/s. Throws if a request has failed. */
export function faultlessRate(output: string): number {
  const { perSecond, failed } = readWrk(output);
  if (failed > 0) throw new Error(`wrk has failed:\n${output}`);
  return perSecond;
}

interface IperfReport {
  readonly error?: string;
  readonly end: {
    readonly sum_sent: { readonly retransmits: number };
    readonly sum_received: { readonly bits_per_second: number; readonly bytes: number };
  };
}

/** `up`: from the client to the backend; `down`: the other direction. */
export type Direction = "up" | "down";

export const iperf = ({ address }: Variant, direction: Direction, seconds: number): string =>
  `iperf3 -J -t ${seconds} ${direction === "down" ? "-R" : ""} -c ${address}`;

export function readIperf(output: string): Work {
  const { error, end } = JSON.parse(output) as IperfReport;
  if (error !== undefined) throw new Error(`iperf3 has failed: ${error}`);
  const { bytes, bits_per_second: bitsPerSecond } = end.sum_received;
  return { units: bytes / 1e9, perSecond: bitsPerSecond / 1e9, retransmissions: end.sum_sent.retransmits };
}

const PROGRAMS = ["requests", "dns-server", "flood"] as const;

/** Returns the path of a compiled program. */
export const program = (name: (typeof PROGRAMS)[number]): string => inFolder(name);

/** Compiles the programs into the folder of the site. */
export async function compilePrograms(): Promise<void> {
  const source = (name: string): string => resolve("test", "bench", "real", "programs", `${name}.c`);
  await Promise.all(PROGRAMS.map((name) => shell(`cc -O2 -o ${program(name)} ${source(name)}`)));
}

/** Arguments of `programs/requests.c`. */
export interface Requests {
  readonly protocol: "http" | "dns";
  readonly address: string;
  readonly port: number;
  readonly deadlineMs: number;
  /** Default: as many as `OPEN_REQUESTS` requesters get. */
  readonly perSecond?: number;
  /** The /16 of the source addresses. Default: the server's own address. */
  readonly network?: string;
}

export function requests(options: Requests, seconds: number): string {
  const { protocol, address, port, deadlineMs, perSecond = 0, network = "" } = options;
  // At a fixed rate, requests that hang must not hold back the next ones.
  const open = OPEN_REQUESTS + Math.ceil((perSecond * deadlineMs) / 1_000);
  return [program("requests"), protocol, address, port, seconds, deadlineMs, open, perSecond, network].join(" ");
}

export function readRequests(output: string, seconds: number): Work {
  const { succeeded, ...rest } = JSON.parse(output) as Record<"succeeded" | "failed" | "p50Ms" | "p99Ms", number>;
  return { units: succeeded, perSecond: succeeded / seconds, ...rest };
}

/** Runs commands on the client, and stops all but one at any time. Resolves with their outputs. */
export async function inTurns(commands: readonly string[], turnMs: number): Promise<readonly string[]> {
  const clients = commands.map((command) => new Program("client", command));
  const outputs = Promise.all(clients.map((client) => client.ended()));
  for (let turn = 0; ; turn = (turn + 1) % clients.length) {
    for (const client of clients) if (client !== clients[turn]) client.signal("SIGSTOP");
    clients[turn]?.signal("SIGCONT");
    const ended = await Promise.race([outputs, setTimeout(turnMs, null)]);
    if (ended !== null) return ended;
  }
}
