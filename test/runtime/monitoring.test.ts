/**
 * The alert rules and the dashboard in examples/monitoring use metrics and labels that exist. docs/reference/metrics.md
 * lists them, and another test keeps it equal to the processes.
 */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { parse } from "yaml";

const read = (path: string): string => readFileSync(new URL(`../../${path}`, import.meta.url), "utf8");

/** Labels of each metric. */
const KNOWN = new Map(
  [...read("docs/reference/metrics.md").matchAll(/^\| `(\w+)` \| (.*?) \|/gm)].map(([, name = "", labels = ""]) => [
    name,
    [...labels.matchAll(/`(\w+)`/g)].map(([, label = ""]) => label),
  ]),
);
/** Labels that Prometheus adds to every series. */
const ADDED = ["instance", "job"];

interface Rules {
  readonly groups: readonly { readonly rules: readonly Rule[] }[];
}
interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly annotations: Readonly<Record<string, string>>;
}
interface Dashboard {
  readonly panels: readonly { readonly title: string; readonly targets?: readonly Target[] }[];
}
interface Target {
  readonly expr: string;
  readonly legendFormat: string;
}

const rules = (parse(read("examples/monitoring/alerts.yaml")) as Rules).groups.flatMap((group) => group.rules);
const { panels } = JSON.parse(read("examples/monitoring/dashboard.json")) as Dashboard;

/** Checks the metrics of an expression, and labels in it and in `texts`, where they are written as templates. */
function expectKnown(expression: string, texts: string, where: string): void {
  const names = [...expression.matchAll(/\bananta_\w+/g)].map(([name]) => name.replace(/_seconds_bucket$/, "_seconds"));
  expect(names.length, where).toBeGreaterThan(0);
  const labels = new Set(ADDED);
  for (const name of names) {
    expect([...KNOWN.keys()], where).toContain(name);
    for (const label of KNOWN.get(name) ?? []) labels.add(label);
  }
  const lists = [...expression.matchAll(/\b(?:by|on)\s*\(([^)]*)\)/g)].flatMap(([, list = ""]) => list.split(/,\s*/));
  const selectors = [...expression.matchAll(/[{,]\s*(\w+)\s*[=!]~?"/g)].map(([, label = ""]) => label);
  const templates = [...texts.matchAll(/\{\{\s*(?:\$labels\.)?(\w+)\s*\}\}/g)].map(([, label = ""]) => label);
  for (const label of [...lists, ...selectors, ...templates])
    expect([...labels], `${where}: ${label}`).toContain(label);
}

test.each(rules)("alert $alert uses metrics that exist, and says what to do", ({ alert, expr, annotations }) => {
  expectKnown(expr, Object.values(annotations).join(" "), alert);
  expect(Object.keys(annotations)).toEqual(["summary", "action"]);
});

test("every panel of the dashboard uses metrics that exist", () => {
  const targets = panels.flatMap(({ title, targets: own = [] }) => own.map((target) => ({ title, ...target })));
  expect(targets.length).toBeGreaterThan(20);
  for (const { title, expr, legendFormat } of targets) expectKnown(expr, legendFormat, title);
});
