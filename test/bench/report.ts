/**
 * Measures all published figures on one machine and one commit, and prints the tables of the pages that show them. Exit
 * codes: 0 the selected measurements have succeeded, 1 one has failed or the run has ended early, 2 wrong arguments.
 */
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { print, progress } from "./measure/benchmark.js";
import { machineOf } from "./measure/machine.js";
import { takeParts } from "./measure/parts.js";
import { sumOf } from "./measure/statistics.js";
import { launch } from "./report/launch.js";
import { marked, withBlocks } from "./report/markdown.js";
import { MEASUREMENTS, type Name, NAMES } from "./report/measurements.js";
import { type Pages, pagesOf, QUICK_WARNING } from "./report/pages.js";
import { type Origin, type Outcome, Records } from "./report/records.js";

const FOLDER = join(".ananta", "report");
const FLAGS = ["--again", "--print", "--write", "--quick"] as const;
type Flag = (typeof FLAGS)[number];

const MINUTES = sumOf(NAMES.map((name) => MEASUREMENTS[name].minutes));
const rowOf = (name: Name): string =>
  `  ${name.padEnd(11)}${MEASUREMENTS[name].minutes.toFixed(1).padStart(4)}  ${MEASUREMENTS[name].command}`;

const USAGE = `Usage: npm run bench -- report [--only NAMES] [--again | --print] [--write | --quick]

Measures all figures of docs/reference/performance.md and the README, and prints their tables. It needs root and an
idle computer. ${FOLDER}/COMMIT/ keeps each result and log. A later run measures what is missing or has failed.

  --only NAMES     only these measurements
  --again          also those that have succeeded
  --print          measure nothing
  --write          write the tables into the pages, once all measurements have run
  --quick          only show that the benchmarks work, in about 15 minutes; leaves out those without a short form

Measurements, with their minutes on two cores; ${MINUTES} in all:
${NAMES.map(rowOf).join("\n")}`;

function end(code: number, problem: string): never {
  process.stderr.write(`ananta: ${problem}\n`);
  process.exit(code);
}

const git = (...args: readonly string[]): string => execFileSync("git", args, { encoding: "utf8" }).trim();

/** Throws if the sources differ from the commit. Pages may differ, because the report writes them. */
function currentCommit(): string {
  const changes = git("status", "--porcelain", "--", ".", ":!*.md");
  if (changes !== "") throw new Error(`the figures must be those of a commit, but files differ from it:\n${changes}`);
  return git("rev-parse", "--short=8", "HEAD");
}

async function measure({ commit, isQuick }: Origin, name: Name, log: string): Promise<Outcome> {
  const { command, quick, minutes } = MEASUREMENTS[name];
  const chosen = isQuick && quick !== null ? quick : command;
  progress(`${name}: npm run ${chosen} >${log}`);
  const outcome = await launch(chosen, log, (3 * minutes + 5) * 60_000);
  // Each command builds the sources as they are at its start.
  if (!isQuick && currentCommit() !== commit) throw new Error(`the sources are no longer those of ${commit}`);
  const verdict = outcome.failure === null ? "done" : `FAILED (${outcome.failure})`;
  progress(`${name}: ${verdict} after ${outcome.seconds.toFixed(0)} s`);
  return outcome;
}

/** Prints how each measurement went. Returns the names of those that have failed, or have left figures out. */
function printSummary(records: Records, { missing }: Pages, isQuick: boolean): readonly Name[] {
  return NAMES.filter((name) => {
    const record = records.get(name);
    if (record === null) {
      print(`${name.padEnd(11)}not measured`);
      return false;
    }
    const { seconds, stolenSeconds, attempts } = record;
    // A quick run leaves parts out.
    const lacking = isQuick ? [] : missing.filter((figure) => figure.startsWith(`${name}.`));
    const failure = record.failure ?? (lacking.length > 0 ? `no ${lacking.join(", ")}; --again repeats it` : null);
    const notes = [
      `${(seconds / 60).toFixed(1)} minutes`,
      ...(attempts > 1 ? [`attempt ${attempts}`] : []),
      ...(stolenSeconds >= 1 ? [`the hypervisor withheld ${stolenSeconds.toFixed(0)} s`] : []),
      ...(failure === null ? [] : [`FAILED: ${failure}; see ${records.logOf(name, attempts)}`]),
    ];
    print(`${name.padEnd(11)}${notes.join(", ")}`);
    return failure !== null;
  });
}

/** Writes all blocks or none, so that no figure of another commit stays below the name of this one. */
function write({ files }: Pages): void {
  const texts = [...files].map(([file, blocks]) => [file, withBlocks(readFileSync(file, "utf8"), blocks)] as const);
  for (const [file, text] of texts) writeFileSync(file, text);
}

async function report(names: readonly Name[], has: (flag: Flag) => boolean): Promise<boolean> {
  const isQuick = has("--quick");
  const commit = isQuick ? git("rev-parse", "--short=8", "HEAD") : currentCommit();
  const origin = { commit, machine: machineOf(tmpdir()), isQuick };
  const records = new Records(FOLDER, origin);
  const selected = names.filter((name) => !isQuick || MEASUREMENTS[name].quick !== null);
  if (!has("--print")) await records.complete(selected, (name, log) => measure(origin, name, log), has("--again"));

  const pages = pagesOf(origin, (name) => records.get(name)?.result ?? null);
  for (const blocks of pages.files.values()) for (const [name, block] of blocks) print(`${marked(name, block)}\n`);
  const failed = printSummary(records, pages, isQuick);
  const notMeasured = NAMES.filter((name) => records.get(name) === null);
  const isWritten = has("--write") && notMeasured.length === 0;
  if (isWritten) write(pages);
  if (has("--write"))
    print(isWritten ? "The pages are written." : "No page is written, because measurements are missing.");
  if (isQuick) print(QUICK_WARNING);
  const counts = { succeeded: NAMES.length - failed.length - notMeasured.length, missingFigures: pages.missing.length };
  print(`RESULT ${JSON.stringify({ ...origin, ...counts, failed, notMeasured, isWritten })}`);
  return !failed.some((name) => selected.includes(name)) && isWritten === has("--write");
}

const args = process.argv.slice(2);
const has = (flag: Flag): boolean => args.includes(flag);
if (args.includes("--help") || args.includes("-h")) {
  print(USAGE);
  process.exit(0);
}
const names = takeParts(args, NAMES);
if (typeof names === "string") end(2, names);
const wrong = args.find((arg) => !FLAGS.some((flag) => flag === arg));
if (wrong !== undefined) end(2, `unknown option ${wrong}; --help lists all`);
if (has("--quick") && has("--write")) end(2, "the figures of --quick mean nothing, so --write refuses them");
if (has("--again") && has("--print")) end(2, "--again measures, and --print does not; choose one");
try {
  process.exitCode = (await report(names as readonly Name[], has)) ? 0 : 1;
} catch (caught) {
  end(1, caught instanceof Error ? caught.message : String(caught));
}
