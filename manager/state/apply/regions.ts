/** Applies results of checks of regional endpoints, and validates GlobalEndpoints. */
import type { ReportEndpointsCommand } from "../commands/commands.js";
import type { CommandResult } from "../commands/results.js";
import { type ObjectRef, objectKey } from "../objects.js";
import { afterResult } from "../regions/endpoint-health.js";
import type { GlobalEndpointSpec } from "../regions/global-endpoint.js";
import { isGlobalEndpoint } from "../vip-map.js";
import { type CheckedObject, displayName, type ObjectRequest } from "./object-request.js";
import { type ApplyContext, nothing } from "./outcome.js";

/** Results of endpoints that no longer exist have no effect. */
export function reportEndpoints(context: ApplyContext, { results }: ReportEndpointsCommand): CommandResult {
  const { state } = context;
  for (const result of results) {
    const { tenant, name, endpoint } = result;
    const object = state.objects.get({ kind: "GlobalEndpoint", tenant, name });
    if (object === null || !isGlobalEndpoint(object)) continue;
    if (!object.spec.endpoints.some((known) => known.name === endpoint)) continue;
    const known = state.regions.get(tenant, name, endpoint);
    const health = afterResult(known, result, object.spec, context);
    if (health !== known) state.regions.put(tenant, name, endpoint, health);
  }
  return nothing(context);
}

/** Maximum number of checks of a site, so that its Managers can make all of them every 10 s. */
export const CHECKS_MAX = 4_000;

export const checksOf = ({ checks, endpoints }: GlobalEndpointSpec): number =>
  endpoints.reduce((sum, endpoint) => sum + Math.max(1, checks.length + endpoint.checks.length), 0);

/** Checks what depends on other GlobalEndpoints: the DNS name is unique, and the site has a limited number of checks. */
export function checkGlobalEndpoints(request: ObjectRequest): void {
  const { objects } = request.state;
  const names = new Map<string, ObjectRef>();
  let last: CheckedObject | null = null;
  let total = 0;
  for (const { ref, spec } of objects.allGlobalEndpoints()) {
    if (request.requested.has(objectKey(ref))) continue;
    names.set(spec.dnsName, ref);
    total += checksOf(spec);
  }
  for (const object of request.requested.values()) {
    const { ref, object: wanted } = object.request;
    if (wanted.kind !== "GlobalEndpoint") continue;
    const { dnsName } = wanted.spec;
    const owner = names.get(dnsName);
    if (owner !== undefined)
      request.add(object, "FAILED_PRECONDITION", "spec.dnsName", `${dnsName} belongs to ${displayName(owner)}`);
    names.set(dnsName, ref);
    total += checksOf(wanted.spec);
    if (object.isChanged) last = object;
  }
  if (last === null || total <= CHECKS_MAX) return;
  const what = `there would be ${total} checks of endpoints, and a site makes at most ${CHECKS_MAX}`;
  request.add(last, "FAILED_PRECONDITION", "spec.endpoints", what);
}
