/** Id of this boot of the server (random(4)). It cannot change while a process runs. */
import { readFileSync } from "node:fs";

/** Returns null if the system has no boot id. */
export function serverBootId(): string | null {
  try {
    return readFileSync("/proc/sys/kernel/random/boot_id", "utf8").trim();
  } catch {
    return null;
  }
}
