import { readFileSync } from "node:fs";

/**
 * Returns the number of CPUs present, offline ones included. Merely "possible" CPUs do not count: hypervisors announce
 * up to hundreds of them for hot-plugging. `folder`: the sysfs folder with the kernel's CPU lists.
 */
export function processorCount(folder = "/sys/devices/system/cpu"): number {
  const present = readFileSync(`${folder}/present`, "latin1"); // such as "0-7"
  return Number(/(\d+)\s*$/.exec(present)?.[1] ?? "0") + 1;
}
