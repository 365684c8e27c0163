/** Reads what the processes of the site hold. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import type { EmbeddedSite } from "../../../sandbox/embedded-site.js";
import { memoryFile } from "../links.js";
import type { Memory, Sample } from "./growth.js";

const PAGE_MS = 20_000;

/** Rejects if a process has ended. */
export function sampleProcesses({ plan, supervisor, folder }: EmbeddedSite, second: number): Promise<Sample[]> {
  return Promise.all(
    [...plan.managers, ...plan.muxes, ...plan.hosts].map(async ({ name, ops }): Promise<Sample> => {
      const pid = supervisor.list().find((child) => child.name === name)?.pid ?? null;
      if (pid === null) throw new Error(`${name} has ended`);
      return {
        second,
        process: name,
        ...(JSON.parse(readFileSync(memoryFile(name), "utf8")) as Memory),
        openFiles: readdirSync(`/proc/${pid}/fd`).length,
        dataBytes: bytesIn(join(folder.path, name)),
        metricSeries: await seriesAt(ops),
      };
    }),
  );
}

async function seriesAt(address: string): Promise<number> {
  const response = await fetch(`http://${address}/metrics`, { signal: AbortSignal.timeout(PAGE_MS) });
  return (await response.text()).split("\n").filter((line) => line.startsWith("ananta_")).length;
}

/** 0 for a process without a folder, and for a file that LevelDB has just removed. */
function bytesIn(path: string): number {
  const found = statSync(path, { throwIfNoEntry: false });
  if (found?.isDirectory() !== true) return found?.size ?? 0;
  return readdirSync(path).reduce((sum, name) => sum + bytesIn(join(path, name)), 0);
}
