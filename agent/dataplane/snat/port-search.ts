/**
 * Searches the ranges of a port set for a port that a new flow may use. Random tries come first: their result is hard
 * to guess (RFC 6056), and they cost the same however many ports there are. Linear scans find the last ports.
 */
import type { Random } from "../../../lib/core/random.js";
import { RANGE_PORTS, RANGE_SHIFT } from "../../../lib/dataplane/layouts.js";
import type { RecordTable } from "../../../lib/dataplane/record-table.js";
import type { NatFlow } from "../flows/nat-flow.js";

/** Result of a search that found nothing. */
export const NO_PORT = -1;

/** Reports which ports of a VIP are in use for a destination, and frees those of ended flows. */
export interface TakenPorts {
  /** True if the port is in use or on hold for the flow's destination. */
  isTaken(flow: NatFlow, port: number): boolean;
  /** Frees the port for the flow if its present flow is over (`port-reuse.ts`). True: the port is free. */
  reclaim(flow: NatFlow, port: number): boolean;
}

/** Number of random tries for a free port. If half of the ports are taken, all fail once in 256 times. */
const FREE_TRIES = 8;

/** In all methods, `usable` lists the records of the ranges to search, at least one. */
export class PortSearch {
  readonly #ranges: RecordTable;
  readonly #random: Random;
  /** Time in ms, modulo 2^32, of the last use of each port, by range record and port. */
  readonly #usedMs: Int32Array;

  constructor(ranges: RecordTable, random: Random) {
    this.#ranges = ranges;
    this.#random = random;
    this.#usedMs = new Int32Array(ranges.capacity * RANGE_PORTS);
  }

  /** Notes the end of a flow on the port. */
  released(rangeRecord: number, port: number, nowMs: number): void {
    this.#usedMs[rangeRecord * RANGE_PORTS + (port & (RANGE_PORTS - 1))] = nowMs;
  }

  randomFree(taken: TakenPorts, usable: readonly number[], flow: NatFlow): number {
    for (let left = FREE_TRIES; left > 0; left--) {
      const port = this.#randomPort(usable);
      if (!taken.isTaken(flow, port)) return port;
    }
    return NO_PORT;
  }

  randomReclaimed(taken: TakenPorts, usable: readonly number[], flow: NatFlow, tries: number): number {
    for (let left = tries; left > 0; left--) {
      const port = this.#randomPort(usable);
      if (taken.reclaim(flow, port)) return port;
    }
    return NO_PORT;
  }

  /** Free port that was least recently used. */
  oldestFree(taken: TakenPorts, usable: readonly number[], flow: NatFlow, nowMs: number): number {
    let oldest = NO_PORT;
    let longestMs = -1;
    for (let index = 0; index < usable.length * RANGE_PORTS; index++) {
      const at = usable[index >>> RANGE_SHIFT]! * RANGE_PORTS + (index & (RANGE_PORTS - 1));
      const unusedMs = ((nowMs | 0) - this.#usedMs[at]!) >>> 0;
      if (unusedMs <= longestMs || taken.isTaken(flow, this.#portAt(usable, index))) continue;
      longestMs = unusedMs;
      oldest = this.#portAt(usable, index);
    }
    return oldest;
  }

  /** First port that can be reclaimed, from a random index on. */
  nextReclaimed(taken: TakenPorts, usable: readonly number[], flow: NatFlow): number {
    const ports = usable.length * RANGE_PORTS;
    const first = this.#random.below(ports);
    for (let step = 0; step < ports; step++) {
      const port = this.#portAt(usable, (first + step) % ports);
      if (taken.reclaim(flow, port)) return port;
    }
    return NO_PORT;
  }

  #randomPort(usable: readonly number[]): number {
    return this.#portAt(usable, this.#random.below(usable.length * RANGE_PORTS));
  }

  /** `index` is below the number of ports in `usable`. */
  #portAt(usable: readonly number[], index: number): number {
    const range = this.#ranges.keyWord(usable[index >>> RANGE_SHIFT]!, 1) & 0xffff;
    return (range << RANGE_SHIFT) | (index & (RANGE_PORTS - 1));
  }
}
