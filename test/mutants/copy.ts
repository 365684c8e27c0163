/**
 * A copy of the sources in a separate folder, into which one mistake at a time is inserted. The sources themselves
 * never change, and the product does not notice it.
 */
import { execFileSync, spawn } from "node:child_process";
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { planted, type Mutant, type Program } from "./mutant.js";
import { buildsOf, outputsOf, REFUSAL, verify } from "./programs.js";

export type RunResult =
  | { readonly killed: false }
  | {
      readonly killed: true;
      readonly by: string;
      /** Number of simulated worlds that were needed; 0 when a test was enough. */
      readonly seeds: number;
      /** Violated invariant, or name of the failed test. */
      readonly saying: string;
    };

interface Ended {
  /** Null: it did not end in time and was killed. */
  readonly code: number | null;
  readonly output: string;
}

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const GENERATED = join("proto", "gen");
/**
 * Time limit in ms, because a mistake may cause an endless loop. A world takes a second or two, a test file up to half
 * a minute.
 */
const TEST_MS = 600_000;
const WORLD_MS = 60_000;
const SAYING_MAX = 140;

export class Copy {
  readonly #folder: string;
  #running: { readonly kill: () => void } | null = null;

  private constructor(folder: string) {
    this.#folder = folder;
  }

  static make(): Promise<Copy> {
    const folder = mkdtempSync(join(tmpdir(), "ananta-mutants-"));
    const files = execFileSync("git", ["ls-files", "-z", "--cached", "--others", "--exclude-standard"], {
      cwd: ROOT,
      encoding: "utf8",
    });
    for (const file of files.split("\0"))
      if (file !== "" && existsSync(join(ROOT, file))) cpSync(join(ROOT, file), join(folder, file));
    // The first test would generate this code again, which takes seconds.
    if (existsSync(join(ROOT, GENERATED))) cpSync(join(ROOT, GENERATED), join(folder, GENERATED), { recursive: true });
    symlinkSync(join(ROOT, "node_modules"), join(folder, "node_modules"));
    return Promise.resolve(new Copy(folder));
  }

  remove(): void {
    this.#running?.kill();
    rmSync(this.#folder, { recursive: true, force: true });
  }

  /** Throws if the mistake cannot be judged: its text is gone, or the compiler or the kernel refuses it. */
  async judge(mutant: Mutant, seeds: number): Promise<RunResult> {
    const { file, program } = mutant;
    const changed = [file, ...(program === undefined ? [] : outputsOf(program))].map((one) => join(this.#folder, one));
    const originals = new Map(changed.map((path) => [path, readFileSync(path)]));
    try {
      const path = join(this.#folder, file);
      writeFileSync(path, planted(mutant, readFileSync(path, "utf8")));
      if (program !== undefined) await this.#compile(program);
      for (const killer of mutant.killers) {
        const result = await this.ask([killer], seeds);
        if (result.killed) return result;
      }
      return { killed: false };
    } finally {
      for (const [path, bytes] of originals) writeFileSync(path, bytes);
    }
  }

  async #compile(program: Program): Promise<void> {
    // The script does nothing if its path has a symbolic link, as a temporary folder may.
    const { code, output } = await this.#run([join("scripts", "build-bpf.mjs"), ...buildsOf(program)], TEST_MS);
    if (code !== 0) throw new Error(`it does not compile: ${/error: .*/.exec(output)?.[0] ?? output.slice(-2_000)}`);
    await verify(this.#folder, program);
  }

  /** Runs all test files of the list together. */
  async ask(killers: Mutant["killers"], seeds: number): Promise<RunResult> {
    const tests = killers.filter((killer) => killer !== "sim");
    if (killers.includes("sim")) {
      const result = await this.#simulate(seeds);
      if (result.killed) return result;
    }
    return tests.length === 0 ? { killed: false } : this.#test(tests);
  }

  async #simulate(seeds: number): Promise<RunResult> {
    const loader = join(this.#folder, "scripts", "run-ts.mjs");
    const main = join(this.#folder, "test", "sim", "main.ts");
    const flags = ["--seeds", String(seeds), "--jobs", "1", "--stop-at-first"];
    const { code, output } = await this.#run(["--import", loader, main, ...flags], seeds * WORLD_MS);
    if (code === 0) return { killed: false };
    const told = /VIOLATION in world \d+ after \d+ ms: (.*)/.exec(output)?.[1];
    const asked = Number(/"seeds":(\d+)/.exec(output)?.[1] ?? 1);
    if (told !== undefined) return { killed: true, by: "simulator", seeds: asked, saying: cut(told) };
    if (code === null) return { killed: true, by: "simulator", seeds: asked, saying: "a world did not end" };
    const error = /^\s*(?:\w*Error.*)$/m.exec(output)?.[0] ?? `exit code ${code}`;
    return { killed: true, by: "simulator", seeds: asked, saying: cut(`a world ended the process: ${error.trim()}`) };
  }

  async #test(files: readonly string[]): Promise<RunResult> {
    const vitest = join(this.#folder, "node_modules", "vitest", "vitest.mjs");
    const { code, output } = await this.#run(
      // without timeouts: a slow test on a busy machine must not count as a killed mutant
      [vitest, "run", "--bail", "1", "--testTimeout", "0", "--hookTimeout", "0", ...files],
      files.length * TEST_MS,
    );
    if (code === 0) return { killed: false };
    const refusal = REFUSAL.exec(output);
    if (refusal !== null) throw new Error(refusal[0]);
    const failed = /FAIL\s+(?:\|?unit[\w-]*\|?\s+)?(\S+\.test\.ts)(?: > (.*))?/.exec(output);
    if (failed === null && code !== null)
      throw new Error(`${files.join(" ")} could not be run:\n${output.slice(-2_000)}`);
    const [, file = files.join(" "), name = code === null ? "did not end" : "could not be loaded"] = failed ?? [];
    return { killed: true, by: file, seeds: 0, saying: cut(name) };
  }

  #run(args: readonly string[], limitMs: number): Promise<Ended> {
    return new Promise((resolve, reject) => {
      const child = spawn(process.execPath, args, {
        cwd: this.#folder,
        detached: true, // so that its workers end with it
        env: { ...process.env, NO_COLOR: "1", FORCE_COLOR: "0", ANANTA_TEST_SEED: "1" },
        stdio: ["ignore", "pipe", "pipe"],
      });
      let output = "";
      const kill = (): void => {
        try {
          if (child.pid !== undefined) process.kill(-child.pid, "SIGKILL");
        } catch {
          // it has ended
        }
      };
      const late = AbortSignal.timeout(limitMs);
      late.addEventListener("abort", kill);
      this.#running = { kill };
      for (const stream of [child.stdout, child.stderr])
        stream.setEncoding("utf8").on("data", (text: string) => (output += text));
      child.on("error", reject);
      child.on("close", (code) => {
        late.removeEventListener("abort", kill);
        this.#running = null;
        resolve({ code: late.aborted ? null : (code ?? 1), output });
      });
    });
  }
}

const cut = (text: string): string => (text.length <= SAYING_MAX ? text : `${text.slice(0, SAYING_MAX - 3)}...`);
