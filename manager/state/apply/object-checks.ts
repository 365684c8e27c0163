/**
 * Validates objects before they are stored: each by itself, against the stored objects, and against each other, so that
 * objects of one request may refer to each other in any order. It changes nothing.
 *
 * After every command these hold:
 * (R1) A pool that a VIP's spec names exists in its tenant and is not being deleted.
 * (R2) An address belongs to one VIP, and then to no DIP.
 * (R3) No rule's port lies in a range that can be granted. An owned range is recalled, and its rule waits.
 * (R4) The rules fit into the tables of the smallest live MUX. While none is live, they fit a MUX that may join.
 * (R5) A VIP can give the members of its pools what it guarantees: minimum ports, a port of inbound NAT.
 * (R6) Named security groups exist.
 * (R7) A tenant keeps to its limits.
 * (R8) A DNS name belongs to one GlobalEndpoint.
 * (R9) A mirror session stays inside its tenant, and no backend is both mirrored and a target.
 * (R10) An address is in one AddressPool at most. A new VIP has none of a pool that is closed to its tenant.
 */
import { type ApplyObject, KINDS } from "../../../lib/objects/kinds.js";
import { WORDS_OF_CAUSE } from "../../../lib/objects/server-problems.js";
import { chooseAddresses } from "../addresses/choice.js";
import { behaviourOf } from "../kinds/index.js";
import type { State } from "../state.js";
import { isVip, ruleRows, versionsOf } from "../vip-map.js";
import { type CheckedObject, ObjectRequest } from "./object-request.js";
import { checkLimits, RULES_DEFAULT_MAX } from "./limits.js";
import { checkPromises, checkReserved } from "./outbound-checks.js";
import type { Problems } from "./problems.js";
import { checkTenantLimits } from "./tenant-checks.js";

/** Finds all problems of a request. Without any, the result has the objects to store, all VIPs with addresses. */
export function checkObjects(
  state: State,
  objects: readonly ApplyObject[],
  problems: Problems,
): readonly CheckedObject[] {
  const completed = chooseAddresses(state, objects, problems);
  if (problems.any) return []; // the other checks need the addresses
  const request = new ObjectRequest(state, completed, problems);
  for (const object of request.checked) {
    checkStored(request, object);
    const { ref, object: wanted } = object.request;
    if (!object.isChanged || wanted.kind !== ref.kind) continue;
    behaviourOf(ref.kind).check?.(request, object, wanted.spec);
  }
  checkCapacity(request);
  checkLimits(request);
  checkTenantLimits(request);
  checkPromises(request);
  checkReserved(request);
  for (const kind of KINDS) behaviourOf(kind).checkTogether?.(request);
  return request.checked;
}

function checkStored(request: ObjectRequest, object: CheckedObject): void {
  const { before } = object;
  const generation = before?.generation ?? 0;
  const expected = object.request.expectedGeneration;
  if (expected !== null && expected !== generation) {
    const what = before === null ? WORDS_OF_CAUSE["no-object"] : `it is at generation ${generation}`;
    const wanted = expected === 0 ? "it must not exist" : `generation ${expected} was expected`;
    request.add(object, "GENERATION_CONFLICT", "metadata.generation", `${what}; ${wanted}`);
  }
  if (before?.deleting === true)
    request.add(
      object,
      "FAILED_PRECONDITION",
      "metadata.name",
      "its deletion is under way; apply it again when it is gone",
    );
}

/** Returns the maximum number of rules, and a description of the MUX that sets this limit. */
function ruleCapacityOf(state: State): { readonly capacity: number; readonly holder: string } {
  const { muxes } = state;
  if (muxes.liveCount > 0 || !state.has("rulesWithoutMux"))
    return { capacity: muxes.smallestCapacity.rules, holder: "the smallest live MUX" };
  const known = muxes.all().map(({ capacity }) => capacity.rules);
  return known.length === 0
    ? { capacity: RULES_DEFAULT_MAX, holder: "a MUX with default settings" }
    : { capacity: Math.max(...known), holder: "the largest MUX that has been live" };
}

/** (R4) Checks the number of rules. Only requests that add rules are refused. */
function checkCapacity(request: ObjectRequest): void {
  const { capacity, holder } = ruleCapacityOf(request.state);
  let rules = request.state.objects.ruleCount;
  let last: CheckedObject | null = null;
  for (const object of request.requested.values()) {
    const { before, request: wanted } = object;
    if (wanted.object.kind !== "Vip" || !object.isChanged) continue;
    const stored = before !== null && isVip(before) ? before : null;
    const heldBefore = stored === null ? 0 : Math.max(...versionsOf(stored).map(ruleRows));
    const heldAfter = Math.max(
      ruleRows(wanted.object.spec),
      stored === null || stored.active === null ? 0 : ruleRows(stored.active),
    );
    rules += heldAfter - heldBefore;
    if (heldAfter > heldBefore) last = object;
  }
  if (last === null || rules <= capacity) return;
  request.add(
    last,
    "FAILED_PRECONDITION",
    "spec.rules",
    `there would be ${rules} rules, and ${holder} holds ${capacity}`,
  );
}
