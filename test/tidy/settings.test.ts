/** docs/reference/settings.md and the chart agree with the schemas. With `-u`, this test writes the page's tables. */
import { expect, test } from "vitest";
import { agentSettings } from "../../agent/settings.js";
import { managerSettings } from "../../manager/settings.js";
import { muxSettings } from "../../mux/settings.js";
import { read } from "./repository.js";
import { type Row, rowsOf } from "./setting-rows.js";

const PAGE = "docs/reference/settings.md";

const manager = rowsOf(managerSettings, "managerSettings", ["manager/dns/settings.ts", "manager/config.ts"]);
const mux = rowsOf(muxSettings, "muxSettings", ["mux/config.ts"]);
const agent = rowsOf(agentSettings, "agentSettings", ["agent/config.ts"]);

const isCommon = (row: Row): boolean =>
  [manager, mux, agent].every((rows) => rows.some(({ name, meaning }) => name === row.name && meaning === row.meaning));
const fieldsOf = (rows: readonly Row[], name: string): readonly Row[] => rows.find((row) => row.name === name)!.fields;
/** Returns a process's own settings, without the fields of those that have a table of their own. */
const own = (rows: readonly Row[], apart: readonly string[]): readonly Row[] =>
  rows.filter((row) => !isCommon(row)).map((row) => (apart.includes(row.name) ? { ...row, fields: [] } : row));

/** Rows of each table of the page, by the first cell of its header. */
const TABLES: Readonly<Record<string, readonly Row[]>> = {
  "all processes": mux.filter(isCommon),
  Manager: own(manager, ["dns"]),
  "`dns`": fieldsOf(manager, "dns"),
  MUX: own(mux, ["io", "routes"]),
  "`routes`": fieldsOf(mux, "routes"),
  "Host Agent": own(agent, ["io", "dips", "discovery", "memberCommands"]),
  "`dips`": fieldsOf(agent, "dips"),
  "`discovery`": fieldsOf(agent, "discovery"),
  "`io` of a MUX": fieldsOf(mux, "io"),
  "`io` of a Host Agent": fieldsOf(agent, "io"),
};

const linesOf = (rows: readonly Row[], prefix = ""): readonly string[] =>
  rows.flatMap(({ name, meaning, values, fallback, fields, separator }) => [
    `| \`${prefix}${name}\` | ${meaning} | ${values} | ${fallback} |`,
    ...linesOf(fields, `${prefix}${name}${separator}`),
  ]);

test("each setting has a comment", () => {
  const uncommented = (rows: readonly Row[]): readonly string[] =>
    rows.flatMap(({ name, meaning, fields }) => [...(meaning === "" ? [name] : []), ...uncommented(fields)]);
  expect([manager, mux, agent].flatMap(uncommented)).toEqual([]);
});

test(`the tables of ${PAGE} are up to date`, async () => {
  const titles: string[] = [];
  const page = read(PAGE).replace(/^\| (.+?) \|.*\n(?:\|.*\n)*/gm, (_table, title: string) => {
    titles.push(title);
    const header = [`| ${title} | meaning | values | default |`, "|---|---|---|---|"];
    return [...header, ...linesOf(TABLES[title] ?? []), ""].join("\n");
  });
  expect(titles).toEqual(Object.keys(TABLES));
  await expect(page).toMatchFileSnapshot(`../../${PAGE}`);
});

interface ChartSchema {
  readonly properties?: Readonly<Record<string, ChartSchema>>;
  readonly patternProperties?: object;
  readonly items?: ChartSchema;
}

test("the chart's schema admits exactly the keys of a MUX's routes, and a Secret for each password", () => {
  const text = read("kubernetes/chart/values.schema.json");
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
