/** Kinds of fields that no recorded command has, and the types that follow from rows. */
import { expect, expectTypeOf, test } from "vitest";
import type { HostId } from "../../../../lib/core/brands.js";
import * as field from "../../../../manager/state/commands/command-fields.js";
import type { CommandOf } from "../../../../manager/state/commands/commands.js";

const RECORD = field.record({
  name: field.label,
  weight: field.optional(field.count),
  zone: field.optional(field.text, 5),
});

const write = (value: field.ValueOf<typeof RECORD>, level: number) => JSON.stringify(RECORD.write(value, "it", level));
const read = (json: string, level: number) => RECORD.read(JSON.parse(json), "it", level);

test.each([
  [{ name: "a" }, '["a"]'],
  [{ name: "a", weight: 0 }, '["a",0]'],
  [{ name: "a", zone: "z" }, '["a",null,"z"]'],
  [{ name: "a", weight: 1, zone: "z" }, '["a",1,"z"]'],
])("%j is stored as %s", (value, json) => {
  expect(write(value, 5)).toBe(json);
  expect(read(json, 5)).toStrictEqual(value);
});

test("below its level an optional field is neither written nor read", () => {
  expect(() => write({ name: "a", zone: "z" }, 4)).toThrow("zone: needs feature level 5");
  expect(() => read('["a",1,"z"]', 4)).toThrow("it has 3 fields instead of 2");
});

test("an absent field at the end has one form only", () => {
  expect(() => read('["a",null]', 5)).toThrow("weight is not an integer");
});

test("the type of a command has the brands and the optional fields of its row", () => {
  expectTypeOf<CommandOf<"allocate-snat">["hostId"]>().toEqualTypeOf<HostId>();
  expectTypeOf<Pick<CommandOf<"allocate-snat">, "groupId">>().toEqualTypeOf<{ readonly groupId?: number }>();
  expectTypeOf<CommandOf<"join-mux">["capacity"]["ipv6"]>().toEqualTypeOf<true | undefined>();
});
