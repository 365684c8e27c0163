/** `npm start` and others run their program with scripts/child.mjs, which leaves no process behind. */
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { expect, it } from "vitest";

const CHILD = new URL("../../scripts/child.mjs", import.meta.url).href;
const ENDLESS = "data:text/javascript,console.log(process.pid);setInterval(()=>{},1000)";
const PARENT = `import { runNode } from ${JSON.stringify(CHILD)};
await runNode("-e", ["import(" + JSON.stringify(${JSON.stringify(ENDLESS)}) + ")"]);`;

const isRunning = (pid: number): boolean => {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
};

it("ends the program when a SIGTERM ends npm's shell, which does not pass signals on", async () => {
  const shell = spawn("sh", ["-c", '"$0" --input-type=module -e "$1"; true', process.execPath, PARENT], {
    env: { ...process.env, npm_lifecycle_event: "start" },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [line] = (await once(createInterface({ input: shell.stdout }), "line")) as [string];
  const pid = Number(line);
  expect(isRunning(pid)).toBe(true);
  shell.kill("SIGTERM");
  await once(shell.stdout, "close"); // every process that could write to it has ended
  expect(isRunning(pid)).toBe(false);
});

it.runIf(existsSync("/proc/self/autogroup"))("gives the program's new session the niceness of its parent", () => {
  const program = 'console.log(require("node:fs").readFileSync("/proc/self/autogroup", "utf8"))';
  const parent = `import { runNode } from ${JSON.stringify(CHILD)}; await runNode("-e", [${JSON.stringify(program)}]);`;
  const output = execFileSync("nice", ["-n", "19", process.execPath, "--input-type=module", "-e", parent]);
  expect(String(output)).toContain(" nice 19\n");
});
