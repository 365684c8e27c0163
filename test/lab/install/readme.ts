/** Reads the commands that the README gives for new servers, so that the checks type what a reader would. */
import { readFileSync } from "node:fs";

export interface Step {
  readonly server: string;
  readonly command: string;
}

const text = readFileSync("README.md", "utf8");
const block = /^```\n(web1\$ ananta init .*?)^```/ms.exec(text)?.[1];
if (block === undefined) throw new Error("README.md has no block of commands that begins with web1$ ananta init");
const lines = block.trimEnd().split("\n");

/** One step for each server that a line names: in its prompt, or in a comment such as "the same on web3". */
export const STEPS: readonly Step[] = lines.flatMap((line) => {
  const [, server, command = "", comment = ""] = /^(\w+)\$ ([^#]*)(.*)/.exec(line) ?? [];
  if (server === undefined) return [];
  const others = /the same on (.*)/.exec(comment)?.[1]?.match(/web\d/g) ?? [];
  return [server, ...others].map((name) => ({ server: name, command: command.trim() }));
});

/** The line that the last command prints. */
export const PROMISE = lines.at(-1) ?? "";
/** The address in that line. */
export const VIP = /http:\/\/([\d.]+)\//.exec(PROMISE)?.[1] ?? "";
