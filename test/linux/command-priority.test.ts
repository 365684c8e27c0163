/** A command of a health check or of `onMove` does not inherit the priority that its unit gives the process. */
import { readFileSync, writeFileSync } from "node:fs";
import { getPriority, setPriority } from "node:os";
import { expect, onTestFinished, test } from "vitest";
import { type CommandEnd, commandRunner } from "../../lib/runtime/node/child-command.js";
import { isRoot } from "../kit/own-network.js";

const OOM_FILE = "/proc/self/oom_score_adj";

const run = (script: string): Promise<CommandEnd> =>
  new Promise((ended) => {
    commandRunner()({ title: "test", command: () => ({ argv: ["sh", "-c", script] }), variables: {}, ended });
  });

test.runIf(isRoot)("a command has the usual priority (needs root)", async () => {
  const before = getPriority();
  onTestFinished(() => setPriority(before));
  setPriority(-10);
  expect(await run("nice")).toEqual({ code: 0, reason: "0" });
});

test.runIf(isRoot)("the OOM killer does not spare a command (needs root)", async ({ skip }) => {
  const before = readFileSync(OOM_FILE, "latin1");
  try {
    writeFileSync(OOM_FILE, "-900");
  } catch {
    skip("it needs CAP_SYS_RESOURCE");
  }
  onTestFinished(() => writeFileSync(OOM_FILE, before));
  expect(await run(`cat ${OOM_FILE}`)).toEqual({ code: 0, reason: "0" });
});
