/** Measures what a second processor gains for an XDP program. */
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { timed } from "./programs.js";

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
    return Array.from({ length: runs }, () => {
      const [alone, together] = (["SIGSTOP", "SIGCONT"] as const).map((signal) => {
        second.kill(signal);
        timed(program, own); // the other one stops or begins meanwhile
        return timed(program, own);
      });
      return (2 * alone!) / together!;
    });
  } finally {
    second.kill("SIGKILL");
  }
}
