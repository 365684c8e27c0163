/** Behaviour of each kind. A kind of lib/objects without a row here does not compile. */
import { objectKey, type ObjectKind } from "../../../lib/objects/kinds.js";
import type { AnyStoredObject, Stored } from "../objects.js";
import { byText } from "../order.js";
import { addressPool } from "./address-pool.js";
import { backendPool } from "./backend-pool.js";
import type { Behaviour } from "./behaviour.js";
import { globalEndpoint } from "./global-endpoint.js";
import { mirrorSession } from "./mirror-session.js";
import { securityGroup } from "./security-group.js";
import { tenant } from "./tenant.js";
import { vip } from "./vip.js";

const BEHAVIOURS: { readonly [Kind in ObjectKind]: Behaviour<Stored<Kind>> } = {
  Vip: vip,
  BackendPool: backendPool,
  Tenant: tenant,
  SecurityGroup: securityGroup,
  GlobalEndpoint: globalEndpoint,
  MirrorSession: mirrorSession,
  AddressPool: addressPool,
};

/** Returns the hooks of a kind. The caller must pass only objects of that kind to them. */
export const behaviourOf = (kind: ObjectKind): Behaviour<AnyStoredObject> => BEHAVIOURS[kind];

/** True if MUXes use objects of this kind. The others are in force with the entry that stores them. */
export const isForMuxes = (kind: ObjectKind): boolean => BEHAVIOURS[kind].activation === "staged";

/** Sorts objects of one kind into an order that is the same on all replicas. */
export function inCanonicalOrder(kind: ObjectKind, objects: readonly AnyStoredObject[]): readonly AnyStoredObject[] {
  const behaviour = behaviourOf(kind);
  const idOf = (object: AnyStoredObject): number => behaviour.idOf?.(object) ?? 0;
  return objects.toSorted((a, b) => idOf(a) - idOf(b) || byText(objectKey(a.ref), objectKey(b.ref)));
}
