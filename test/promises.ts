/** The promises in the table of test/site/README.md, and the files that test them. */
import { readFileSync } from "node:fs";
import { posix } from "node:path";

export interface SitePromise {
  readonly text: string;
  /** Paths below test/ without ".test.ts", as in slow.ts. */
  readonly tests: readonly string[];
}

export function promisesIn(page: string): readonly SitePromise[] {
  const [, , ...rows] = page.split("\n").filter((line) => line.startsWith("|"));
  return rows.map((row) => {
    const [, text = "", links = ""] = row.split("|");
    const tests = [...links.matchAll(/\]\((.+?)\.test\.ts\)/g)].map(([, path = ""]) => posix.join("site", path));
    return { text: text.trim(), tests };
  });
}

export const PROMISES = promisesIn(readFileSync(new URL("site/README.md", import.meta.url), "utf8"));

/** Tests of promises that run no MUX process: the first has only Managers, the second only pipelines. */
const WITHOUT_MUX = ["site/managers", "dataplane/pool-changes"];

/** Tests that run a second time with the eBPF programs. */
export const WITH_KERNEL: readonly string[] = [...new Set(PROMISES.flatMap(({ tests }) => tests))].filter(
  (name) => !WITHOUT_MUX.includes(name),
);
