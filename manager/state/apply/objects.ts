/** Stores operators' objects, all or none. MUXes use them after `activate`. */
import type { LogIndex } from "../../../lib/core/brands.js";
import { addressOf, lacksAddress } from "../../../lib/objects/chosen-address.js";
import { type ApplyObject, OBJECT_KINDS, objectKey } from "../../../lib/objects/kinds.js";
import * as field from "../commands/command-fields.js";
import { type CommandOfRow, defineCommand, type FieldsOf } from "../commands/command-table.js";
import { APPLIED_OBJECT, DELETED_OBJECT } from "../commands/object-codec.js";
import { storeObject } from "../configuration.js";
import { isEqual } from "../../../lib/core/equal.js";
import type { AnyStoredObject } from "../objects.js";
import { byText } from "../order.js";
import type { CommandResult, ObjectOutcome } from "../commands/results.js";
import type { State } from "../state.js";
import { behaviourOf } from "../kinds/index.js";
import { activated } from "./activate.js";
import { grantFirstPortsOf } from "./first-ports.js";
import { checkHostEndpoints } from "./host-endpoints.js";
import { checkObjects } from "./object-checks.js";
import { type CheckedObject, displayName } from "./object-request.js";
import { type ApplyContext, type Refusal, succeed } from "./outcome.js";
import { Problems } from "./problems.js";

/** Returns the error that the command would give now, or null. Includes the checks of the leader. */
export function checkObjectCommand(
  context: ApplyContext,
  command: CommandOfRow<typeof APPLY_OBJECTS | typeof DELETE_OBJECTS>,
): Refusal | null {
  const problems = new Problems();
  if (command.kind === "apply-objects") checkObjects(context.state, command.objects, problems);
  else checkDeletion(context.state, command, problems);
  if (problems.any) return problems.refusal(context);
  return command.kind === "apply-objects" ? checkHostEndpoints(context, command.objects) : null;
}

export const APPLY_OBJECTS = defineCommand({
  kind: "apply-objects",
  isLong: true,
  fields: { objects: field.list(APPLIED_OBJECT) },
  apply(context, command) {
    const problems = new Problems();
    const checked = checkObjects(context.state, command.objects, problems);
    if (problems.any) return problems.refusal(context);
    // Referenced objects are stored first: in the request a VIP may precede a pool that it names.
    for (const kind of OBJECT_KINDS)
      for (const object of checked) if (object.request.ref.kind === kind) store(context, object);
    const changed = checked.flatMap(
      ({ request, isChanged }) => (isChanged && context.state.objects.get(request.ref)) || [],
    );
    grantFirstPortsOf(context, changed);
    const objects = checked.map(({ at, request, before, isChanged }): ObjectOutcome => {
      const generation = context.state.objects.get(request.ref)?.generation ?? 0;
      const address = lacksAddress(command.objects[at] ?? request) ? addressOf(request) : null;
      return {
        ref: request.ref,
        change: !isChanged ? "unchanged" : before === null ? "created" : "configured",
        generation,
        ...(address !== null && { address }),
      };
    });
    return succeed(context, { kind: "objects-applied", objects });
  },
});

function store({ state, index }: ApplyContext, { request, before, isChanged }: CheckedObject): void {
  if (!isChanged) return;
  const behaviour = behaviourOf(request.ref.kind);
  let object = before === null ? created(request, index, state) : configured(before, request, index);
  if (before === null) object = behaviour.create?.(state, object) ?? object;
  if (behaviour.activation === "immediate") object = activated(object, object.updatedIndex);
  if (before !== null && state.has("generations")) state.generations.replaced(before, object);
  storeObject(state, object);
}

/** Returns the stored form of a new object. The cast is safe: the checks have matched the kinds of `ref` and spec. */
function created({ ref, labels, object }: ApplyObject, index: LogIndex, state: State): AnyStoredObject {
  return {
    ref,
    labels: sortedLabels(labels),
    spec: object.spec,
    active: null,
    generation: state.lastGenerations.take(ref),
    createdIndex: index,
    updatedIndex: index,
    activeIndex: 0,
    deleting: false,
  } as AnyStoredObject;
}

/** Returns the object with its new spec and labels. Labels need no activation, so only a spec sets `updatedIndex`. */
function configured(before: AnyStoredObject, { labels, object }: ApplyObject, index: LogIndex): AnyStoredObject {
  const labelled = { ...before, labels: sortedLabels(labels), generation: before.generation + 1 };
  if (isEqual(before.spec, object.spec)) return labelled;
  return { ...labelled, spec: object.spec, updatedIndex: index } as AnyStoredObject;
}

const sortedLabels = (labels: Readonly<Record<string, string>>): Readonly<Record<string, string>> =>
  Object.fromEntries(Object.entries(labels).sort(([a], [b]) => byText(a, b)));

/**
 * Marks objects as being deleted; `activate` removes them. Deleting an object again while it is being deleted is
 * allowed.
 */
export const DELETE_OBJECTS = defineCommand({
  kind: "delete-objects",
  isLong: true,
  fields: { objects: field.list(DELETED_OBJECT) },
  apply(context, command): CommandResult {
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
  },
});

/** Returns the objects to delete by key, or the problems. */
function checkDeletion(
  state: State,
  command: FieldsOf<typeof DELETE_OBJECTS>,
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
    const users = (behaviourOf(ref.kind).users?.(state, object) ?? [])
      .filter((user) => !user.deleting && !requested.has(objectKey(user.ref)))
      .map((user) => user.ref)
      .filter(({ kind }) => behaviourOf(kind).isSiteWide !== true);
    if (users.length > 0) {
      const message = `${displayName(ref)} is in use by ${users.map(displayName).join(", ")}`;
      problems.add({ object: at, path: "metadata.name", code: "FAILED_PRECONDITION", message });
    }
    going.set(objectKey(ref), object);
  });
  return going;
}
