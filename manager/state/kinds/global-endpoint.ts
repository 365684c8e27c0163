/** GlobalEndpoint in the state: its DNS name, its checks, and the health of its endpoints. */
import type { GlobalEndpointSpec } from "../../../lib/objects/global-endpoint.js";
import { objectKey, type ObjectRef } from "../../../lib/objects/kinds.js";
import { type CheckedObject, displayName, type ObjectRequest } from "../apply/object-request.js";
import type { Stored } from "../objects.js";
import type { Behaviour } from "./behaviour.js";

/** Maximum number of checks of a site, so that its Managers can make all of them every 10 s. */
const CHECKS_MAX = 4_000;

const checksOf = ({ checks, endpoints }: GlobalEndpointSpec): number =>
  endpoints.reduce((sum, endpoint) => sum + Math.max(1, checks.length + endpoint.checks.length), 0);

export const globalEndpoint: Behaviour<Stored<"GlobalEndpoint">> = {
  activation: "immediate",
  snapshotTag: "global-endpoint",
  shared: [{ noun: "checks of endpoints", limit: CHECKS_MAX, amount: checksOf }],
  checkTogether: checkGlobalEndpoints,
  store(state, object, before) {
    const { ref, spec } = object;
    state.objects.put(object);
    state.regions.revision += 1;
    if (before === null || before.spec === spec) return;
    // Endpoints that have the same address as before keep their health.
    const addresses = new Map(before.spec.endpoints.map(({ name, address }) => [name, address]));
    const same = spec.endpoints.filter(({ name, address }) => addresses.get(name) === address);
    state.regions.keepOnly(ref.tenant, ref.name, new Set(same.map(({ name }) => name)));
  },
  remove(state, object) {
    state.objects.remove(object);
    state.regions.revision += 1;
    state.regions.keepOnly(object.ref.tenant, object.ref.name, new Set());
  },
};

/**
 * Checks what depends on other GlobalEndpoints: the DNS name is unique, and the site has a limited number of checks.
 */
function checkGlobalEndpoints(request: ObjectRequest): void {
  const { objects } = request.state;
  const names = new Map<string, ObjectRef>();
  let last: CheckedObject | null = null;
  let total = 0;
  for (const { ref, spec } of objects.all("GlobalEndpoint")) {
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
