/** Gives a process its own name in `ps`, `top` and `ss`, in place of "node". */
import { writeFileSync } from "node:fs";

/** Matches the path of a program's main.js, or of the `ananta-PROGRAM` link that npm creates. */
const PROGRAM = /(?:^|\/)(?:ananta-)?(manager|mux|agent)(?:\/main\.js)?$/;

export function nameProcess(): void {
  const [, path = "", ...words] = process.argv;
  const program = PROGRAM.exec(path)?.[1];
  if (program === undefined) return;
  const name = `ananta-${program}`;
  // The title keeps the arguments, because they distinguish several processes of one program.
  process.title = [name, ...words].join(" ");
  try {
    writeFileSync("/proc/self/comm", name); // otherwise the first 15 characters of the title
  } catch {
    // Only Linux has /proc/self/comm.
  }
}
