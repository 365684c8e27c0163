/** Runs a script in a process whose system calls on chosen files fail. strace injects the errors into real calls. */
import { execFile, spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";

const ROOT = join(import.meta.dirname, "../..");

/** False where strace is missing or may not trace. Tests that need it are then skipped, and this says so. */
export const CAN_FAIL_CALLS = spawnSync("strace", ["-o", "/dev/null", "true"]).status === 0;
if (!CAN_FAIL_CALLS) process.stderr.write("skipped: tests with real read errors need strace\n");

export interface FailingCall {
  /** Names of system calls, or a regular expression after a slash. */
  readonly calls: string;
  readonly paths: readonly string[];
  /** Which of a thread's calls fail: "2" is the second one, "2+" also all later ones. */
  readonly when: string;
  /** Default: the error EIO. */
  readonly effect?: string;
}

/** Expression for a script that imports a module of the build, such as "lib/core/errors". */
export const built = (module: string): string =>
  `await import(${JSON.stringify(pathToFileURL(join(ROOT, "dist", `${module}.js`)))})`;

/** Returns what the script has printed, and the number of calls that failed. Node has one thread for files. */
export async function runFailing(script: string, { calls, paths, when, effect = "error=EIO" }: FailingCall) {
  const folder = mkdtempSync(join(tmpdir(), "ananta-trace-"));
  const trace = join(folder, "trace");
  const words = [
    ...["-f", "-o", trace, ...paths.flatMap((path) => ["-P", path])],
    ...["-e", `trace=${calls}`, "-e", `inject=${calls}:${effect}:when=${when}`],
    ...[process.execPath, "--input-type=module", "-e", script],
  ];
  const env = { ...process.env, UV_THREADPOOL_SIZE: "1", UV_USE_IO_URING: "0" };
  try {
    const printed = await new Promise<string>((resolve) => {
      execFile("strace", words, { env }, (_, out, err) => resolve(`${out}${err}`.trim()));
    });
    return { printed, failed: readFileSync(trace, "utf8").split("(INJECTED)").length - 1 };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
