/** Takes samples of a backend's traffic with and without a mirror session. */
import { ananta } from "../../lab/site/ananta.js";
import { on, until } from "../../lab/site/commands.js";
import { apply } from "../../lab/site/objects.js";
import { pidOf } from "../../lab/site/processes.js";
import { cpuMicros } from "../measure/cpu.js";
import { BACKENDS, type Variant } from "../real/site.js";

/** Backend that is mirrored, and the one that gets the copies. They are on two hosts. */
const [MIRRORED, TARGET] = BACKENDS as [(typeof BACKENDS)[number], (typeof BACKENDS)[number]];
/** The highest rate that a session may have. */
const PACKETS_PER_SECOND = 100_000;

export interface Sample {
  readonly gbps: number;
  /** Processor time of the backend's processes in percent of one core. */
  readonly backendCpu: number;
  readonly agentCpu: number;
}

/** `up`: the backend receives; `down`: it sends. `mbps`: limit of the rate in Mbit/s; 0: none. */
export async function takeSample(
  { address, agent }: Variant,
  direction: "up" | "down",
  seconds: number,
  mbps: number,
): Promise<Sample> {
  const cpuSeconds = (name: string): number => cpuMicros(pidOf(name) ?? 0) / 1e6;
  const names = [`${MIRRORED.name}-iperf`, agent ?? ""] as const;
  const before = names.map(cpuSeconds);
  const options = `${direction === "down" ? "-R" : ""} -b ${mbps}M`;
  const output = await on("client", `iperf3 -J -t ${seconds} ${options} -c ${address}`, seconds + 30);
  const { end } = JSON.parse(output) as { end: { sum_received: { bits_per_second: number } } };
  const [backendCpu = 0, agentCpu = 0] = names.map((name, at) => ((cpuSeconds(name) - before[at]!) * 100) / seconds);
  return { gbps: end.sum_received.bits_per_second / 1e9, backendCpu, agentCpu };
}

/**
 * Makes the router drop the copies. All servers share the processors of this computer, but the target's server would
 * have its own.
 */
export const dropCopies = (): Promise<string> =>
  on(
    "router",
    `nft 'table ip copies { chain path { type filter hook prerouting priority raw;
       iifname "host${MIRRORED.host}" ip daddr ${TARGET.ipv4} udp dport 4754 counter drop; }; }'`,
  );

export async function startMirror(): Promise<void> {
  await apply([
    `
apiVersion: ananta/v1
kind: MirrorSession
metadata: { name: measured }
spec:
  dip: ${MIRRORED.ipv4}
  target: ${TARGET.ipv4}
  until: "${new Date(Date.now() + 3_600_000).toISOString().slice(0, 19)}Z"
  packetsPerSecond: ${PACKETS_PER_SECOND}
`,
  ]);
  await until("the first copies", 10, async () => (await copies()).copied > 0);
}

export const stopMirror = (): Promise<string> => ananta("delete mirrorsession measured");

/** Numbers of packets that the session has copied and left out. */
export async function copies(): Promise<{ readonly copied: number; readonly missed: number }> {
  const said = await ananta("describe mirrorsession measured");
  const [, copied, missed] = /(\d+) packets, \d+ bytes; (\d+) packets left out/.exec(said) ?? [];
  return { copied: Number(copied ?? 0), missed: Number(missed ?? 0) };
}
