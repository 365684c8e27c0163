// `npm run package-test`: installs Ananta as its users do, from the archive of `npm pack` and from a git address, each
// into an empty folder. All four commands must run there, and so must a whole site and its demo.
//   archive | git    only one of the two
import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { runNode } from "./child.mjs";
import { root } from "./setup.mjs";

const COMMANDS = ["ananta", "ananta-manager", "ananta-mux", "ananta-agent", "ananta-kubernetes"];
/** First of 100 ports on loopback. */
const PORTS = 18_800;
const startedAt = performance.now();

const folder = mkdtempSync(join(tmpdir(), "ananta-package-"));
const say = (text) => {
  process.stderr.write(`[package-test ${((performance.now() - startedAt) / 1_000).toFixed(0)}s] ${text}\n`);
};

/** Returns what the command prints. Rejects if it fails. */
async function run(command, args, cwd) {
  // npm passes settings of this run, such as its prefix, to the scripts that it starts.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^npm_(?!config_cache)/i.test(name)));
  try {
    return (await promisify(execFile)(command, args, { cwd, env, maxBuffer: 2 ** 26 })).stdout;
  } catch (error) {
    throw new Error(`${[command, ...args].join(" ")}: ${error.message}\n${error.stdout ?? ""}`, { cause: error });
  }
}

/** Installs `source` into an empty folder, and returns the folder. */
async function install(name, source) {
  const empty = join(folder, name);
  mkdirSync(empty);
  await run("npm", ["install", "--no-audit", "--no-fund", "--prefer-offline", source], empty);
  for (const command of COMMANDS) {
    const help = await run(join(empty, "node_modules", ".bin", command), ["--help"], empty);
    if (!help.includes("Usage: ")) throw new Error(`${command} --help prints no usage:\n${help}`);
  }
  say(`${name}: installed, with ${COMMANDS.join(", ")}`);
  return empty;
}

/** The demo plays a whole site: it starts, kills and checks its processes. */
async function playDemo(installed) {
  const cli = join(installed, "node_modules", "ananta", "dist", "cli", "main.js");
  const args = ["start", "--demo", "--flows", "100", "--port-base", String(PORTS)];
  const { code, output } = await runNode(cli, args, { cwd: installed, capture: true });
  if (code !== 0) throw new Error(`ananta start --demo: exit code ${String(code)}\n${output}`);
  say(`the demo ran in ${installed}`);
}

async function fromArchive() {
  await run("npm", ["pack", "--pack-destination", folder], root);
  const archive = readdirSync(folder).find((name) => name.endsWith(".tgz"));
  await playDemo(await install("from-archive", join(folder, archive)));
}

/** Installs from a clone of its own, which has a branch, also if this checkout has none, and no built files. */
async function fromGit() {
  const clone = join(folder, "clone");
  await run("git", ["clone", "--quiet", root, clone], folder);
  await run("git", ["checkout", "--quiet", "-B", "main"], clone);
  await install("from-git", `git+file://${clone}`);
}

const sources = { archive: fromArchive, git: fromGit };
const [only] = process.argv.slice(2);
if (only !== undefined && !Object.hasOwn(sources, only)) {
  process.stderr.write(`ananta: "${only}" is neither "archive" nor "git"\n`);
  process.exit(2);
}
const chosen = only === undefined ? Object.values(sources) : [sources[only]];
const results = await Promise.allSettled(chosen.map((install) => install()));
rmSync(folder, { recursive: true, force: true });
for (const { reason } of results.filter(({ status }) => status === "rejected")) {
  process.stderr.write(`${reason instanceof Error ? reason.message : String(reason)}\n`);
  process.exitCode = 1;
}
