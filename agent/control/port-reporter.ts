/**
 * Reports the use of the host's SNAT ports to the Managers, for `ananta snat usage`. The agent sends a report with
 * every third heartbeat of a replica, on both streams, so that the leader gets those of all hosts. A lost report needs
 * no repetition, because the next one is complete. The report also says whether the host can forward packets.
 */
import { isEqual } from "../../lib/core/equal.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaStream } from "../../lib/control/dual-stream.js";
import type { Env } from "../../lib/runtime/env.js";
import type { AgentDataplane } from "../dataplane/agent-dataplane.js";

type Stream = ReplicaStream<ananta.v1.AgentToManager.$Properties>;

/**
 * Minimum interval in ms of reports on one stream. Replicas send heartbeats every 3 s. Walking over all flows takes a
 * millisecond on a busy host.
 */
const REPORT_MS = 8_000;
/** Time in ms for which a cached report is reused for the other stream. */
const FRESH_MS = 1_000;
/** Maximum number of lines that the protocol allows. A host has one line per DIP, VIP and protocol. */
const LINES_MAX = 4_096;

export type ReportedPorts = Pick<AgentDataplane, "portsInUse" | "withoutPorts" | "otherRegionBytes">;

export class PortReporter {
  readonly #env: Pick<Env, "clock" | "certificateExpiresAtMs" | "certificateLifetimeMs">;
  readonly #dataplane: ReportedPorts;
  readonly #sentAtMs = new WeakMap<Stream, number>();
  #problem = "";
  #warnings: readonly string[] = [];
  #unrouted: readonly string[] = [];
  #walked: { readonly atMs: number; readonly message: ananta.v1.PortsInUse.$Properties } | null = null;

  constructor(env: Pick<Env, "clock" | "certificateExpiresAtMs" | "certificateLifetimeMs">, dataplane: ReportedPorts) {
    this.#env = env;
    this.#dataplane = dataplane;
  }

  /** Handles a heartbeat of the replica on the stream. */
  beat(stream: Stream): void {
    const nowMs = this.#env.clock.nowMs();
    if (stream.isBlocked || nowMs - (this.#sentAtMs.get(stream) ?? -Infinity) < REPORT_MS) return;
    this.#sentAtMs.set(stream, nowMs);
    if (this.#walked === null || nowMs - this.#walked.atMs > FRESH_MS)
      this.#walked = { atMs: nowMs, message: this.#message(nowMs) };
    stream.send({ ports: this.#walked.message });
  }

  /** Sends a report at once if an argument has changed. `problem`: why the host cannot forward; null: it can. */
  setProblems(
    problem: string | null,
    warnings: readonly string[],
    streams: { readonly active: Stream | null; readonly standby: Stream | null },
    unrouted: readonly string[] = [],
  ): void {
    if ((problem ?? "") === this.#problem && isEqual(warnings, this.#warnings) && isEqual(unrouted, this.#unrouted))
      return;
    this.#problem = problem ?? "";
    this.#warnings = warnings;
    this.#unrouted = unrouted;
    this.#walked = null;
    for (const stream of [streams.active, streams.standby]) {
      if (stream === null) continue;
      this.#sentAtMs.delete(stream);
      this.beat(stream);
    }
  }

  #message(nowMs: number): ananta.v1.PortsInUse.$Properties {
    const withoutPorts = this.#dataplane
      .withoutPorts(nowMs)
      .slice(0, LINES_MAX)
      .map(({ dipId, connections, sinceMs }) => ({ dipId, connections, forMs: Math.round(nowMs - sinceMs) }));
    return {
      ports: this.#dataplane.portsInUse().slice(0, LINES_MAX),
      withoutPorts,
      problem: this.#problem,
      warnings: [...this.#warnings],
      unroutedSubnets: [...this.#unrouted],
      certificateExpiresAtMs: this.#env.certificateExpiresAtMs(),
      certificateLifetimeMs: this.#env.certificateLifetimeMs(),
      otherRegion: this.#dataplane.otherRegionBytes().slice(0, LINES_MAX),
    };
  }
}
