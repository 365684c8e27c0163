/**
 * docs/reference/objects.md lists every field of every object, like `ananta explain`. This test generates it: `npx
 * vitest run test/manager/api/object-reference.test.ts -u`.
 */
import { expect, test } from "vitest";
import { describeField, type Field } from "../../../lib/documents/schema-fields.js";
import { KINDS } from "../../../lib/objects/kinds.js";
import { SCHEMAS } from "../../../lib/documents/schema.js";
import { wrapped } from "../../kit/markdown.js";

/** Feature levels matter only during an upgrade: older-releases.md and `ananta explain` have them. */
const ABOUT_LEVELS = [
  / from feature level \d+ on/g,
  /, which needs feature level[^.]*/g,
  /(?<=\.) [^.;]*feature level[^.]*\./g,
];

const withoutLevels = (text: string): string =>
  ABOUT_LEVELS.reduce((rest, pattern) => rest.replace(pattern, ""), text).replace(
    /below feature level \d+/,
    "in older releases",
  );

function entryOf(name: string, { type, isRequired, defaultValue, description }: Field): string {
  const hasDefault = typeof defaultValue === "string" && !['""', "[]", "{}"].includes(defaultValue);
  const usual = hasDefault ? `; default \`${defaultValue}\`` : "";
  const facts = type.replaceAll(" | ", ", ").replace("[](", "[]\\(") + (isRequired ? "; required" : usual);
  return `- \`${name}\` (${facts}): ${withoutLevels(description)}`;
}

function sectionOf(kind: (typeof KINDS)[number]): string {
  const schema = SCHEMAS[kind];
  /** First place of each set of fields, by its entries. */
  const places = new Map<string, string>();
  const entriesBelow = (prefix: string): readonly string[] => {
    const fields = describeField(schema, `spec.${prefix}`.slice(0, -1))?.fields ?? [];
    if (fields.length === 0) return [];
    const key = fields.map((field) => entryOf(field.name, field)).join();
    if (places.has(key)) return [`- \`${prefix}*\`: As \`${places.get(key)}*\`.`];
    places.set(key, prefix);
    return fields.flatMap((field) => [entryOf(prefix + field.name, field), ...entriesBelow(`${prefix}${field.name}.`)]);
  };
  return [`## ${kind}\n`, withoutLevels(schema.description ?? ""), "", ...entriesBelow("")].map(wrapped).join("\n");
}

const INTRO = `# Objects

These are the fields of each kind's \`spec\`, as \`ananta explain KIND.FIELD\` shows them. Some need a finished upgrade
from [older releases](older-releases.md).`;

test("docs/reference/objects.md lists all fields, with types, defaults and descriptions", async () => {
  const page = `${[INTRO, ...KINDS.map(sectionOf)].join("\n\n")}\n`;
  expect(page.match(/^- /gm)?.length).toBeGreaterThan(60);
  await expect(page).toMatchFileSnapshot("../../../docs/reference/objects.md");
});
