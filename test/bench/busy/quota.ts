/** A temporary cgroup with a CPU quota, in version 1 or 2. It changes no mount and no setting of another cgroup. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const PERIOD_MICROS = 20_000;

interface Hierarchy {
  readonly version: 1 | 2;
  readonly root: string;
}

const read = (...path: readonly string[]): string => readFileSync(join(...path), "utf8");

/** Finds the hierarchy that has the CPU controller. */
export function cpuHierarchy(): Hierarchy {
  for (const line of read("/proc/mounts").split("\n")) {
    const [, root = "", type, options = ""] = line.split(" ");
    if (type === "cgroup" && options.split(",").includes("cpu")) return { version: 1, root };
    if (type === "cgroup2" && read(root, "cgroup.subtree_control").split(/\s/).includes("cpu"))
      return { version: 2, root };
  }
  throw new Error("no cgroup has the CPU controller, which the case starve needs; select the others with --only");
}

/** Returns the cgroup of this process, which its children share. */
function ownGroup({ version, root }: Hierarchy): string {
  const pattern = version === 1 ? /^\d+:(?:\w+,)*cpu(?:,\w+)*:(.*)$/m : /^0::(.*)$/m;
  const group = join(root, pattern.exec(read("/proc/self/cgroup"))?.[1] ?? "");
  return existsSync(group) ? group : root; // a container sees its own cgroup as the root
}

function move(pid: number | string, group: string): void {
  try {
    writeFileSync(join(group, "cgroup.procs"), String(pid));
  } catch (caught) {
    if ((caught as NodeJS.ErrnoException).code !== "ESRCH") throw caught;
  }
}

/** Limits these descendants of this process to `processors` together, while `action` runs. */
export async function withQuota(processors: number, pids: readonly number[], action: () => Promise<void>) {
  const hierarchy = cpuHierarchy();
  const group = join(hierarchy.root, `ananta-busy-${process.pid}`);
  const remove = (): void => {
    for (const pid of read(group, "cgroup.procs").match(/\d+/g) ?? []) move(pid, ownGroup(hierarchy));
    rmdirSync(group);
  };
  const quotaMicros = Math.round(processors * PERIOD_MICROS);
  const limits =
    hierarchy.version === 1
      ? { "cpu.cfs_period_us": PERIOD_MICROS, "cpu.cfs_quota_us": quotaMicros }
      : { "cpu.max": `${quotaMicros} ${PERIOD_MICROS}` };
  mkdirSync(group);
  process.once("exit", remove); // after an interruption
  try {
    for (const [file, value] of Object.entries(limits)) writeFileSync(join(group, file), String(value));
    for (const pid of pids) move(pid, group);
    await action();
  } finally {
    process.off("exit", remove);
    remove();
  }
}
