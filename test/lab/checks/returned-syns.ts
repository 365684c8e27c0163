/** Finds the SYNs that hosts have returned to a MUX, in their records of flows. */
import {
  END_RETURNED_CLOSED,
  END_RETURNED_FULL,
  END_RETURNED_SILENT,
  FLOW_ENDS,
} from "../../../agent/dataplane/records/flow-ends.js";
import { ananta } from "../site/ananta.js";

/** Maximum number of flows that `ananta flow list` returns. */
const LIMIT = 1_000;

export type Cause = "closed" | "silent" | "full";

const CAUSES = new Map<string, Cause>([
  [FLOW_ENDS[END_RETURNED_CLOSED], "closed"],
  [FLOW_ENDS[END_RETURNED_SILENT], "silent"],
  [FLOW_ENDS[END_RETURNED_FULL], "full"],
]);

export interface ReturnedSyn {
  readonly cause: Cause;
  readonly dip: string;
  readonly clientPort: number;
  /** Arrival at the host, in ms since 1970. */
  readonly atMs: number;
}

interface Flows {
  readonly items: readonly Readonly<Record<"flow" | "dip" | "end" | "firstPacketAt", string>>[];
}

/** `filter`: options of `ananta flow list`. Throws if its list may lack some of those since `fromMs`. */
export async function returnedSyns(fromMs: number, filter = ""): Promise<readonly ReturnedSyn[]> {
  const { items } = JSON.parse(await ananta(`flow list --failed --limit ${LIMIT} ${filter} -o json`)) as Flows;
  const recent = items.filter(({ firstPacketAt }) => Date.parse(firstPacketAt) >= fromMs);
  if (recent.length === LIMIT) throw new Error(`${LIMIT} or more flows have failed ${filter}`);
  return recent.flatMap(({ flow, dip, end, firstPacketAt }) => {
    const cause = CAUSES.get(end);
    const clientPort = Number(/:(\d+)->/.exec(flow)?.[1]);
    return cause === undefined ? [] : { cause, dip, clientPort, atMs: Date.parse(firstPacketAt) };
  });
}
