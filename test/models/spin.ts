/** Runs Spin (Debian package `spin`) on the models of this folder. */
import { execFile, spawnSync } from "node:child_process";
import { cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

/** Chaos runs from the build, which has no copy of the models. */
export const MODELS = import.meta.dirname.replace(/\/dist(?=\/test\/models$)/, "");
export const needsSpin = "needs Spin and a C compiler";

let isInstalled: boolean | undefined;
export const hasSpin = (): boolean =>
  (isInstalled ??= ["spin", "gcc"].every((program) => spawnSync("sh", ["-c", `command -v ${program}`]).status === 0));

/** Spin writes its files into the working folder, so it gets a copy of the models. */
export async function inCopy<Result>(work: (folder: string) => Promise<Result>): Promise<Result> {
  const folder = await mkdtemp(join(tmpdir(), "ananta-model-"));
  try {
    await cp(MODELS, folder, { recursive: true, filter: (path) => !path.endsWith(".ts") });
    return await work(folder);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

export interface Search {
  readonly states: number;
  /** The claim that does not hold, or null. */
  readonly violated: string | null;
}

/** Searches all states of a model, or up to the first violation. `fault`: a macro that plants one. */
export const search = (model: string, fault?: string): Promise<Search> =>
  inCopy(async (cwd) => {
    const run = (program: string, ...words: string[]) => promisify(execFile)(program, words, { cwd });
    await run("spin", ...(fault === undefined ? [] : [`-D${fault}`]), "-a", `${model}.pml`);
    await run("gcc", "-w", "-DSAFETY", "-DNOFAIR", "-o", "pan", "pan.c");
    const { stdout } = await run("./pan", "-n", "-w20");
    const violated = /assertion violated (.*) \(at depth/.exec(stdout)?.[1] ?? null;
    const isComplete = stdout.includes("errors: 0") && !/too small|not completed/.test(stdout);
    if (violated === null && !isComplete) throw new Error(`the search of ${model} is not complete:\n${stdout}`);
    return { states: Number(/(\d+) states, stored/.exec(stdout)?.[1]), violated };
  });
