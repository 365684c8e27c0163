/**
 * Codec of objects in a command batch; see `command-codec`. References are arrays; specs have named fields
 * (`spec-readers`).
 */
import { count, label, malformed, text, tuple } from "./command-fields.js";
import type { ApplyObject, ObjectRef } from "../../../lib/objects/kinds.js";
import { readKind, readSpec } from "../spec-readers.js";

export const encodeRef = ({ kind, tenant, name }: ObjectRef, level: number): readonly unknown[] => [
  readKind(kind, "kind", level),
  tenant,
  name,
];

export function decodeRef(value: unknown, level: number): ObjectRef {
  const [kind, tenant, name] = tuple(value, 3, "a reference");
  return { kind: readKind(kind, "kind", level), tenant: label(tenant, "tenant"), name: label(name, "name") };
}

export function encodeApplyObject(
  { ref, labels, object, expectedGeneration }: ApplyObject,
  level: number,
): readonly unknown[] {
  const { spec } = readSpec(object.kind, object.spec, level); // the reader puts the fields into their fixed order
  return [encodeRef(ref, level), labels, object.kind, spec, expectedGeneration];
}

export function decodeApplyObject(value: unknown, level: number): ApplyObject {
  const [ref, labels, kind, spec, generation] = tuple(value, 5, "an object");
  const expectedGeneration = generation === null ? null : count(generation, "expectedGeneration");
  const object = readSpec(readKind(kind, "kind", level), spec, level);
  return { ref: decodeRef(ref, level), labels: decodeLabels(labels), object, expectedGeneration };
}

function decodeLabels(value: unknown): Readonly<Record<string, string>> {
  if (typeof value !== "object" || value === null || Array.isArray(value)) malformed("labels are not an object");
  return Object.fromEntries(Object.entries(value).map(([name, content]) => [name, text(content, "a label")]));
}
