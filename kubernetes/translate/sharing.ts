/**
 * [pure] Sharing keys. Ananta's key demands that the Services of a namespace share an address, and another balancer's
 * only permits it. `reconcile/shared-vips` decides who shares which address.
 */
import { nameOf, type Owner } from "./owner.js";
import type { Service } from "./resources.js";

export const keyOfSharing = (service: Service): string | null => service.sharingKey ?? service.optionalSharingKey;

/** The sharing key as the value of a label. */
export function sharingIdOf(owner: Owner, service: Service): string | null {
  const key = keyOfSharing(service);
  return key === null ? null : nameOf(owner, "key", key);
}
