/** Prints a table for each load, and at the end one with the goals. */
import { print } from "../measure/benchmark.js";
import { numberText, spreadText } from "../measure/statistics.js";
import { LOADS, type Load, type LoadName } from "./loads.js";
import { timingOf, type Timing } from "./rounds.js";
import type { Row } from "./rows.js";
import type { Samples, Series } from "./samples.js";
import type { Variant } from "./site.js";

type Column = readonly [title: string, cell: (series: Series) => string];

const NOT_MEASURED = "-";
const text = (value: number, digits = 0): string => (Number.isFinite(value) ? numberText(value, digits) : NOT_MEASURED);

function rateText(series: Series, digits: number): string {
  const spread = series.spread(({ perSecond }) => perSecond);
  return spread.runs === 0 ? NOT_MEASURED : spreadText(spread, digits);
}

const PACKET_COLUMNS: readonly Column[] = [
  ["packets %: MUX", (series) => text(100 * series.share("toMux", "atMux"), 1)],
  ["agent", (series) => text(100 * series.share("toAgent", "atHost"), 1)],
  ["headers", (series) => text(100 * series.share("tracked", "atHost"), 1)],
];

const columnsOf = ({ unit }: Load): readonly Column[] => [
  ["median [range]", (series) => rateText(series, unit === "GB" ? 2 : 0)],
  ["failed", (series) => text(series.sum("failed"))],
  ["p50 ms", (series) => text(series.median("p50Ms"), 2)],
  ["p99 ms", (series) => text(series.median("p99Ms"), 2)],
  ["resent", (series) => text(series.median("retransmissions"))],
  ["flood/s", (series) => text(series.median("floodPerSecond"))],
  unit === "GB"
    ? ["CPU s/GB", (series) => text(series.cpuPerUnit, 3)]
    : ["CPU us each", (series) => text(series.cpuPerUnit * 1e6, 1)],
  ["CPU %: MUX", (series) => text(100 * series.share("muxCpu", "seconds"))],
  ["agent", (series) => text(100 * series.share("agentCpu", "seconds"))],
  ...PACKET_COLUMNS,
  ["drops %: MUX", (series) => text(100 * series.share("muxDrops", "atMux"), 1)],
  ["agent", (series) => text(100 * series.share("agentDrops", "atHost"), 1)],
];

/** The first line has the titles. Columns without any value are left out. */
export function printTable(lines: readonly (readonly string[])[]): void {
  const widths = (lines[0] ?? []).map((_, at) => {
    const cells = lines.map((line) => line[at] ?? "");
    return cells.slice(1).every((cell) => cell === NOT_MEASURED) ? 0 : Math.max(...cells.map(({ length }) => length));
  });
  const padded = (cell: string, at: number): string => {
    const width = widths[at] ?? 0;
    if (width === 0) return "";
    return at === 0 ? cell.padEnd(width) : cell.padStart(width + 2);
  };
  for (const line of lines) print(line.map(padded).join(""));
}

export function printLoad(name: LoadName, variants: readonly Variant[], timing: Timing, samples: Samples): void {
  const load: Load = LOADS[name];
  const { rounds, seconds } = timingOf(load, timing);
  const columns = columnsOf(load);
  print(`\n${load.title}, ${rounds} x ${seconds} s`);
  printTable([
    ["way", ...columns.map(([title]) => title)],
    ...variants.map((variant) => [variant.title, ...columns.map(([, cell]) => cell(samples.of(name, variant.name)))]),
  ]);
}

export function printGoals(rows: readonly Row[], { seconds }: Timing, samples: Samples): void {
  const lines = rows
    .flatMap(({ figures }) => figures)
    .flatMap(({ line, value, digits }) => {
      if (line === undefined) return [];
      const packets = PACKET_COLUMNS.map(([, cell]) => cell(samples.of(line.load, line.variant ?? "kernel")));
      return [[line.title, text(value(samples, seconds), digits), line.goal, ...packets]];
    });
  if (lines.length === 0) return;
  print("\npackets %: left to the process by the kernel; headers: forwarded by the kernel, and then read by the agent");
  printTable([["Ananta", "measured", "goal", ...PACKET_COLUMNS.map(([title]) => title)], ...lines]);
}
