/** Gives a process its own name in `ps`, `top` and `ss`, in place of "node". */
import { writeFileSync } from "node:fs";

/** The program as a module, or as the link that npm makes. */
const PROGRAM = /(?:^|\/)(?:ananta-)?(manager|mux|agent)(?:\/main\.js)?$/;

export function nameProcess(): void {
  const [, path = "", ...words] = process.argv;
  const program = PROGRAM.exec(path)?.[1];
  if (program === undefined) return;
  const name = `ananta-${program}`;
  // The arguments stay, because they tell the processes of one program apart.
  process.title = [name, ...words].join(" ");
  try {
    writeFileSync("/proc/self/comm", name); // otherwise the first 15 characters of the title
  } catch {
    // Only Linux has this second name.
  }
}
