/** Handlers for earlier generations of objects (proto/ananta/v1/operator.proto). Any replica answers. */
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX, LEVEL_OF, needsLevel } from "../../lib/core/feature-level.js";
import { wireApplyObject, type WireObject } from "../../lib/documents/wire.js";
import type { ObjectRef, ObjectSpec } from "../../lib/objects/kinds.js";
import { ananta } from "../../proto/gen/wire.js";
import { checkOrigin } from "../projection/origin.js";
import { displayName } from "../state/apply/object-request.js";
import type { AnyStoredObject } from "../state/objects.js";
import type { StateMachine } from "../state/state-machine.js";
import { budget } from "./commit.js";
import { applyObjects, existingObject, refOf } from "./operator-service.js";
import type { OperatorHandlers } from "./parts.js";
import { readPoint } from "./read-state.js";

const { ApplyRequest } = ananta.v1;

export const getGeneration: OperatorHandlers["getGeneration"] = async ({ replica }, request, call) => {
  const ref = refOf(request.ref ?? {}, "ref");
  const { index, ageMs } = await readPoint(replica, request.stale, budget(call));
  const current = existingObject(replica.state, ref);
  const generation = request.ref?.generation || current.generation - 1;
  const object = versionOf(replica.state, current, generation, generation);
  return { object, kept: [current.generation, ...replica.state.earlierGenerations(ref)], index, ageMs };
};

/** A rollback is an Apply, with all its checks. It is refused if the object changes between the read and the write. */
export const rollback: OperatorHandlers["rollback"] = async (
  parts,
  { origin, ref: named, toGeneration, dryRun },
  call,
) => {
  const { replica } = parts;
  const ref = refOf(named ?? {}, "ref");
  await readPoint(replica, false, budget(call));
  const current = existingObject(replica.state, ref);
  const condition = named?.generation || current.generation;
  // A retry must get the stored answer, even if the first attempt has evicted the target generation from the history.
  const isRepeated = !dryRun && replica.state.decisionOn(checkOrigin(origin)).kind !== "execute";
  const generation = isRepeated ? current.generation : toGeneration || current.generation - 1;
  const object = versionOf(replica.state, current, generation, condition);
  const request = { origin: origin ?? null, objects: [object], dryRun, featureLevel: FEATURE_LEVEL_MAX };
  return applyObjects(parts, ApplyRequest.decode(ApplyRequest.encode(request).finish()), call);
};

/** Returns a stored generation of an object as a message, with `shown` as its `metadata.generation`. */
function versionOf(state: StateMachine, current: AnyStoredObject, generation: number, shown: number): WireObject {
  const { ref } = current;
  const version = state.objectVersion(ref, generation);
  if (version === null) throw notKept(state, ref, generation, current.generation);
  const object = { kind: ref.kind, spec: version.spec } as ObjectSpec;
  return wireApplyObject({ ref, labels: version.labels, object, expectedGeneration: shown });
}

function notKept(state: StateMachine, ref: ObjectRef, generation: number, current: number): AnantaError {
  if (!state.has("generations")) needsLevel("a rollback", LEVEL_OF.generations, state.featureLevel);
  const oldest = state.earlierGenerations(ref).at(-1);
  if (oldest === undefined)
    return new AnantaError("NOT_FOUND", `${displayName(ref)} is at generation ${current}, and no earlier one is kept`);
  const message = `generation ${generation} of ${displayName(ref)} is not kept; use ${oldest} to ${current}`;
  return new AnantaError("NOT_FOUND", message);
}
