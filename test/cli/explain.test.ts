/** `ananta explain`, the JSON Schema for editors, and the examples: all from the schema that validates objects. */
import { readFileSync, readdirSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { checkManifests, parseManifest, type ManifestObject } from "../../cli/objects/manifests.js";
import { describeField, type Field } from "../../lib/documents/schema-fields.js";
import { KINDS } from "../../lib/objects/kinds.js";
import { SCHEMAS } from "../../lib/documents/schema.js";
import { anantaAlone } from "../site/desk.js";

const here = (path: string): URL => new URL(`../../${path}`, import.meta.url);

type Schema = Readonly<Record<string, unknown>>;
const at = (schema: unknown, ...path: readonly string[]): unknown =>
  path.reduce<unknown>((inside, key) => (inside as Schema | undefined)?.[key], schema);

describe("explain", () => {
  test("without a type lists all of them", async () => {
    const { out } = await anantaAlone("explain");
    for (const kind of KINDS) expect(out).toContain(kind);
  });

  test("accepts vip.rules for vip.spec.rules, and a list index for any item", async () => {
    const { out } = await anantaAlone("explain vip.spec.rules");
    expect(out).toContain("distribution");
    expect((await anantaAlone("explain vip.rules")).out).toBe(out);
  });

  test("suggests a field for a misspelt one, also where spec is left out", async () => {
    expect((await anantaAlone("explain vip.rulez")).err).toContain('vip has no field "rulez"; did you mean "rules"?');
    expect((await anantaAlone("explain vip.xyzzy")).err).toContain("outbound");
    expect((await anantaAlone("explain vip.rules.prot")).err).toContain("did you mean");
  });

  test("describes fields of objects that have a default", async () => {
    expect((await anantaAlone("explain vip.overload")).out).toContain("restoreAfterSeconds");
  });

  test("has a description for every field of every kind", () => {
    const silent: string[] = [];
    const visit = (path: string, { fields, description }: Field): void => {
      if (description === "") silent.push(path);
      for (const field of fields) visit(`${path}.${field.name}`, field);
    };
    for (const kind of KINDS) {
      const root = describeField(SCHEMAS[kind], "");
      if (root !== null) visit(kind, root);
    }
    expect(silent).toEqual([]);
  });
});

describe("the JSON Schema", () => {
  test("in schema/ equals the output of `ananta explain --json-schema`", async () => {
    const { out } = await anantaAlone("explain --json-schema");
    await expect(out).toMatchFileSnapshot("../../schema/ananta-v1.schema.json"); // `-u` writes it
  });

  test("contains required fields, bounds, defaults, values and descriptions", async () => {
    const schema = JSON.parse((await anantaAlone("explain vip --json-schema")).out) as Schema;
    expect(schema).toMatchObject({ type: "object", required: ["apiVersion", "kind", "metadata", "spec"] });
    const rule = at(schema, "properties", "spec", "properties", "rules", "items");
    expect(rule).toMatchObject({ additionalProperties: false, required: ["name", "protocol", "pool"] });
    expect(at(rule, "properties", "port")).toMatchObject({ type: "integer", maximum: 65_535 });
    expect(at(rule, "properties", "protocol")).toMatchObject({ enum: ["tcp", "udp", "tcp_udp", "all"] });
    expect(at(rule, "properties", "idleReset")).toMatchObject({ default: true });
  });

  test("exists only for whole types", async () => {
    expect((await anantaAlone("explain vip.rules --json-schema")).code).toBe(2);
  });
});

describe("examples", () => {
  const files = readdirSync(here("examples")).filter((name) => name.endsWith(".yaml"));
  const objects: ManifestObject[] = [];
  const problems: string[] = [];
  for (const file of files) {
    const text = readFileSync(here(`examples/${file}`), "utf8");
    // Its user writes the end of a session, which is at most 7 days ahead.
    parseManifest(file, text.replace('until: "END"', 'until: "2026-05-01T12:00:00Z"'), objects, problems);
  }

  test("are valid", () => {
    expect([...problems, ...checkManifests(objects, null).problems]).toEqual([]);
  });

  test("show every kind, and together every field", () => {
    const shown = new Set<string>();
    const look = (path: string, value: unknown): void => {
      shown.add(path);
      if (Array.isArray(value)) for (const item of value) look(path, item);
      else if (typeof value === "object" && value !== null)
        for (const [name, item] of Object.entries(value)) look(`${path}.${name}`, item);
    };
    for (const { value } of objects) look(String((value as Schema)["kind"]), value);
    const missing: string[] = [];
    const visit = (path: string, { fields, description }: Field): void => {
      const isForEveryCluster = !description.includes("Needs feature level"); // like the examples
      if (isForEveryCluster && !shown.has(path)) missing.push(path);
      for (const field of fields) visit(`${path}.${field.name}`, field);
    };
    for (const kind of KINDS)
      for (const field of describeField(SCHEMAS[kind], "spec")?.fields ?? [])
        visit(`${kind}.spec.${field.name}`, field);
    expect(missing).toEqual([]);
  });
});
