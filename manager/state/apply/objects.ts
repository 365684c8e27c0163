/** Stores operators' objects, all or none. MUXes use them after `activate`. */
import type { LogIndex, PoolId, VipId } from "../../../lib/core/brands.js";
import type { ApplyObject, ApplyObjectsCommand, DeleteObjectsCommand } from "../commands/commands.js";
import { storeObject } from "../configuration.js";
import { isEqual } from "../equal.js";
import { type AnyStoredObject, OBJECT_KINDS, objectKey } from "../objects.js";
import { byText } from "../order.js";
import type { CommandResult, ObjectOutcome } from "../commands/results.js";
import type { State } from "../state.js";
import { isGlobalEndpoint, isGroup, isMirrorSession, isPool, isTenant, isVip } from "../vip-map.js";
import { checkHostEndpoints } from "./host-endpoints.js";
import { checkObjects } from "./object-checks.js";
import { type CheckedObject, displayName } from "./object-request.js";
import { type ApplyContext, type Refusal, succeed } from "./outcome.js";
import { Problems } from "./problems.js";
import { usersThatStay } from "./users.js";

/** Returns the error that the command would give now, or null. Includes the checks of the leader. */
export function checkObjectCommand(
  context: ApplyContext,
  command: ApplyObjectsCommand | DeleteObjectsCommand,
): Refusal | null {
  const problems = new Problems();
  if (command.kind === "apply-objects") checkObjects(context.state, command.objects, problems);
  else checkDeletion(context.state, command, problems);
  if (problems.any) return problems.refusal(context);
  return command.kind === "apply-objects" ? checkHostEndpoints(context, command.objects) : null;
}

export function applyObjects(context: ApplyContext, command: ApplyObjectsCommand): CommandResult {
  const problems = new Problems();
  const checked = checkObjects(context.state, command.objects, problems);
  if (problems.any) return problems.refusal(context);
  // Referenced objects are stored first: in the request a VIP may precede a pool that it names.
  for (const kind of OBJECT_KINDS)
    for (const object of checked) if (object.request.ref.kind === kind) store(context, object);
  const objects = checked.map(({ request, before, isChanged }): ObjectOutcome => {
    const generation = context.state.objects.get(request.ref)?.generation ?? 0;
    return {
      ref: request.ref,
      change: !isChanged ? "unchanged" : before === null ? "created" : "configured",
      generation,
    };
  });
  return succeed(context, { kind: "objects-applied", objects });
}

function store(context: ApplyContext, { request, before, isChanged }: CheckedObject): void {
  if (!isChanged) return;
  storeObject(context.state, before === null ? created(context, request) : configured(before, request, context.index));
}

function created(context: ApplyContext, { ref, labels, object }: ApplyObject): AnyStoredObject {
  const { objects } = context.state;
  const common = {
    labels: sortedLabels(labels),
    active: null,
    generation: 1,
    createdIndex: context.index,
    updatedIndex: context.index,
    activeIndex: 0 as LogIndex,
    deleting: false,
  };
  if (object.kind === "Tenant") return { ...common, ref: { ...ref, kind: object.kind }, spec: object.spec };
  if (object.kind === "SecurityGroup") return { ...common, ref: { ...ref, kind: object.kind }, spec: object.spec };
  if (object.kind === "BackendPool") {
    return { ...common, ref: { ...ref, kind: object.kind }, spec: object.spec, poolId: objects.nextPoolId++ as PoolId };
  }
  // MUXes and hosts do not use it, so it is active at once.
  if (object.kind === "GlobalEndpoint") {
    const { spec, kind } = object;
    return { ...common, ref: { ...ref, kind }, spec, active: spec, activeIndex: context.index };
  }
  // Only hosts use it, and they get it with this entry.
  if (object.kind === "MirrorSession") {
    const { spec, kind } = object;
    return { ...common, ref: { ...ref, kind }, spec, active: spec, activeIndex: context.index };
  }
  return {
    ...common,
    ref: { ...ref, kind: object.kind },
    spec: object.spec,
    vipId: objects.nextVipId++ as VipId,
    natPorts: [],
  };
}

