/** Turns results into blocks of Markdown, and puts these between the markers of a page. */
import { numberText } from "../measure/statistics.js";
import { MEASUREMENTS, type Name } from "./measurements.js";
import type { Result } from "./records.js";

/** Returns a figure of one measurement by its key, or NaN. */
export type Figures = (key: string) => number;
/** The first row has the titles. */
export type Table = readonly (readonly string[])[];
/** The tables of one section of a page. */
export type Section = (figuresOf: (name: Name) => Figures) => readonly Table[];

export interface Rendered {
  readonly commands: string;
  readonly tables: string;
  /** Figures that the results lack, as "NAME.KEY". */
  readonly missing: readonly string[];
}

/** A figure that was not measured is a dash. */
export const text = (value: number, digits = 0): string => (Number.isFinite(value) ? numberText(value, digits) : "-");

const rowText = (cells: readonly string[]): string => `| ${cells.join(" | ")} |`;

const tableText = ([titles = [], ...rows]: Table): string =>
  [rowText(titles), `|${"---|".repeat(titles.length)}`, ...rows.map(rowText)].join("\n");

export function render(section: Section, resultOf: (name: Name) => Result | null): Rendered {
  const [used, missing] = [new Set<Name>(), new Set<string>()];
  const tables = section((name) => {
    const result = resultOf(name);
    used.add(name);
    return (key) => {
      const value = result?.[key] ?? null;
      if (value === null) missing.add(`${name}.${key}`);
      return value ?? Number.NaN;
    };
  });
  return {
    commands: ["```", ...[...used].map((name) => `npm run ${MEASUREMENTS[name].command}`), "```"].join("\n"),
    tables: tables.map(tableText).join("\n\n"),
    missing: [...missing],
  };
}

export const marked = (name: string, block: string): string => `<!-- report: ${name} -->\n\n${block}\n\n<!-- end -->`;

/** Replaces all that stands between the markers of each block. Throws if the page lacks a marker. */
export function withBlocks(page: string, blocks: ReadonlyMap<string, string>): string {
  let written = page;
  for (const [name, block] of blocks) {
    // A block ends at the next marker, so a lost one cannot make it swallow the following section.
    const place = new RegExp(`<!-- report: ${name} -->(?:(?!<!--)[^])*<!-- end -->`);
    if (!place.test(written)) throw new Error(`the markers of the block ${name} are missing`);
    written = written.replace(place, () => marked(name, block));
  }
  return written;
}
