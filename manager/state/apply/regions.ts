/** Applies results of checks of regional endpoints. */
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import { afterResult, ENDPOINT_RESULT } from "../regions/endpoint-health.js";
import { nothing } from "./outcome.js";

/** Records results of checks. Those of endpoints that no longer exist are ignored. */
export const REPORT_ENDPOINTS = defineCommand({
  kind: "report-endpoints",
  level: LEVEL_OF.regions,
  fields: { results: field.list(ENDPOINT_RESULT) },
  apply(context, { results }) {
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
  },
});
