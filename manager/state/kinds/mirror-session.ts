/** MirrorSession in the state: checks each session against the backends and the other sessions. */
import type { IpAddress } from "../../../lib/core/brands.js";
import { objectKey, type ObjectRef } from "../../../lib/objects/kinds.js";
import type { MirrorSessionSpec } from "../../../lib/objects/mirror-session.js";
import { type CheckedObject, displayName, type ObjectRequest } from "../apply/object-request.js";
import type { Stored } from "../objects.js";
import type { State } from "../state.js";
import type { Behaviour } from "./behaviour.js";

/** Maximum number of sessions of a site. Each needs some 8 MB on its host, and up to 64 MB for a short time. */
const SESSIONS_MAX = 64;

interface Session {
  readonly ref: ObjectRef;
  readonly spec: MirrorSessionSpec;
}

export const mirrorSession: Behaviour<Stored<"MirrorSession">> = {
  activation: "immediate",
  snapshotTag: "mirror-session",
  reservedAction: () => "mirror packets", // as for captures
  shared: [],
  checkTogether: checkMirrorSessions,
  store(state, session, before) {
    if (before !== null) sessionChanged(state, before);
    sessionChanged(state, session);
    state.objects.put(session);
  },
};

/** Updates the views of the hosts at both ends. */
function sessionChanged(state: State, { ref, spec }: Session): void {
  for (const address of [spec.dip, spec.target]) {
    const dip = state.dips.find(ref.tenant, address);
    if (dip !== null) state.projection.memberChanged(dip.dipId);
  }
}

/**
 * Checks that both backends of each session run on a host of its tenant, so that copies stay inside the tenant. A
 * backend has at most one session, and a target has none of its own: copies are never copied again.
 */
function checkMirrorSessions(request: ObjectRequest): void {
  const { objects } = request.state;
  const sessions: Session[] = [];
  for (const { ref, spec, deleting } of objects.sorted("MirrorSession"))
    if (!deleting && !request.requested.has(objectKey(ref))) sessions.push({ ref, spec });
  for (const object of request.unchangedFirst()) {
    const { ref, object: wanted } = object.request;
    if (wanted.kind !== "MirrorSession") continue;
    if (object.isChanged) checkSession(request, object, { ref, spec: wanted.spec }, sessions);
    sessions.push({ ref, spec: wanted.spec });
  }
}

function checkSession(
  request: ObjectRequest,
  object: CheckedObject,
  { ref, spec }: Session,
  others: readonly Session[],
): void {
  const refuse = (field: "dip" | "target", what: string): void =>
    request.add(object, "FAILED_PRECONDITION", `spec.${field}`, what);
  const isHere = (address: IpAddress): boolean =>
    (request.state.dips.find(ref.tenant, address)?.hostId ?? null) !== null;
  const isCarried = (request.state.dips.find(ref.tenant, spec.dip)?.carriers?.size ?? 0) > 0;
  if (!isHere(spec.dip) && isCarried)
    refuse("dip", `${spec.dip} is agentless, and only its own agent could copy its packets`);
  else if (!isHere(spec.dip)) refuse("dip", `${spec.dip} is no machine of tenant ${ref.tenant} that a host runs`);
  if (!isHere(spec.target))
    refuse("target", `${spec.target} is no machine of tenant ${ref.tenant}; copies stay inside the tenant`);
  for (const other of others) {
    if (other.ref.tenant !== ref.tenant) continue;
    const name = displayName(other.ref);
    if (other.spec.dip === spec.dip) refuse("dip", `${name} is about ${spec.dip} already; delete it first`);
    if (other.spec.target === spec.dip) refuse("dip", `${spec.dip} gets the copies of ${name}`);
    if (other.spec.dip === spec.target) refuse("target", `${name} copies the packets of ${spec.target}`);
  }
  if (others.length >= SESSIONS_MAX) refuse("dip", `the site has ${SESSIONS_MAX} mirror sessions; delete one first`);
}
