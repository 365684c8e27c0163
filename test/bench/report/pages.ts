/** The pages that publish figures, and their generated blocks. */
import { CONTROL_PLANE } from "./control-plane.js";
import { DATA_PATH, headlines } from "./data-path.js";
import { render } from "./markdown.js";
import type { Name } from "./measurements.js";
import type { Origin, Result } from "./records.js";

export const QUICK_WARNING = "This is a quick run. It shows that the benchmarks work, and its figures mean nothing.";

export interface Pages {
  /** The blocks of each file, by their names. */
  readonly files: ReadonlyMap<string, ReadonlyMap<string, string>>;
  /** Figures that the results lack, as "NAME.KEY". */
  readonly missing: readonly string[];
}

const originText = ({ commit, machine, isQuick }: Origin): string =>
  (isQuick ? `${QUICK_WARNING}\n` : "") +
  `All figures are of commit ${commit}, on one computer with virtual NICs:\n${machine}.`;

export function pagesOf(origin: Origin, resultOf: (name: Name) => Result | null): Pages {
  const sections = Object.entries({ ...DATA_PATH, ...CONTROL_PLANE }).map(([name, section]) => ({
    name,
    ...render(section, resultOf),
  }));
  const blocks = sections.map(({ name, commands, tables }) => [name, `${commands}\n\n${tables}`] as const);
  const readme = render(headlines, resultOf);
  return {
    files: new Map([
      ["docs/reference/performance.md", new Map([["origin", originText(origin)], ...blocks])],
      ["README.md", new Map([["headlines", readme.tables]])],
    ]),
    missing: [...new Set([...sections, readme].flatMap(({ missing }) => missing))],
  };
}
