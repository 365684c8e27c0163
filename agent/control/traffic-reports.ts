/** Reports the traffic of the host's backends to the Managers while somebody looks at it (`ananta console`). */
import type { DipId } from "../../lib/core/brands.js";
import type { TrafficCounter } from "../../lib/dataplane/contract.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaStream } from "../../lib/control/dual-stream.js";
import type { Env } from "../../lib/runtime/env.js";

/** Maximum number of backends that the protocol allows. */
const BACKENDS_MAX = 1_024;

/** Sends the backends' traffic counters to a replica whose heartbeat has asked for them. */
export function reportTraffic(
  env: Pick<Env, "clock" | "cpuMs">,
  stream: ReplicaStream<ananta.v1.AgentToManager.$Properties>,
  traffic: () => ReadonlyMap<DipId, TrafficCounter>,
): void {
  if (stream.isBlocked) return;
  const backends = [...traffic()].slice(0, BACKENDS_MAX).map(([dipId, counter]) => ({ dipId, ...counter }));
  stream.send({ traffic: { readAtMs: Math.round(env.clock.nowMs()), cpuMs: env.cpuMs(), machines: backends } });
}

/** Sums the traffic by backend. A backend has several DIPs if it has port DIPs (`tables/port-dips.ts`). */
export function byBackend(
  byDip: ReadonlyMap<DipId, TrafficCounter>,
  backendOf: (dipId: DipId) => DipId,
): ReadonlyMap<DipId, TrafficCounter> {
  const sums = new Map<DipId, TrafficCounter>();
  for (const [dipId, { packets, bytes }] of byDip) {
    const sum = sums.get(backendOf(dipId));
    sums.set(backendOf(dipId), { packets: packets + (sum?.packets ?? 0), bytes: bytes + (sum?.bytes ?? 0) });
  }
  return sums;
}
