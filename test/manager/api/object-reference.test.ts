/**
 * docs/reference/objects.md lists every field of every object, like `ananta explain`. This test generates it: `npx
 * vitest run test/manager/api/object-reference.test.ts -u`.
 */
import { expect, test } from "vitest";
import { describeField, type Field } from "../../../lib/documents/schema-fields.js";
import { KINDS } from "../../../lib/objects/kinds.js";
import { SCHEMAS } from "../../../lib/documents/schema.js";

const cell = (text: string): string => text.replaceAll("|", "\\|");

const defaultOf = ({ isRequired, defaultValue }: Field): string => {
  if (isRequired) return "required";
  return defaultValue === undefined || defaultValue === null ? "" : `\`${cell(defaultValue)}\``;
};

test("docs/reference/objects.md lists all fields, with types, defaults and descriptions", async () => {
  const rowsBelow = (schema: (typeof SCHEMAS)[keyof typeof SCHEMAS], path: string): readonly string[] =>
    (describeField(schema, path)?.fields ?? []).flatMap((field) => {
      const name = path === "spec" ? field.name : `${path.slice("spec.".length)}.${field.name}`;
      const row = `| \`${name}\` | ${cell(field.type)} | ${defaultOf(field)} | ${cell(field.description)} |`;
      return [row, ...rowsBelow(schema, `${path}.${field.name}`)];
    });
  const sections = KINDS.map((kind) => {
    const schema = SCHEMAS[kind];
    const head = [
      `## ${kind}\n`,
      `${schema.description ?? ""}\n`,
      "| field of `spec` | type | default | meaning |",
      "|---|---|---|---|",
    ];
    return [...head, ...rowsBelow(schema, "spec")].join("\n");
  });
  expect(sections.join("").split("\n").length).toBeGreaterThan(60);
  const intro = "Fields of lists belong to each item. `ananta explain KIND.FIELD` shows the same in a terminal.";
  await expect(["# Objects\n", `${intro}\n`, sections.join("\n\n"), ""].join("\n")).toMatchFileSnapshot(
    "../../../docs/reference/objects.md",
  );
});
