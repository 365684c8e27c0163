/** Rules that hold for every kind of object, also for a new one. */
import { expect, test } from "vitest";
import { RESOURCE_TYPES } from "../../../cli/objects/resource-types.js";
import { specField, wireSpec } from "../../../lib/documents/wire.js";
import { choice, type Field } from "../../../lib/objects/fields.js";
import { definitionOf, KINDS, type ObjectSpec } from "../../../lib/objects/kinds.js";
import { levelOf } from "../../../lib/objects/levels.js";
import { behaviourOf } from "../../../manager/state/kinds/index.js";
import { ananta } from "../../../proto/gen/wire.js";

/** A value with every field of the definition, and none of them empty. */
function sample(field: Field): unknown {
  if (field.type === "record")
    return Object.fromEntries(Object.entries(field.fields).map(([name, inner]) => [name, sample(inner)]));
  if (field.type === "list") return [sample(field.item)];
  if (field.type === "choice") return field.words[0];
  if (field.type === "flag") return true;
  return ["integer", "port", "numberChoice"].includes(field.type) ? 1 : "x";
}

test.each(KINDS)("the protobuf message carries every field of a %s", (kind) => {
  const sent = wireSpec({ kind, spec: sample(definitionOf(kind).spec) } as ObjectSpec);
  const received = ananta.v1.Object.decode(ananta.v1.Object.encode(sent).finish());
  expect(received[specField(kind)]).toEqual(sent[specField(kind)]);
});

test.each(KINDS)("tenants have a share of %s objects, or may not write them", (kind) => {
  const { shared, reservedAction } = behaviourOf(kind);
  expect(shared.length > 0).toBe(reservedAction === undefined);
});

test("no two kinds have the same snapshot tag, or the same name on the command line", () => {
  const tags = KINDS.map((kind) => behaviourOf(kind).snapshotTag);
  const names = RESOURCE_TYPES.flatMap(({ name, aliases }) => [name, ...aliases]);
  expect([...new Set(tags)]).toEqual(tags);
  expect([...new Set(names)]).toEqual(names);
});

test("a word that was added later needs its own level, and the other words do not", () => {
  const field = choice("a protocol", ["tcp", "grpc"], { levels: { grpc: 9 } });
  expect([levelOf(field, "tcp"), levelOf(field, "grpc"), levelOf(field, "constructor")]).toEqual([1, 9, 1]);
});
