import { execFileSync } from "node:child_process";
import { relative } from "node:path";
import { fileURLToPath } from "node:url";

/** Asks Node which file of the package in `root` an import of `ananta/PATH` loads, for each path. */
export function resolveModules(root: string, paths: readonly string[]): readonly string[] {
  const script = "for (const path of process.argv.slice(1)) console.log(import.meta.resolve(`ananta/${path}`));";
  const args = ["--preserve-symlinks", "--input-type=module", "--eval", script, ...paths];
  const urls = execFileSync(process.execPath, args, { cwd: root, encoding: "utf8" }).trimEnd().split("\n");
  return urls.map((url) => relative(root, fileURLToPath(url)));
}
