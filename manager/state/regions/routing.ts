/** Selects the regional endpoints that a DNS answer may contain. */
import type { EndpointHealth } from "./endpoint-health.js";
import type { GlobalEndpointSpec, RegionalEndpoint } from "../../../lib/objects/global-endpoint.js";

type HealthOf = (endpoint: string) => EndpointHealth | null;

/** True if the endpoint is up, by its `adminState` or else by its checks. One that was never checked counts as up. */
export function isAvailable({ adminState, name }: RegionalEndpoint, healthOf: HealthOf): boolean {
  return adminState === "none" ? (healthOf(name)?.isUp ?? true) : adminState === "up";
}

/**
 * Endpoints that clients may be sent to now. With routing by `priority` or `roundTrip`: those that tie for the best
 * value. With `weight`: all that are up. Empty: the name has no answer.
 */
export function candidates(spec: GlobalEndpointSpec, healthOf: HealthOf): readonly RegionalEndpoint[] {
  const enabled = spec.endpoints.filter(({ adminState }) => adminState !== "down");
  const up = enabled.filter((endpoint) => isAvailable(endpoint, healthOf));
  const usable = up.length === 0 && spec.allDown === "failOpen" ? enabled : up;
  if (spec.routing === "weight") return usable;
  const rank = ({ priority, name }: RegionalEndpoint): number =>
    spec.routing === "priority" ? priority : healthOf(name)?.roundTripMs || Infinity;
  const best = Math.min(...usable.map(rank));
  return usable.filter((endpoint) => rank(endpoint) === best);
}