/** Changed labels alone need no activation, so `updatedIndex` stays. */
function configured(before: AnyStoredObject, { labels, object }: ApplyObject, index: LogIndex): AnyStoredObject {
  const sameSpec = isEqual(before.spec, object.spec);
  const change = {
    labels: sortedLabels(labels),
    generation: before.generation + 1,
    updatedIndex: sameSpec ? before.updatedIndex : index,
  };
  if (isTenant(before) && object.kind === "Tenant")
    return { ...before, ...change, spec: sameSpec ? before.spec : object.spec };
  if (isGroup(before) && object.kind === "SecurityGroup")
    return { ...before, ...change, spec: sameSpec ? before.spec : object.spec };
  if (isPool(before) && object.kind === "BackendPool")
    return { ...before, ...change, spec: sameSpec ? before.spec : object.spec };
  if (isVip(before) && object.kind === "Vip")
    return { ...before, ...change, spec: sameSpec ? before.spec : object.spec };
  if (isGlobalEndpoint(before) && object.kind === "GlobalEndpoint") {
    const spec = sameSpec ? before.spec : object.spec;
    return { ...before, ...change, spec, active: spec, activeIndex: change.updatedIndex };
  }
  if (isMirrorSession(before) && object.kind === "MirrorSession") {
    const spec = sameSpec ? before.spec : object.spec;
    return { ...before, ...change, spec, active: spec, activeIndex: change.updatedIndex };
  }
  return before;
}

const sortedLabels = (labels: Readonly<Record<string, string>>): Readonly<Record<string, string>> =>
  Object.fromEntries(Object.entries(labels).sort(([a], [b]) => byText(a, b)));

/**
 * Marks objects as being deleted; `activate` removes them. Deleting an object again while it is being deleted is
 * allowed.
 */
export function deleteObjects(context: ApplyContext, command: DeleteObjectsCommand): CommandResult {
  const { state, index } = context;
  const problems = new Problems();
  const going = checkDeletion(state, command, problems);
  if (problems.any) return problems.refusal(context);
  for (const object of going.values()) {
    if (!object.deleting) storeObject(state, { ...object, deleting: true, updatedIndex: index });
  }
  const objects = command.objects.map(({ ref }): ObjectOutcome => {
    return { ref, change: "deleted", generation: going.get(objectKey(ref))?.generation ?? 0 };
  });
  return succeed(context, { kind: "objects-deleted", objects });
}

/** Returns the objects to delete by key, or the problems. */
function checkDeletion(
  state: State,
  command: DeleteObjectsCommand,
  problems: Problems,
): ReadonlyMap<string, AnyStoredObject> {
  const going = new Map<string, AnyStoredObject>();
  const requested = new Set(command.objects.map(({ ref }) => objectKey(ref)));
  command.objects.forEach(({ ref, expectedGeneration }, at) => {
    const object = state.objects.get(ref);
    if (object === null) {
      problems.add({
        object: at,
        path: "metadata.name",
        code: "NOT_FOUND",
        message: `${displayName(ref)} does not exist`,
      });
      return;
    }
    if (expectedGeneration !== null && expectedGeneration !== object.generation) {
      const message = `${displayName(ref)}: it is at generation ${object.generation}; generation ${expectedGeneration} was expected`;
      problems.add({ object: at, path: "metadata.generation", code: "GENERATION_CONFLICT", message });
    }
    const users = usersThatStay(state, object, requested);
    if (users.length > 0) {
      const message = `${displayName(ref)} is in use by ${users.map(displayName).join(", ")}`;
      problems.add({ object: at, path: "metadata.name", code: "FAILED_PRECONDITION", message });
    }
    going.set(objectKey(ref), object);
  });
  return going;
}
