/**
 * Traffic counters of the hosts with a stream to this replica, for `ananta console`. Hosts report them only while
 * somebody asks, because there are thousands of hosts. They are not in the log, and no decision uses them.
 */
import type { DipId, HostId } from "../../lib/core/brands.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Clock } from "../../lib/runtime/env.js";
import { checkCount } from "./snat-requests.js";

const BACKENDS_MAX = 1_024;
/** Time in ms for which hosts report after a request. */
const WANTED_MS = 15_000;

interface Counted {
  readonly packets: number;
  readonly bytes: number;
}

export interface HostTraffic {
  /** Time in ms by the clock of the host when the counters were read. */
  readonly readAtMs: number;
  readonly cpuMs: number;
  readonly backends: ReadonlyMap<DipId, Counted>;
}

export class HostTraffics {
  readonly #clock: Clock;
  readonly #known = new Map<HostId, HostTraffic & { readonly source: object }>();
  #wantedUntilMs = -Infinity;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** True while hosts should report. */
  get isWanted(): boolean {
    return this.#clock.nowMs() < this.#wantedUntilMs;
  }

  /** Called for each request of an operator. */
  want(): void {
    this.#wantedUntilMs = this.#clock.nowMs() + WANTED_MS;
  }

  /** Stores a report, which came on the stream `source`. Throws INVALID_ARGUMENT if it names too many backends. */
  receive(source: object, host: HostId, { readAtMs, cpuMs, machines: backends }: ananta.v1.HostTraffic): void {
    checkCount(backends, BACKENDS_MAX, "machines");
    const counted = backends.map(({ dipId, packets, bytes }) => [dipId as DipId, { packets, bytes }] as const);
    this.#known.set(host, { source, readAtMs, cpuMs, backends: new Map(counted) });
  }

  /** Removes the reports of a stream that has ended. */
  gone(source: object): void {
    for (const [host, traffic] of this.#known) if (traffic.source === source) this.#known.delete(host);
  }

  /** Returns null if the host has not reported to this replica. */
  find(host: HostId): HostTraffic | null {
    return this.#known.get(host) ?? null;
  }
}
