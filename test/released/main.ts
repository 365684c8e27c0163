/** `npm run interface`: prints the stable interface of this build, or records that of a release. */
import { execFileSync } from "node:child_process";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { buildOf } from "../bench/measure/build-of.js";
import { interfaceOf } from "./interface.js";
import { addToList } from "./lists.js";

const ROOT = join(import.meta.dirname, "../../.."); // this file runs in dist/
/** Folders of dist/ without modules for other programs: tests, tools, and the joined programs. */
const NOT_MODULES = /^(bench|bundle|lab|test)\//;

function modulesOf(folder: string): readonly string[] {
  const files = readdirSync(join(folder, "dist"), { recursive: true, encoding: "utf8" });
  return files.filter((file) => file.endsWith(".js") && !NOT_MODULES.test(file)).map((file) => `dist/${file}`);
}

/** Runs the build's own test, because the virtual site is a part of each commit. */
function outputsOf(folder: string): readonly string[] {
  const test = "test/released/outputs.test.ts";
  if (!existsSync(join(folder, test))) return []; // up to release 0.3.0
  const file = join(folder, "outputs.txt");
  const vitest = [join("node_modules", "vitest", "vitest.mjs"), "run", test];
  const env = { ...process.env, ANANTA_RECORD_OUTPUTS: file };
  execFileSync(process.execPath, vitest, { cwd: folder, env, stdio: "inherit" });
  return readFileSync(file, "utf8").split("\n");
}

const [option, commit, ...rest] = process.argv.slice(2);
if (option === undefined) process.stdout.write(`${[...new Set(await interfaceOf(ROOT))].sort().join("\n")}\n`);
else if (option === "--record" && commit !== undefined && rest.length === 0) {
  const folder = buildOf(commit);
  addToList(ROOT, "interface", await interfaceOf(folder));
  addToList(ROOT, "modules", modulesOf(folder));
  addToList(ROOT, "outputs", outputsOf(folder));
} else {
  process.stderr.write("ananta: the only option is --record COMMIT\n");
  process.exitCode = 2;
}
