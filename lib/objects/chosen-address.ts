/** Helpers for a Vip without an `address`. The Managers allocate one, so a stored Vip always has an address. */
import type { IpAddress } from "../core/brands.js";
import type { ApplyObject } from "./kinds.js";
import { NO_ADDRESS } from "./vip.js";

/** Returns a Vip's address; null for other kinds of objects. */
export const addressOf = ({ object }: ApplyObject): IpAddress | null =>
  object.kind === "Vip" ? object.spec.address : null;

export const lacksAddress = (wanted: ApplyObject): boolean => addressOf(wanted) === NO_ADDRESS;

/** Gives the address to a Vip that lacks one. Returns other objects as they are. */
export function withAddress(wanted: ApplyObject, address: IpAddress | null | undefined): ApplyObject {
  const { kind, spec } = wanted.object;
  if (kind !== "Vip" || !lacksAddress(wanted) || !address) return wanted;
  return { ...wanted, object: { kind, spec: { ...spec, address } } };
}
