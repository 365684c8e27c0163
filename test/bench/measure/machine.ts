/** Describes the machine in one line, without which a measured number is meaningless. */
import { existsSync, readFileSync, statfsSync } from "node:fs";
import { availableParallelism, cpus, loadavg, release, totalmem, type } from "node:os";

/** Magic numbers of statfs(2). */
const FILE_SYSTEMS: Readonly<Record<number, string>> = {
  0xef53: "ext4",
  0x58465342: "xfs",
  0x9123683e: "btrfs",
  0x794c7630: "overlay",
  0x01021994: "tmpfs (memory: synced writes cost nothing here)",
};

/** `folder` is the one to which the benchmark writes. */
export function machineOf(folder: string): string {
  const kind = statfsSync(folder).type;
  const disk = FILE_SYSTEMS[kind] ?? `file system 0x${kind.toString(16)}`;
  const memory = (totalmem() / 2 ** 30).toFixed(0);
  const cpu = cpus()[0]?.model.trim() ?? "unknown CPU";
  return `${availableParallelism()} x ${cpu}, ${memory} GiB, ${disk}, ${type()} ${release()}, Node ${process.version}`;
}

/** The same with its present load. */
export const machineText = (folder: string): string =>
  `${machineOf(folder)}, load ${(loadavg()[0] ?? 0).toFixed(2)} at the start`;

/** Returns the time in s for which a hypervisor has withheld this machine's processors since the boot. */
export function stolenSeconds(): number {
  const ticks = existsSync("/proc/stat") ? readFileSync("/proc/stat", "latin1").split(/\s+/)[8] : 0;
  return Number(ticks ?? 0) / 100;
}
