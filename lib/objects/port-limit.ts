/**
 * `outbound.maxPorts` of a Vip that states none. Its default depends on the cluster's feature level, so the Managers
 * fill it in. "No limit" is stored as the number of all ports: clients of every build read it and write it back.
 */
import { LEVEL_OF } from "../core/feature-level.js";
import { PORTS_PER_SPACE } from "../core/ports.js";
import type { ApplyObject, ObjectSpec } from "./kinds.js";
import { isMapping } from "./unchecked.js";
import { MAX_PORTS_DEFAULT } from "./vip.js";

/** Value of `maxPorts` in a request that leaves it to the Managers. */
export const NOT_STATED = 0;

export const defaultMaxPorts = (level: number): number =>
  level < LEVEL_OF.portReserve ? MAX_PORTS_DEFAULT : PORTS_PER_SPACE;

/** Returns null for objects without `outbound`. */
export const maxPortsOf = (object: ObjectSpec): number | null =>
  object.kind === "Vip" ? (object.spec.outbound?.maxPorts ?? null) : null;

/** Returns objects without `outbound` as they are. */
export function withMaxPorts(wanted: ApplyObject, maxPorts: number): ApplyObject {
  const { kind, spec } = wanted.object;
  if (kind !== "Vip" || spec.outbound === null) return wanted;
  return { ...wanted, object: { kind, spec: { ...spec, outbound: { ...spec.outbound, maxPorts } } } };
}

/** Resets `maxPorts` to `NOT_STATED` if `document` omits it, undoing the default that validation has filled in. */
export function asStated(wanted: ApplyObject, document: unknown): ApplyObject {
  let value = document;
  for (const key of ["spec", "outbound", "maxPorts"]) value = isMapping(value) ? value[key] : null;
  return typeof value === "number" ? wanted : withMaxPorts(wanted, NOT_STATED);
}
