/**
 * Table without borders, as kubectl prints it: columns as wide as their widest cell and three spaces apart, without
 * trailing spaces. On a terminal that is too narrow for them they are two spaces apart.
 */

export type Style = "good" | "bad" | "dim" | "bold";
export type Cell = string | number | { readonly text: string; readonly style: Style };
export interface Paint {
  (style: Style, text: string): string;
  /** Width of the terminal in characters. Undefined or 0: unknown, or the output is not a terminal. */
  readonly columns?: number | undefined;
}

/** Returns a cell's text, with spaces for control characters: free text from operators could break the table. */
const textOf = (cell: Cell): string => {
  const text = typeof cell === "object" ? cell.text : String(cell);
  return text === "" ? "<none>" : text.replaceAll(/\p{Cc}+/gu, " ");
};

export interface Table {
  /** Returns lines with line ends. The header comes first unless `header` is false. */
  render(rows: readonly (readonly Cell[])[], options?: { readonly header?: boolean }): string;
}

/** Creates a table that keeps the widths of earlier calls, so that later rows stay aligned (`get --watch`). */
export function createTable(header: readonly string[], paint: Paint): Table {
  const widths = header.map((title) => title.length);
  const gap = (): string => {
    const width = widths.reduce((sum, one) => sum + one + 3, -3);
    return " ".repeat(width > (paint.columns || Infinity) ? 2 : 3);
  };
  const line = (cells: readonly Cell[]): string => {
    const padded = cells.map((cell, column) => {
      const text = textOf(cell);
      const painted = typeof cell === "object" ? paint(cell.style, text) : text;
      return column === cells.length - 1
        ? painted
        : painted + " ".repeat(Math.max(0, (widths[column] ?? 0) - text.length));
    });
    return `${padded.join(gap()).trimEnd()}\n`;
  };
  return {
    render: (rows, options = {}) => {
      for (const row of rows)
        row.forEach((cell, column) => (widths[column] = Math.max(widths[column] ?? 0, textOf(cell).length)));
      return (options.header === false ? "" : line(header)) + rows.map(line).join("");
    },
  };
}

/** Lines such as "Name:   web", with the values in one column. */
export function renderFields(fields: readonly (readonly [string, Cell])[], paint: Paint): string {
  const width = Math.max(...fields.map(([title]) => title.length)) + 1;
  return fields
    .map(([title, cell]) => {
      const text = textOf(cell);
      return `${`${title}:`.padEnd(width)}  ${typeof cell === "object" ? paint(cell.style, text) : text}\n`;
    })
    .join("");
}

export const indent = (text: string): string => text.replaceAll(/^(?=.)/gm, "  ");
