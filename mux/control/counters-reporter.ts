/** Reports the counters and the networks of this MUX to the Managers, over the active stream. */
import { isEqual } from "../../lib/core/equal.js";
import type { ReplicaStream } from "../../lib/control/dual-stream.js";
import type { Env, Timer } from "../../lib/runtime/env.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { RouteAnnouncer } from "../routing/route-announcer.js";

export interface CounterSources {
  readonly env: Env;
  readonly announcer: RouteAnnouncer;
  readonly counters: () => ananta.v1.MuxCounters.$Properties;
  /** Null: this MUX has no networks to declare. */
  readonly networks: () => ananta.v1.MuxNetworks.$Properties | null;
}

/** Returns the stream for reports. Null: there is no active stream, or it is blocked. */
export type ActiveStream = () => ReplicaStream<ananta.v1.MuxToManager.$Properties> | null;

export class CountersReporter {
  readonly #sources: CounterSources;
  readonly #active: ActiveStream;
  readonly #untilReportMs: () => number;
  #timer: Timer | null = null;
  /** The networks as last sent; null: they must be sent again. */
  #declared: unknown = null;

  constructor(sources: CounterSources, active: ActiveStream, untilReportMs: () => number) {
    this.#sources = sources;
    this.#active = active;
    this.#untilReportMs = untilReportMs;
  }

  start(): void {
    this.#timer = this.#sources.env.clock.setTimer(this.#untilReportMs(), () => {
      this.start();
      this.#report();
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** Sends the networks if they have changed. */
  declareNetworks(): void {
    const [networks, active] = [this.#sources.networks(), this.#active()];
    if (networks === null || active === null || isEqual(networks, this.#declared)) return;
    this.#declared = networks;
    active.send({ networks });
  }

  /** Makes the next `declareNetworks` send the networks even if they have not changed. */
  repeatNetworks(): void {
    this.#declared = null;
  }

  #report(): void {
    const { env, counters, announcer } = this.#sources;
    const active = this.#active();
    if (active === null) return;
    const certificate = {
      certificateExpiresAtMs: env.certificateExpiresAtMs(),
      certificateLifetimeMs: env.certificateLifetimeMs(),
    };
    active.send({ counters: { ...counters(), vipsAnnounced: announcer.announced.length, ...certificate } });
    this.repeatNetworks();
    this.declareNetworks();
  }
}
