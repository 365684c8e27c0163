/** docs/reference/settings.md lists each setting of a process, and no others. */
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { describe, expect, test } from "vitest";
import { type z } from "zod";
import { agentSettings } from "../../agent/settings.js";
import { managerSettings } from "../../manager/settings.js";
import { muxSettings } from "../../mux/settings.js";

const page = readFileSync(resolve(import.meta.dirname, "../../docs/reference/settings.md"), "utf8");
const documented = new Set([...page.matchAll(/`([A-Za-z][A-Za-z0-9]*)/g)].map(([, name = ""]) => name));

/** Names of all settings in a schema. The times of `timings` are listed only in the sources. */
function namesIn(schema: z.core.$ZodType): readonly string[] {
  const { def } = (schema as z.core.$ZodTypes)._zod;
  switch (def.type) {
    case "object":
      return Object.entries(def.shape).flatMap(([name, inner]) =>
        name === "timings" ? [name] : [name, ...namesIn(inner)],
      );
    case "union":
      return def.options.flatMap(namesIn);
    case "array":
      return namesIn(def.element);
    case "default":
    case "optional":
    case "nullable":
      return namesIn(def.innerType);
    default:
      return [];
  }
}

interface ChartSchema {
  readonly properties?: Readonly<Record<string, ChartSchema>>;
  readonly patternProperties?: object;
  readonly items?: ChartSchema;
}

const processes = { Manager: managerSettings, MUX: muxSettings, "Host Agent": agentSettings };

describe("docs/reference/settings.md", () => {
  test.each(Object.entries(processes))("lists every setting of a %s", (_process, schema) => {
    const names = namesIn(schema);
    expect(names.length).toBeGreaterThan(10);
    expect(names.filter((name) => !documented.has(name))).toEqual([]);
  });

  test("lists no setting that does not exist", () => {
    const names = new Set(Object.values(processes).flatMap(namesIn));
    const rows = page.split("\n").filter((line) => line.startsWith("| `"));
    const listed = rows.flatMap((row) =>
      [...(row.split("|")[1] ?? "").matchAll(/`([A-Za-z0-9]+)/g)].map(([, name = ""]) => name),
    );
    expect(listed.length).toBeGreaterThan(40);
    expect(listed.filter((name) => !names.has(name))).toEqual([]);
  });
});

test("the chart's schema admits exactly the keys of a MUX's routes, and a Secret for each password", () => {
  const text = readFileSync(resolve(import.meta.dirname, "../../kubernetes/chart/values.schema.json"), "utf8");
  const { routes } = (JSON.parse(text) as ChartSchema).properties!.mux!.properties!;
  const keysOf = ({ properties = {}, patternProperties = {} }: ChartSchema): readonly string[] => [
    ...Object.keys(properties),
    ...Object.keys(patternProperties).flatMap((pattern) => pattern.match(/\w+/g) ?? []),
  ];
  const [bgp] = muxSettings.shape.routes.unwrap().options;
  const routerKeys = [...Object.keys(bgp.shape.routers.element.shape), "passwordSecret"];
  expect(new Set(keysOf(routes!))).toEqual(new Set(Object.keys(bgp.shape)));
  expect(new Set(keysOf(routes!.properties!.routers!.items!))).toEqual(new Set(routerKeys));
});
