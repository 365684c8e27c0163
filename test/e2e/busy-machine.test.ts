/**
 * `npm start` beside processes that use all the processor time they get. They would starve all other tests, so this
 * one runs only when ANANTA_TEST_BUSY gives their number: 16 for two cores.
 */
import { spawn } from "node:child_process";
import { describe, expect, it, onTestFinished } from "vitest";
import { PORT_SPAN } from "../../sandbox/site.js";
import { freePortBlock } from "../bench/measure/ports.js";
import { Site } from "./embedded-site.js";

const BUSY = process.env["ANANTA_TEST_BUSY"];
const PORTS_FROM = 29_000;
const WATCHED_MS = 30_000;
/** A shell that spins for as long as its parent lives. */
const SPINNING = `while kill -0 ${process.pid}; do :; done`;

describe.runIf(BUSY !== undefined)(`npm start beside ${BUSY ?? "ANANTA_TEST_BUSY"} busy processes`, () => {
  // Linux divides the time between sessions first (sched(7), "autogroup").
  it.each([
    { where: "in its own session, where they starve the launcher", detached: false },
    { where: "in a session each, where they starve its children", detached: true },
  ])("comes up and stays healthy: $where", async ({ detached }) => {
    const busy = Array.from({ length: Number(BUSY) }, () =>
      spawn("sh", ["-c", SPINNING], { detached, stdio: "ignore" }),
    );
    const site = new Site((await freePortBlock(PORT_SPAN + 1, PORTS_FROM)) - 1);
    onTestFinished(async () => {
      for (const child of busy) child.kill("SIGKILL");
      await site.stop();
      site.removeData();
    });
    await site.untilHealthy();
    const outputBefore = site.output.length;

    const problems: string[] = [];
    for (const untilMs = performance.now() + WATCHED_MS; performance.now() < untilMs;) {
      const { code, stdout, stderr } = await site.anantaBeside("status");
      if (code !== 0) problems.push(/^Problems:.*/ms.exec(stdout)?.[0] ?? stdout + stderr);
    }
    const events = site.output.slice(outputBefore).split("\n");
    expect(problems, site.output).toEqual([]);
    expect(events.filter((line) => /withdraws|silent for the hold time| ended/.test(line))).toEqual([]);
  });
});
