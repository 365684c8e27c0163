/** One measurement: a fault under load, and the state of the load balancer after it. */
import { sleep } from "../../lab/site/commands.js";
import { fallen, lastLines, untilOrFallen } from "../../lab/site/processes.js";
import { progress } from "../measure/benchmark.js";
import type { Fault } from "./faults.js";
import { countOf, sharesOf, type Call } from "./figures.js";
import { runLoad, startLoad, type Load } from "./load.js";
import { HOSTS } from "./site.js";
import type { Variant } from "./variant.js";

/** Length of the load before the fault. All downloads have begun by then. */
const LEAD_SECONDS = 2;
/** Length of the requests that show the shares. */
const SHARES_SECONDS = 2;
/** Time in which a load balancer must notice that all connections have ended. */
const LISTED_GRACE_MS = 3_000;
/** Calls that show whether a load balancer serves. */
const SAMPLE = { connections: 200, downloads: 0, queries: 100, outbound: 120, seed: 0 };
const SAMPLE_SECONDS = 0.5;

export interface Trial {
  readonly variant: Variant;
  readonly fault: string;
  readonly killsServices: boolean;
  readonly calls: readonly Call[];
  /** Answers of each member after the fault, for each family. */
  readonly shares: readonly (readonly number[])[];
  /** Connections that are listed as open after all have ended, also from earlier trials; null: there is no list. */
  readonly listed: readonly string[] | null;
}

export async function untilServing(variant: Variant): Promise<void> {
  await variant.untilHealthy?.();
  await untilOrFallen(`${variant.title} to answer all calls`, async () => {
    const calls = await runLoad(variant, SAMPLE, SAMPLE_SECONDS);
    const failed = calls.filter(({ outcome }) => outcome !== "answered");
    if (failed.length > 0) throw new Error(`${failed.length} calls fail, such as ${JSON.stringify(failed[0])}`);
    return countOf(calls, "late") === 0;
  });
}

async function stillListed(variant: Variant): Promise<readonly string[] | null> {
  if (variant.openConnections === undefined) return null;
  await sleep(LISTED_GRACE_MS);
  return variant.openConnections();
}

export async function runTrial(variant: Variant, fault: Fault, load: Load): Promise<Trial> {
  const seconds = LEAD_SECONDS + fault.seconds + fault.recoverySeconds;
  progress(`${variant.title}, ${fault.name}: ${seconds} s`);
  const { killsServices = false } = fault;
  const running = await startLoad(variant, killsServices ? { ...load, downloads: 0 } : load, seconds);
  const [during] = await Promise.all([running.calls, sleep(LEAD_SECONDS * 1_000).then(() => fault.cause())]);
  const [ended] = fallen();
  if (ended !== undefined) throw new Error(`${ended} has ended:\n${lastLines(ended)}`);

  await variant.untilHealthy?.(); // until then, hosts whose agent still starts are rightly avoided
  // With open downloads, least connections would rightly prefer the member that has the fewest.
  const after = await runLoad(variant, { ...load, downloads: 0, queries: 0, outbound: 0 }, SHARES_SECONDS);
  const members = HOSTS.map(({ name }) => name);
  const calls = [...during, ...after.map((call) => ({ ...call, startMs: call.startMs + seconds * 1_000 }))];
  return {
    variant,
    fault: fault.name,
    killsServices,
    calls,
    shares: sharesOf(after, members),
    listed: await stillListed(variant),
  };
}
