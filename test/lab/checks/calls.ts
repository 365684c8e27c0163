/** The results of `programs/arrivals.ts`. */

/** Time in ms after which a request without an answer is given up. */
export const CALL_DEADLINE_MS = 5_000;

/** `refused`: a reset or an "unreachable" answered the SYN. `broken`: the connection opened, and ended unanswered. */
export type Outcome = "answered" | "refused" | "broken" | "timeout";
const FAILURES: readonly Outcome[] = ["refused", "timeout", "broken"];
/** Time in ms without a failure that ends a burst of them. */
const BURST_GAP_MS = 2_000;

/** One request on a connection of its own. */
export interface Call {
  readonly outcome: Outcome;
  /** First word of the answer; empty: there is none. */
  readonly member: string;
  /** 0: the connection has not opened. */
  readonly localPort: number;
  /** Start in ms since 1970. */
  readonly atMs: number;
  /** Time in ms until the connection was open; null: it has not opened. */
  readonly handshakeMs: number | null;
  /** True if the client's kernel has repeated the SYN. Otherwise a slow handshake is the delay of the client itself. */
  readonly hasRepeatedSyn?: boolean;
  /** Time in ms until the outcome. */
  readonly totalMs: number;
}

/** Reads the whole output of the program. */
export function callsIn(output: string): readonly Call[] {
  const list = /^\[.*\]$/m.exec(output)?.[0];
  if (list === undefined) throw new Error(`the client has failed:\n${output}`);
  return JSON.parse(list) as readonly Call[];
}

export const countOf = (calls: readonly Call[], wanted: Outcome): number =>
  calls.filter(({ outcome }) => outcome === wanted).length;

/** Says when calls have failed, for a comparison with the logs. For example: "3 refused in 18:05:51-18:05:52". */
export function whenFailed(calls: readonly Call[], outcomes: readonly Outcome[] = FAILURES): string {
  const timeOf = (ms: number): string => new Date(ms).toISOString().slice(11, 19);
  const bursts = outcomes.flatMap((wanted) => {
    const times = calls.flatMap(({ outcome, atMs }) => (outcome === wanted ? atMs : [])).sort((a, b) => a - b);
    const starts = times.flatMap((ms, at) => (ms - (times[at - 1] ?? -Infinity) > BURST_GAP_MS ? at : []));
    return starts.map((start, at) => {
      const burst = times.slice(start, starts[at + 1]);
      return `${burst.length} ${wanted} in ${timeOf(burst[0]!)}-${timeOf(burst.at(-1)!)}`;
    });
  });
  return bursts.join(", ");
}

/** Returns the names of those that have answered. */
export const membersIn = (calls: readonly Call[]): ReadonlySet<string> =>
  new Set(calls.flatMap(({ member }) => (member === "" ? [] : member)));
