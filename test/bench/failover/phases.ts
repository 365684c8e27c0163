/**
 * Splits the time of a failover into phases, from the logs of the replicas. Their wall clock is that of this machine.
 *
 *     fault -> noticed -> asked -> elected -> leading -> answered
 */
import { readFileSync, statSync } from "node:fs";

/** Times in ms after the fault, for the first replica that reached the phase; NaN: not found. */
export interface Phases {
  /** The first follower knows that the leader is gone, or its election timer expired. */
  readonly noticed: number;
  /** The winner became a candidate, after a quorum granted its pre-vote. */
  readonly candidate: number;
  readonly elected: number;
  /** The first entry of the new term is committed and applied. */
  readonly leading: number;
  /** Number of candidates in the election, including the winner. */
  readonly candidacies: number;
}

interface Line {
  readonly time: string;
  readonly event: string;
  readonly term?: number;
}

export class PhaseReader {
  readonly #paths: readonly string[];
  #offsets: readonly number[] = [];

  /** Paths of the log files of all replicas. */
  constructor(paths: readonly string[]) {
    this.#paths = paths;
  }

  /** Remembers the ends of the files. Call it just before the fault. */
  mark(): void {
    this.#offsets = this.#paths.map((path) => statSync(path).size);
  }

  /** Reads the phases. `atWallMs` is the time of the fault in ms since 1970. */
  read(atWallMs: number): Phases {
    const lines = this.#paths.flatMap((path, at) =>
      readFileSync(path)
        .subarray(this.#offsets[at] ?? 0)
        .toString("utf8")
        .split("\n")
        .filter((line) => line.startsWith("{"))
        .map((line) => JSON.parse(line) as Line),
    );
    const first = (...events: readonly string[]): number => {
      const times = lines.filter(({ event }) => events.includes(event)).map(({ time }) => Date.parse(time) - atWallMs);
      return times.length === 0 ? Number.NaN : Math.min(...times.filter((time) => time >= -1));
    };
    const leader = lines.findLast(({ event }) => event === "became leader");
    const won = lines.find(({ event, term }) => event === "became candidate" && term === leader?.term);
    return {
      noticed: first("leader is gone", "asking for pre-votes"),
      candidate: won === undefined ? Number.NaN : Date.parse(won.time) - atWallMs,
      elected: first("became leader"),
      leading: first("started to lead"),
      candidacies: lines.filter(({ event }) => event === "became candidate").length,
    };
  }
}
