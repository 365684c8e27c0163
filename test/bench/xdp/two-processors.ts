/** Measures what a second processor gains for an XDP program. */
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { timed } from "./programs.js";

/** Time in ms in which the other process stops or goes on. The signal about that would end a run. */
const SETTLE_MS = 100;

/** Keeps this process on one processor, and so at one queue of the MUX. */
export const pin = (): unknown => execFileSync("taskset", ["-p", "-c", "0", String(process.pid)]);

/**
 * Returns for each run the rate of two processors, divided by that of one. This process has been pinned, and sends
 * `own`. Another one sends `other`.
 */
export async function gains(program: number, own: Uint8Array, other: Uint8Array, runs: number): Promise<number[]> {
  const script = fileURLToPath(new URL("second-processor.js", import.meta.url));
  const words = ["-c", "1", process.execPath, script, Buffer.from(other).toString("hex")];
  const second = spawn("taskset", words, { stdio: ["ignore", "pipe", "inherit", program] });
  try {
    await once(second.stdout!, "data"); // a pipe
    const ratios: number[] = [];
    while (ratios.length < runs) {
      const times: number[] = [];
      for (const signal of ["SIGSTOP", "SIGCONT"] as const) {
        second.kill(signal);
        await sleep(SETTLE_MS);
        times.push(timed(program, own));
      }
      ratios.push((2 * times[0]!) / times[1]!);
    }
    return ratios;
  } finally {
    second.kill("SIGKILL");
  }
}
