import { readFileSync } from "node:fs";

/**
 * Returns the number of processors that this server has, also those that are switched off. Hypervisors announce up to
 * hundreds of others that a virtual machine may get later. `folder` has the kernel's lists.
 */
export function processorCount(folder = "/sys/devices/system/cpu"): number {
  const present = readFileSync(`${folder}/present`, "latin1"); // such as "0-7"
  return Number(/(\d+)\s*$/.exec(present)?.[1] ?? "0") + 1;
}
