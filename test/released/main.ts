/** `npm run interface`: prints the stable interface of this build, or records that of a release. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buildOf } from "../bench/measure/build-of.js";
import { Build } from "./build.js";
import { interfaceOf } from "./interface.js";
import { LEVEL_MODULES, levelLines, type LevelTables } from "./level-lines.js";
import { addToList } from "./lists.js";
import { NEWEST_RELEASE } from "./releases.js";

const ROOT = join(import.meta.dirname, "../../.."); // this file runs in dist/
/** Folders of dist/ without modules for other programs: tests, tools, and the joined programs. */
const NOT_MODULES = /^(bench|bundle|lab|test)\//;

function modulesOf(folder: string): readonly string[] {
  const files = readdirSync(join(folder, "dist"), { recursive: true, encoding: "utf8" });
  return files.filter((file) => file.endsWith(".js") && !NOT_MODULES.test(file)).map((file) => `dist/${file}`);
}

/** Runs a test of the checkout in `folder`, which writes its lines to the file that `variable` names. */
function recordedBy(folder: string, test: string, variable: string): readonly string[] {
  const work = mkdtempSync(join(tmpdir(), "ananta-record-"));
  const file = join(work, "lines");
  try {
    const vitest = [join("node_modules", "vitest", "vitest.mjs"), "run", test];
    execFileSync(process.execPath, vitest, {
      cwd: folder,
      env: { ...process.env, [variable]: file },
      stdio: "inherit",
    });
    if (!existsSync(file)) throw new Error(`${test} was skipped; it needs root and nft`);
    return readFileSync(file, "utf8").split("\n");
  } finally {
    rmSync(work, { recursive: true });
  }
}

/** Runs the build's own test, because the virtual site is a part of each commit. */
function outputsOf(folder: string): readonly string[] {
  const test = "test/released/outputs.test.ts";
  if (!existsSync(join(folder, test))) return []; // up to release 0.3.0
  return recordedBy(folder, test, "ANANTA_RECORD_OUTPUTS");
}

async function levelsOf(build: Build): Promise<readonly string[]> {
  const modules = await Promise.all(LEVEL_MODULES.map((path) => build.module<LevelTables>(`dist/${path}.js`)));
  return levelLines(Object.assign({}, ...modules) as LevelTables);
}

const [option, commit, ...rest] = process.argv.slice(2);
if (option === undefined) process.stdout.write(`${[...new Set(await interfaceOf(ROOT))].sort().join("\n")}\n`);
else if (option === "--record" && commit !== undefined && rest.length === 0) {
  const folder = buildOf(commit);
  addToList(ROOT, "interface", await interfaceOf(folder));
  addToList(ROOT, "modules", modulesOf(folder));
  addToList(ROOT, "outputs", outputsOf(folder));
  if (folder === buildOf(NEWEST_RELEASE.commit)) {
    addToList(ROOT, "levels", await levelsOf(new Build(folder)));
    addToList(ROOT, "kernel", recordedBy(ROOT, "test/linux/take-over.test.ts", "ANANTA_RECORD_KERNEL"));
  }
} else {
  process.stderr.write("ananta: the only option is --record COMMIT\n");
  process.exitCode = 2;
}
