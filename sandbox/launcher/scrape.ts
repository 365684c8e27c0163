/** Reader of the child processes' metrics pages, as a monitoring system would read them. */
import { dataPathIn, type DataPathCounters } from "../data-path.js";

export interface MetricsPage {
  readonly name: string;
  /** "host:port". */
  readonly address: string;
}

/** Returns the counters by child name, without children that do not answer. */
export async function scrapeDataPaths(pages: readonly MetricsPage[]): Promise<ReadonlyMap<string, DataPathCounters>> {
  const found = await Promise.all(
    pages.map(async ({ name, address }): Promise<readonly [string, DataPathCounters] | null> => {
      try {
        const response = await fetch(`http://${address}/metrics`, { signal: AbortSignal.timeout(2_000) });
        return response.ok ? [name, dataPathIn(await response.text())] : null;
      } catch {
        return null; // stopped, or still starting
      }
    }),
  );
  return new Map(found.filter((entry) => entry !== null));
}
