/** Releases before 0.5.0 run on the Node.js that their users have. On Node.js 26, a TLS client crashes some of them. */
import { spawnSync } from "node:child_process";
import { delimiter, join } from "node:path";

const MAJORS = /^v(20|22|24)\./;

/** Returns the first such Node.js on PATH. Throws if there is none. */
export function findOldNode(): string {
  const programs = (process.env["PATH"] ?? "").split(delimiter).map((folder) => join(folder, "node"));
  const found = programs.find((program) => MAJORS.test(String(spawnSync(program, ["--version"]).stdout)));
  if (found === undefined) throw new Error("the old releases need Node.js 20, 22 or 24; add one to the end of PATH");
  return found;
}
