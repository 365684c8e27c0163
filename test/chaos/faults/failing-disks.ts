/**
 * Real system calls of a Manager fail with EIO, by strace. The process must exit, delete nothing, and vote again after
 * its next start. Without strace these faults have no effect, and the report says so.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, statSync } from "node:fs";
import { basename, join } from "node:path";
import type { Random } from "../../../lib/core/random.js";
import type { ChaosSite } from "../chaos-site.js";
import { type Fault, pick } from "./fault.js";
import { expectCaughtUp, REACTS_MS } from "./replicas.js";

/** Lets the calls fail until the process has ended, and returns their number. It may be paused until strace has it. */
async function failCalls(chaos: ChaosSite, name: string, calls: string, paths: readonly string[]): Promise<number> {
  const { processes, work, promises } = chaos;
  const pid = chaos.site.supervisor.list().find((child) => child.name === name)?.pid ?? null;
  if (pid === null) return 0;
  const words = ["-f", "-p", String(pid), "-e", `trace=${calls}`, "-e", `inject=${calls}:error=EIO`];
  processes.mayEnd(name, true);
  const strace = spawn("strace", [...words, ...paths.flatMap((path) => ["-P", path])], { stdio: "pipe" });
  let [printed, isOver] = ["", false];
  strace.stderr.on("data", (bytes: Buffer) => (printed += bytes.toString()));
  const ended = once(strace, "close")
    .catch(() => undefined)
    .finally(() => (isOver = true));
  await work.within(REACTS_MS, () => isOver || printed.includes("attached"));
  processes.resume(name);
  await work.within(REACTS_MS, () => isOver);
  strace.kill("SIGTERM"); // it then lets the process go
  await ended;
  const failed = printed.split("(INJECTED)").length - 1;
  if (failed > 0 && !(await work.within(REACTS_MS, () => !processes.runs(name))))
    promises.break("a Manager whose disk fails exits", `${name} runs after ${failed} errors of ${calls}`);
  processes.mayEnd(name, false);
  return failed;
}

const failingSyncs = (
  whose: string,
  choose: (chaos: ChaosSite, random: Random) => Promise<string | undefined>,
): Fault => ({
  name: `disk: syncs of ${whose} fail`,
  wide: true,
  async run(chaos, random) {
    const name = await choose(chaos, random);
    if (name === undefined) return null;
    const failed = await failCalls(chaos, name, "fsync,fdatasync", []);
    await expectCaughtUp(chaos, name, "a Manager votes again after a failed sync");
    return failed === 0 ? null : `${name}, ${failed} calls`;
  },
});

/** Files that every start reads: those of term and vote, and LevelDB's manifest and newest writes. */
const READ_AT_START = /^(hard-state|CURRENT$|MANIFEST-|\d+\.log$)/;

const failingReads: Fault = {
  name: "disk: reads of a starting Manager fail",
  wide: true,
  async run(chaos, random) {
    const { processes, promises } = chaos;
    const name = pick(random, chaos.managers);
    const folder = join(chaos.site.folder.path, name);
    const paths = (): readonly string[] =>
      readdirSync(folder, { recursive: true, encoding: "utf8" }).map((path) => join(folder, path));
    await processes.end(name);
    const files = paths()
      .filter((path) => !path.startsWith(join(folder, "history"))) // a Manager works without its histories
      .filter((path) => READ_AT_START.test(basename(path)) && statSync(path).size > 0);
    const file = pick(random, files.sort());
    processes.start(name);
    processes.pause(name);
    const failed = await failCalls(chaos, name, "read,pread64", [file]);
    await expectCaughtUp(chaos, name, "a Manager votes again after a failed read");
    const copy = paths().find((path) => basename(path).startsWith("damaged-"));
    if (copy !== undefined) promises.break("a failed read does not count as damage", copy);
    return failed === 0 ? null : `${name}, ${failed} calls on ${basename(file)}`;
  },
};

export const FAILING_DISK_FAULTS: readonly Fault[] = [
  failingSyncs("the leader", async (chaos) => (await chaos.leader())?.name),
  failingSyncs("any Manager", ({ managers }, random) => Promise.resolve(pick(random, managers))),
  failingReads,
];
