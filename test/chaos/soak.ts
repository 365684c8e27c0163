/** `--soak`: steady requests and edits without faults. Nothing may grow in the second half. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import type { ChaosSite } from "./chaos-site.js";
import { heapFile } from "./links.js";

const SAMPLE_MS = 10_000;
const MIB = 2 ** 20;
/** Growth that counts as flat: this share, plus a margin for each measure. LevelDB compacts in steps of some MiB. */
const GROWTH_MAX = 0.1;
const MARGINS = { "heap bytes": 2 * MIB, "open files": 8, "bytes in the data folder": 16 * MIB } as const;
export const REQUESTS_PER_SECOND_MIN = 50;

/** Settings with which log and histories reach their bounds within minutes. */
export const SOAK_SETTINGS = { ANANTA_HISTORY_RECORDS_MAX: "10000", ANANTA_AUDIT_RECORDS_MAX: "1000" };

type Measure = keyof typeof MARGINS;

/** Returns null if the values are flat: the peak of the last quarter is not above that of the third. */
export function growthOf(values: readonly number[], margin: number): { from: number; to: number } | null {
  const quarter = Math.ceil(values.length / 4);
  const from = Math.max(...values.slice(-2 * quarter, -quarter));
  const to = Math.max(...values.slice(-quarter));
  return to > from * (1 + GROWTH_MAX) + margin ? { from, to } : null;
}

/** Samples every process until `untilMs`. Returns one sentence for each measure that has grown. */
export async function watchGrowth(chaos: ChaosSite, untilMs: number): Promise<readonly string[]> {
  const series = new Map<string, { readonly measure: Measure; readonly values: number[] }>();
  while (chaos.env.clock.nowMs() < untilMs) {
    await chaos.sleep(SAMPLE_MS);
    for (const { name, pid } of chaos.site.supervisor.list()) {
      const readers: Record<Measure, () => number> = {
        "heap bytes": () => Number(readFileSync(heapFile(name), "utf8")),
        "open files": () => readdirSync(`/proc/${pid ?? 0}/fd`).length,
        "bytes in the data folder": () => bytesIn(join(chaos.site.folder.path, name)),
      };
      for (const measure of Object.keys(readers) as Measure[]) {
        const key = `${name}: ${measure}`;
        const { values } = series.get(key) ?? { values: [] };
        series.set(key, { measure, values: [...values, readers[measure]()] });
      }
    }
  }
  return [...series].flatMap(([key, { measure, values }]) => {
    const growth = growthOf(values, MARGINS[measure]);
    return growth === null ? [] : [`${key} grew from ${growth.from} to ${growth.to} in the second half`];
  });
}

/** 0 for a process without a folder. */
function bytesIn(path: string): number {
  const found = statSync(path, { throwIfNoEntry: false });
  if (found?.isDirectory() !== true) return found?.size ?? 0;
  return readdirSync(path).reduce((sum, name) => sum + bytesIn(join(path, name)), 0);
}
