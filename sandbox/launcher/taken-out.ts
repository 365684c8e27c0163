/**
 * Detects whether the site has taken a backend out of service. On a busy machine, a healthy host may get no CPU for
 * seconds, and the site then correctly moves its UDP flows. The status shows this only briefly, so the logs are read.
 */
import { readFileSync, statSync } from "node:fs";

/** Prefixes of the log messages with which a Manager and a MUX report that they took backends out. */
const TAKEN_OUT_MESSAGES = ["a host does not answer", "this MUX changes pools on its own news"] as const;

/** Returns a function that checks whether any of the logs has reported a taken-out backend since this call. */
export function watchTakenOut(logFiles: readonly string[]): () => boolean {
  const logs = logFiles.map((file) => ({ file, from: statSync(file).size }));
  return () =>
    logs.some(({ file, from }) => TAKEN_OUT_MESSAGES.some((message) => readFileSync(file).includes(message, from)));
}
