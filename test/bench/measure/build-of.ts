/** Builds of other commits, to run them beside this one. */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";

/** Builds the commit and returns the folder of the build. If that fails, the script says why, and the process ends. */
export function buildOf(commit: string): string {
  const script = fileURLToPath(new URL("../../../../scripts/old-commit.mjs", import.meta.url));
  const { status, stdout } = spawnSync(process.execPath, [script, commit], { stdio: ["ignore", "pipe", "inherit"] });
  return status === 0 ? stdout.toString() : process.exit(1);
}
