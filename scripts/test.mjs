// `npm test`: setup, unit tests, then the end-to-end tests one file at a time. A test file that does not load counts as
// one failure.
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runNode } from "./child.mjs";
import { root, setupOrReport } from "./setup.mjs";

const USAGE = `Usage: npm test [-- [options] [FILE...] [options of vitest]]

Runs the quick tests, or those whose path contains a FILE. It names each failure again at the end, and its last line is
"N passed, N failed".

  --slow           only the files in test/slow.ts, as \`npm run test:slow\`
  --all            the quick and the slow files
  --kernel         instead, the tests of the promises with the eBPF programs; without root, the exit code is 3
  --shuffle SEED   the files in another order
  -t PATTERN       only tests with this in their name; \`npx vitest --help\` lists the other options of vitest

ANANTA_TEST_SEED is the seed of random tests (default 1). ANANTA_TEST_TIMES names a file for the seconds of each file.
`;

const reporter = join(root, "scripts", "vitest-reporter.mjs");
const vitest = join(root, "node_modules", "vitest", "vitest.mjs");
const total = { passed: 0, failed: 0, skipped: 0 };
const failures = [];
let exitCode = 0;

const given = process.argv.slice(2);
if (given.includes("--help") || given.includes("-h")) {
  process.stdout.write(USAGE);
  process.exit(0);
}
const [, shuffleSeed] = given.includes("--shuffle") ? [...given.splice(given.indexOf("--shuffle"), 2), ""] : [];
if (shuffleSeed !== undefined && !/^\d+$/.test(shuffleSeed)) {
  process.stderr.write("ananta: --shuffle needs a whole number, the seed of the order\n");
  process.exit(2);
}
const order = shuffleSeed === undefined ? [] : ["--sequence.shuffle.files", `--sequence.seed=${shuffleSeed}`];
const passed = given.filter((argument) => !["--slow", "--all", "--kernel"].includes(argument));
const wantsAll = given.includes("--all") || passed.some((argument) => !argument.startsWith("-"));
/** Ends of the names of the projects in vitest.config.ts. */
const suffixes = given.includes("--slow") ? ["-slow"] : wantsAll ? ["", "-slow"] : [""];

const projectsOf = (...groups) => groups.flatMap((group) => suffixes.map((suffix) => `${group}${suffix}`));

if (given.includes("--kernel") && process.getuid?.() !== 0) {
  process.stderr.write("ananta: --kernel needs Linux and root\n");
  process.exit(3);
}

function recordTimes(times) {
  const lines = times.map(
    ({ seconds, file, project }) => `${seconds.toFixed(1).padStart(7)} s  ${file} (${project})\n`,
  );
  if (process.env.ANANTA_TEST_TIMES) appendFileSync(process.env.ANANTA_TEST_TIMES, lines.join(""));
}

async function runProjects(title, projects, extra) {
  const folder = mkdtempSync(join(tmpdir(), "ananta-test-"));
  const summary = join(folder, "summary.json");
  process.stderr.write(`[test] ${title} tests\n`);
  try {
    const args = [
      "run",
      ...projects.map((project) => `--project=${project}`),
      "--reporter=default",
      `--reporter=${reporter}`,
      "--passWithNoTests",
      ...order,
      ...extra,
    ];
    const result = await runNode(vitest, [...args, ...passed], {
      cwd: root,
      env: { ANANTA_TEST_SUMMARY: summary },
    });
    const counts = existsSync(summary)
      ? JSON.parse(readFileSync(summary, "utf8"))
      : { passed: 0, failed: 0, skipped: 0, failures: [], times: [] };
    if (result.code !== 0 && counts.failed === 0) {
      counts.failed = 1;
      counts.failures = [`${title} tests: vitest ended with code ${String(result.code)}, and no test failed`];
    }
    failures.push(...counts.failures);
    recordTimes(counts.times);
    for (const key of Object.keys(total)) total[key] += counts[key];
    if (result.code !== 0) exitCode = result.interrupted === undefined ? 1 : result.code;
    return result.interrupted === undefined;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

if (await setupOrReport()) {
  if (given.includes("--kernel")) await runProjects("kernel", ["kernel"], []);
  else if (await runProjects("unit", projectsOf("unit", "unit-shared"), []))
    await runProjects("e2e", projectsOf("e2e"), ["--no-file-parallelism"]);
} else {
  exitCode = Number(process.exitCode ?? 1);
  total.failed += 1;
}
if (total.passed + total.failed === 0) process.stderr.write(`ananta: no test has run for: ${given.join(" ")}\n`);
if (total.failed > 0 || total.passed === 0) exitCode ||= 1;
process.exitCode = exitCode;
for (const failure of failures) process.stdout.write(`FAIL  ${failure}\n`);
const skipped = total.skipped > 0 ? `, ${String(total.skipped)} skipped` : "";
process.stdout.write(`${String(total.passed)} passed, ${String(total.failed)} failed${skipped}\n`);
