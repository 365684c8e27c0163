/**
 * Tells whether the site has taken a backend out of service. On a busy machine, a host that works may get no processor
 * for seconds. The site then rightly moves its UDP flows. The status shows this only briefly, and the logs keep it.
 */
import { existsSync, readFileSync } from "node:fs";

/** Beginnings of the messages of a Manager and of a MUX. */
const TAKEN_OUT_MESSAGES = ["a host does not answer", "hosts and members that this MUX avoids"] as const;

export function hasTakenOutBackends(logFiles: readonly string[]): boolean {
  return logFiles.filter(existsSync).some((file) => {
    const log = readFileSync(file, "utf8");
    return TAKEN_OUT_MESSAGES.some((message) => log.includes(message));
  });
}
