/** Status of a GlobalEndpoint: the health of its endpoints, and which of them clients are sent to. */
import type { ananta } from "../../../proto/gen/wire.js";
import type { EndpointHealth } from "../../state/regions/endpoint-health.js";
import type { RegionalEndpoint } from "../../../lib/objects/global-endpoint.js";
import { candidates } from "../../state/regions/routing.js";
import type { StateMachine } from "../../state/state-machine.js";
import type { Stored } from "../../state/objects.js";

export type EndpointStatus = ananta.v1.EndpointStatus.$Properties;

export function endpointStatus(
  { ref, spec }: Stored<"GlobalEndpoint">,
  state: StateMachine,
): readonly EndpointStatus[] {
  const healthOf = (endpoint: string): EndpointHealth | null => state.endpointHealth(ref.tenant, ref.name, endpoint);
  const answered = candidates(spec, healthOf);
  return spec.endpoints.map((endpoint) => {
    const known = healthOf(endpoint.name);
    return {
      name: endpoint.name,
      ...described(endpoint, known, spec.recoverySeconds),
      answered: answered.includes(endpoint),
      roundTripMs: known?.roundTripMs ?? 0,
      changedAtMs: known?.changedWallMs ?? 0,
    };
  });
}

function described(
  { adminState }: RegionalEndpoint,
  known: EndpointHealth | null,
  recoverySeconds: number,
): { readonly health: string; readonly reason: string } {
  if (adminState !== "none") return { health: adminState, reason: `adminState is ${adminState}` };
  if (known === null) return { health: "unchecked", reason: "no check has ended yet" };
  if (known.isUp) return { health: "up", reason: "" };
  if (known.passingSinceMs === null) return { health: "down", reason: known.reason };
  return { health: "recovering", reason: `its checks pass; it is up again after ${recoverySeconds} s of that` };
}
