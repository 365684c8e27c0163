/** Reports the traffic of the host's machines to the Managers while somebody looks at it (`ananta console`). */
import type { DipId } from "../../lib/core/brands.js";
import type { TrafficCounter } from "../../lib/dataplane/contract.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaStream } from "../../lib/runtime/dual-stream.js";
import type { Env } from "../../lib/runtime/env.js";

/** Maximum number of machines that the protocol allows. */
const MACHINES_MAX = 1_024;

export class TrafficReports {
  readonly #env: Pick<Env, "clock" | "cpuMs">;
  readonly #traffic: () => ReadonlyMap<DipId, TrafficCounter>;

  constructor(env: Pick<Env, "clock" | "cpuMs">, traffic: () => ReadonlyMap<DipId, TrafficCounter>) {
    this.#env = env;
    this.#traffic = traffic;
  }

  /** Answers a heartbeat of the replica on the stream. */
  send(stream: ReplicaStream<ananta.v1.AgentToManager.$Properties>): void {
    if (stream.isBlocked) return;
    const machines = [...this.#traffic()].slice(0, MACHINES_MAX).map(([dipId, counter]) => ({ dipId, ...counter }));
    stream.send({
      traffic: { readAtMs: Math.round(this.#env.clock.nowMs()), cpuMs: this.#env.cpuMs(), machines },
    });
  }
}
