/** Applies results of checks of regional endpoints. */
import type { ReportEndpointsCommand } from "../commands/commands.js";
import type { CommandResult } from "../commands/results.js";
import { afterResult } from "../regions/endpoint-health.js";
import { type ApplyContext, nothing } from "./outcome.js";

/** Results of endpoints that no longer exist have no effect. */
export function reportEndpoints(context: ApplyContext, { results }: ReportEndpointsCommand): CommandResult {
  const { state } = context;
  for (const result of results) {
    const { tenant, name, endpoint } = result;
    const object = state.objects.get({ kind: "GlobalEndpoint", tenant, name });
    if (object === null) continue;
    if (!object.spec.endpoints.some((known) => known.name === endpoint)) continue;
    const known = state.regions.get(tenant, name, endpoint);
    const health = afterResult(known, result, object.spec, context);
    if (health !== known) state.regions.put(tenant, name, endpoint, health);
  }
  return nothing(context);
}
