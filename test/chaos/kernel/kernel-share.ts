/** Counts which packets the eBPF programs forward without their process. */
import { on } from "../../lab/site/commands.js";
import { OPS_ADDRESS } from "../../lab/site/site-file.js";
import { until } from "../../kit/until.js";
import type { Process } from "./site.js";

/** Number of packets that each process must have seen before its share counts. */
const PACKETS_MIN = 500;

export interface Share {
  readonly name: string;
  /** In 0..1. The counters are not read at the same instant, so it is a little inexact. */
  readonly share: number;
}

async function packetsOf({ name, role }: Process): Promise<{ readonly all: number; readonly byKernel: number }> {
  const page = await on(name, `curl -sSf http://${OPS_ADDRESS}/metrics`);
  const value = (series: string): number => {
    const line = page.split("\n").find((text) => text.startsWith(`ananta_${role}_${series}`));
    return Number(line?.split(" ").at(-1) ?? 0);
  };
  const all = value("received_packets_total");
  const byKernel =
    role === "mux" ? value('kernel_packets_total{verdict="forwarded"') : all - value("processed_packets_total");
  return { all, byKernel };
}

/** Returns the kernel's share of the next packets at a MUX or host. */
export async function kernelShare(process: Process): Promise<Share> {
  const before = await packetsOf(process);
  return until(`${PACKETS_MIN} packets at ${process.name}`, async () => {
    const now = await packetsOf(process);
    const [all, byKernel] = [now.all - before.all, now.byKernel - before.byKernel];
    return all >= PACKETS_MIN && { name: process.name, share: Math.min(1, byKernel / all) };
  });
}
