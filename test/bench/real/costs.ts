/** Measures what traffic costs: processor time, and the packets that leave the kernel for Ananta's processes. */
import { readFileSync } from "node:fs";
import { on } from "../../lab/site/commands.js";
import { pidOf } from "../../lab/site/processes.js";
import { OPS_ADDRESS } from "../../lab/site/site-file.js";
import { cpuMicros } from "../measure/cpu.js";
import { sumOf } from "../measure/statistics.js";
import type { Variant } from "./site.js";

/** Ticks of /proc/stat per second. */
const TICKS = 100;
/** Addresses of the metrics after `ananta init`. */
const INSTALLED_OPS = { mux: "127.0.0.1:7501", agent: "127.0.0.1:7502" };

/** Values of a MUX or an agent are NaN on a way without one. */
interface Times {
  readonly seconds: number;
  /** Processor seconds. `allCpu` is that of this whole computer, including client, server and router. */
  readonly allCpu: number;
  readonly muxCpu: number;
  readonly agentCpu: number;
}

interface Packets {
  /** Packets that arrived at the MUX's server, and at the host from both sides. */
  readonly atMux: number;
  readonly atHost: number;
  /** Packets that the kernel left to the process, including those that found its queue full. */
  readonly toMux: number;
  readonly toAgent: number;
  /** Packets that the kernel forwarded, and whose headers the agent read afterwards. */
  readonly tracked: number;
  /** Packets that the rules dropped, in the kernel or in the process. */
  readonly muxDrops: number;
  readonly agentDrops: number;
}

const NOT_COUNTED: Packets = {
  atMux: NaN,
  atHost: NaN,
  toMux: NaN,
  toAgent: NaN,
  tracked: NaN,
  muxDrops: NaN,
  agentDrops: NaN,
};

export type Costs = Times & Packets;

/** Runs `work`, and adds its costs to its result. */
export async function withCosts<Result>(variant: Variant, work: () => Promise<Result>): Promise<Result & Costs> {
  // Reading metrics takes processor time, so the times are read in between.
  const packetsBefore = await packetsOf(variant);
  const timesBefore = timesOf(variant);
  const result = await work();
  const times = since(timesBefore, timesOf(variant));
  return { ...result, ...times, ...since(packetsBefore, await packetsOf(variant)) };
}

function since<Name extends string>(before: Record<Name, number>, now: Record<Name, number>): Record<Name, number> {
  const differences = { ...now };
  for (const name of Object.keys(now) as Name[]) differences[name] -= before[name];
  return differences;
}

function runningPid(name: string): number {
  const pid = pidOf(name);
  if (pid === null) throw new Error(`${name} has ended`);
  return pid;
}

function timesOf({ mux, agent }: Variant): Times {
  const own = (name: string | null): number => (name === null ? Number.NaN : cpuMicros(runningPid(name)) / 1e6);
  const [user = 0, nice = 0, system = 0, , , hardIrq = 0, softIrq = 0] = readFileSync("/proc/stat", "utf8")
    .split("\n", 1)[0]!
    .split(/ +/)
    .slice(1)
    .map(Number);
  const allCpu = (user + nice + system + hardIrq + softIrq) / TICKS;
  return { seconds: performance.now() / 1_000, allCpu, muxCpu: own(mux), agentCpu: own(agent) };
}

async function packetsOf({ mux, agent, backend, carrier }: Variant): Promise<Packets> {
  if (mux === null || agent === null) return NOT_COUNTED;
  const [ofMux, ofAgent] = await Promise.all(
    carrier === undefined
      ? [metricsOf(mux), metricsOf(agent)]
      : [metricsOf(carrier, INSTALLED_OPS.mux), metricsOf(carrier, INSTALLED_OPS.agent)],
  );
  const lostAtMux = ofMux(/^ananta_mux_ring_loss_total\{cause="rx-/) || 0;
  const lostAtAgent = ofAgent(/^ananta_agent_io_lost_total\{reason="queue_full"/) || 0;
  return {
    atMux: nicOf(mux).received,
    atHost: nicOf(agent).received + (carrier === undefined ? nicOf(`${backend.name}-web`).sent : 0),
    toMux: ofMux(/^ananta_mux_received_packets_total/) - ofMux(/^ananta_mux_kernel_packets_total/) + lostAtMux,
    toAgent: ofAgent(/^ananta_agent_processed_packets_total/) + lostAtAgent,
    tracked: ofAgent(/^ananta_agent_tracked_packets_total/),
    muxDrops: ofMux(/^ananta_mux_packet_drop_total/) || 0,
    agentDrops: ofAgent(/^ananta_agent_packet_drop_total/) || 0,
  };
}

/** Returns a function that adds up the series that match; NaN if there is none. */
async function metricsOf(server: string, address = OPS_ADDRESS): Promise<(series: RegExp) => number> {
  const lines = (await on(server, `curl -sSf -m 20 http://${address}/metrics`)).split("\n");
  return (series) => sumOf(lines.filter((line) => series.test(line)).map((line) => Number(line.split(" ").at(-1))));
}

/** Returns the packets of `eth0` on the server of a process. */
function nicOf(process: string): { readonly received: number; readonly sent: number } {
  const table = readFileSync(`/proc/${runningPid(process)}/net/dev`, "utf8");
  const columns = /^ *eth0: *(.*)$/m.exec(table)?.[1]?.split(/ +/) ?? [];
  return { received: Number(columns[1]), sent: Number(columns[9]) };
}
