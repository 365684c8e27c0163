// `node scripts/run.mjs NAME [arguments]`: the launcher behind `npm start`, `npm run sim` and the others. It installs
// and builds what is missing, then runs the program. `--help` does not wait for a build where the text is at hand.
import { existsSync, readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { runNode } from "./child.mjs";
import { root, setupOrReport } from "./setup.mjs";

/**
 * `main`: the entry point; a .ts file runs from the sources. `usage`: the folder with the usage.txt that the program
 * itself shows too. `cwd`: default is the caller's folder.
 */
const PROGRAMS = {
  start: { main: "dist/fabric/main.js", usage: "sandbox" },
  sim: { main: "test/sim/main.ts", usage: "test/sim" },
  chaos: { main: "dist/test/chaos/main.js", usage: "test/chaos" },
  lab: { main: "dist/test/lab/main.js", usage: "test/lab", cwd: root },
  "lab kernels": { main: "dist/test/lab/kernels/main.js", cwd: root },
  "lab install": { main: "dist/test/lab/install/main.js", usage: "test/lab/install", cwd: root },
  "lab kubernetes": { main: "dist/test/lab/kubernetes/main.js", usage: "test/lab/kubernetes", cwd: root },
  "lab databases": { main: "dist/test/lab/databases/main.js", usage: "test/lab/databases", cwd: root },
  diagnosis: { main: "dist/test/lab/diagnosis/main.js", usage: "test/lab/diagnosis", cwd: root },
  "upgrade-test": { main: "dist/test/upgrade/main.js", usage: "test/upgrade" },
  interface: { main: "dist/test/released/main.js", usage: "test/released" },
  screenshot: { main: "test/screenshot/main.ts", usage: "test/screenshot", cwd: root },
  mutants: { main: "test/mutants/main.ts" },
};

const BENCHMARKS = readdirSync(join(root, "test", "bench")).flatMap((file) => /^([a-z]+)\.ts$/.exec(file)?.[1] ?? []);
const BENCH_USAGE = `Usage: npm run bench -- NAME [options]

test/bench/README.md describes each benchmark. "report" runs all, and prints the tables of the manual.
\`npm run bench -- NAME --help\` lists its options, once a first run or \`npm run build\` has installed the packages.

Benchmarks: ${BENCHMARKS.sort().join(", ")}
`;

const wantsHelp = (args) => args.includes("--help") || args.includes("-h");

function print(text) {
  process.stdout.write(text);
  return 0;
}

function refuse(problem) {
  process.stderr.write(`ananta: ${problem}\n`);
  return 2;
}

async function execute({ main, cwd }, args) {
  const loader = main.endsWith(".ts") ? ["--import", new URL("./run-ts.mjs", import.meta.url).href] : [];
  // fsync, file reads and DNS share libuv's default of 4 threads, and the database keeps some of them busy.
  const env = { UV_THREADPOOL_SIZE: process.env.UV_THREADPOOL_SIZE ?? "8" };
  return (await runNode(join(root, main), args, { cwd, env, nodeArgs: ["--enable-source-maps", ...loader] })).code;
}

async function launch(program, args) {
  if (wantsHelp(args) && program.usage) return print(readFileSync(join(root, program.usage, "usage.txt"), "utf8"));
  return (await setupOrReport()) ? execute(program, args) : process.exitCode;
}

function bench([name = "", ...args]) {
  const isKnown = BENCHMARKS.includes(name);
  if (wantsHelp([name, ...args])) {
    const hasPackages = existsSync(join(root, "node_modules", "rolldown"));
    return isKnown && hasPackages ? execute({ main: `test/bench/${name}.ts` }, ["--help"]) : print(BENCH_USAGE);
  }
  if (isKnown) return launch({ main: `dist/test/bench/${name}.js`, cwd: name === "report" ? root : undefined }, args);
  return refuse(`${name === "" ? "name a benchmark" : `there is no benchmark "${name}"`}: ${BENCHMARKS.join(", ")}`);
}

function run(words) {
  if (words[0] === "bench") return bench(words.slice(1));
  for (const count of [2, 1]) {
    const name = words.slice(0, count).join(" ");
    if (Object.hasOwn(PROGRAMS, name)) return launch(PROGRAMS[name], words.slice(count));
  }
  return refuse(`there is no program "${words[0] ?? ""}": bench, ${Object.keys(PROGRAMS).join(", ")}`);
}

process.exitCode = await run(process.argv.slice(2));
