/** On a busy machine, loading the modules takes so long that V8 is at work before `compile-early.ts` sets its flags. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { expect, test } from "vitest";

/**
 * Sets the flags after this many collections of V8's memory reducer, the first of which comes after 8 s. It then lives
 * beyond the reducer's next turn, which is due after 0.5 s.
 */
const lateStart = (collections: number): string => `
  import { constants, PerformanceObserver } from "node:perf_hooks";
  import { readFileSync } from "node:fs";
  globalThis.modules = Array.from({ length: 300_000 }, (_, at) => ({ at }));
  const source = readFileSync(new URL(${JSON.stringify(new URL("../../lib/runtime/node/compile-early.ts", import.meta.url))}));
  const alive = setInterval(() => undefined, 50);
  let left = ${collections};
  new PerformanceObserver(async (list) => {
    for (const { detail, startTime } of list.getEntries()) {
      if (detail.kind !== constants.NODE_PERFORMANCE_GC_MAJOR || startTime < 8_000 || --left !== 0) continue;
      await import("data:text/javascript," + encodeURIComponent(source));
      setTimeout(() => { console.log("alive"); clearInterval(alive); }, 1_500);
    }
  }).observe({ entryTypes: ["gc"] });`;

test.runIf(process.versions.node.startsWith("20.")).concurrent.each([1, 2])(
  "a process lives on if its flags are set after collection %i of the memory reducer",
  async (collections) => {
    const { stdout } = await promisify(execFile)(process.execPath, [
      "--input-type=module",
      "-e",
      lateStart(collections),
    ]);
    expect(stdout).toBe("alive\n");
  },
);
