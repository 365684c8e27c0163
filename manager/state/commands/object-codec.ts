/** Objects as fields of commands. References are arrays; specs have named fields (`spec-readers`). */
import type { ApplyObject, ObjectKind, ObjectRef, ObjectSpec } from "../../../lib/objects/kinds.js";
import { isMapping } from "../../../lib/objects/unchecked.js";
import { readKind, readSpec } from "../spec-readers.js";
import * as field from "./command-fields.js";

const KIND: field.Field<ObjectKind> = { read: readKind, write: readKind };

const REF: field.Field<ObjectRef> = field.record({ kind: KIND, tenant: field.label, name: field.label });

const LABELS = field.scalar<ApplyObject["labels"]>(
  "an object of texts",
  (stored) => isMapping(stored) && Object.values(stored).every((value) => typeof value === "string"),
);

/** Field for an object's kind and spec. `write` also calls `readSpec`, to put the spec's fields in a fixed order. */
const KIND_AND_SPEC: field.Field<ObjectSpec> = {
  width: 2,
  read: (stored, name, level) => {
    const [kind, spec] = field.readArray(stored, name);
    return readSpec(readKind(kind, "kind", level), spec, level);
  },
  write: ({ kind, spec }, _, level) => [kind, readSpec(kind, spec, level).spec],
};

export const APPLIED_OBJECT: field.Field<ApplyObject> = field.record({
  ref: REF,
  labels: LABELS,
  object: KIND_AND_SPEC,
  expectedGeneration: field.nullable(field.count),
});

export const DELETED_OBJECT = field.record({ ref: REF, expectedGeneration: field.nullable(field.count) });
