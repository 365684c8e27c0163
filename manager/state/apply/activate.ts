/**
 * Second log entry of a change: MUXes now use the configuration that agents already know. The order within one entry
 * is:
 *
 *   1. Each spec becomes active, after the objects that it names. A VIP waits for a pool that was never activated.
 *   2. Objects being deleted are removed, in the opposite order. A pool waits for an active VIP that still names it.
 *   3. The members of a new VIP get their first SNAT ports.
 *
 * Waiting objects stay pending, so that activating up to the newest prepared entry completes all of them.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import { OBJECT_KINDS, type ObjectKind } from "../../../lib/objects/kinds.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import { removeObject, storeObject } from "../configuration.js";
import { behaviourOf, inCanonicalOrder } from "../kinds/index.js";
import type { AnyStoredObject } from "../objects.js";
import { grantFirstPortsOf } from "./first-ports.js";
import { nothing } from "./outcome.js";

/** MUXes from now on use everything that was stored at or before `upToIndex`. */
export const ACTIVATE = defineCommand({
  kind: "activate",
  isLong: true,
  fields: { upToIndex: field.logIndex },
  apply(context, command) {
    const { state, index } = context;
    const prepared = state.objects.pendingObjects().filter((object) => object.updatedIndex <= command.upToIndex);
    const inOrder = (kinds: readonly ObjectKind[]): readonly AnyStoredObject[] =>
      kinds.flatMap((kind) =>
        inCanonicalOrder(
          kind,
          prepared.filter(({ ref }) => ref.kind === kind),
        ),
      );
    const mustWait = (object: AnyStoredObject): boolean =>
      behaviourOf(object.ref.kind).mustWait?.(state, object) ?? false;
    for (const object of inOrder(OBJECT_KINDS)) {
      if (object.deleting || mustWait(object)) continue;
      behaviourOf(object.ref.kind).beforeActivation?.(state, object, index);
      storeObject(state, activated(object, index));
    }
    for (const object of inOrder(OBJECT_KINDS.toReversed())) {
      if (!object.deleting || mustWait(object)) continue;
      removeObject(state, object);
    }
    const created = prepared.filter(({ active, deleting }) => active === null && !deleting);
    grantFirstPortsOf(context, created);
    return nothing(context);
  },
});

/** The object with its spec as the active version. */
export const activated = <Stored extends AnyStoredObject>(object: Stored, index: LogIndex): Stored => ({
  ...object,
  active: object.spec,
  activeIndex: index,
});
