/**
 * Tells whether the site has taken a backend out of service. On a busy machine, a host that works may get no processor
 * for seconds. The site then rightly moves its UDP flows. The status shows this only briefly, and the logs keep it.
 */
import { readFileSync, statSync } from "node:fs";

/** Beginnings of the log events of a Manager and of a MUX. */
const TAKEN_OUT_MESSAGES = ["a host does not answer", "this MUX changes pools on its own news"] as const;

/** Returns a function that tells whether these logs have reported it since now. */
export function watchTakenOut(logFiles: readonly string[]): () => boolean {
  const logs = logFiles.map((file) => ({ file, from: statSync(file).size }));
  return () =>
    logs.some(({ file, from }) => TAKEN_OUT_MESSAGES.some((message) => readFileSync(file).includes(message, from)));
}
