/** Each case is a small lab in a process of its own, because it may end by a signal. */
import { execFile, spawnSync } from "node:child_process";
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { endOfLog } from "./evidence.js";

const base = mkdtempSync(join(tmpdir(), "ananta-evidence-"));
afterAll(() => rmSync(base, { recursive: true, force: true }));

const source = (path: string): string => JSON.stringify(new URL(path, import.meta.url).href);

/** Runs `body` in a lab that has written logs and data. `options` replace fields of the lab. */
async function runLab(body: string, options = "", root = mkdtempSync(join(base, "kept-"))) {
  const folder = mkdtempSync(join(base, "site-"));
  const script = `
    import { mkdirSync, rmSync, writeFileSync } from "node:fs";
    import { withEvidence } from ${source("evidence.ts")};
    import { atExit } from ${source("../bench/measure/cleanup.ts")};
    import { runChecks } from ${source("../lab/runner.ts")};
    import { defer } from ${source("../lab/checks/check.ts")};
    process.chdir(${JSON.stringify(folder)});
    for (const name of ["logs", "node1", "db"]) mkdirSync(name);
    for (const name of ["logs/mux.log", "node1/kubelet.log", "db/000003.log", "key.pem"]) writeFileSync(name, name);
    const folder = process.cwd();
    const down = async () => rmSync(folder, { recursive: true, force: true });
    const forEver = () => new Promise(() => setInterval(() => undefined, 1000));
    await withEvidence({ name: "small", folder, down, ${options} }, async () => { ${body} });`;
  const args = ["--import", new URL("../../scripts/run-ts.mjs", import.meta.url).href, "--input-type=module", "-e"];
  const { code, stderr } = await new Promise<{ code: unknown; stderr: string }>((resolve) => {
    const env = { ...process.env, ANANTA_EVIDENCE: root };
    execFile(process.execPath, [...args, script], { env }, (error, _, text) =>
      resolve({ code: error?.code ?? 0, stderr: text }),
    );
  });
  const printed = [...stderr.matchAll(/^the logs are in (.*)$/gm)].map(([, path = ""]) => path);
  return { code, stderr, root, printed, kept: printed.map(filesIn), isSiteLeft: existsSync(folder) };
}

const filesIn = (folder: string): Record<string, string> =>
  Object.fromEntries(readdirSync(folder).map((name) => [name, readFileSync(join(folder, name), "utf8")]));

const logsAfter = (reason: string) => ({
  "failure.log": `${reason}\n`,
  "mux.log": "logs/mux.log",
  "node1-kubelet.log": "node1/kubelet.log",
});

test("a failed setup leaves the logs and no site, and a later run that passes adds and deletes nothing", async () => {
  const failed = await runLab(`throw new Error("no start", { cause: new Error("no port") })`);
  expect(failed).toMatchObject({ code: 1, isSiteLeft: false, kept: [logsAfter("no start\nno port")] });
  expect(await runLab("", "", failed.root)).toMatchObject({ code: 0, isSiteLeft: false, kept: [] });
  expect(readdirSync(failed.root).map((name) => filesIn(join(failed.root, name)))).toEqual(failed.kept);
});

test("each failed check has a folder of its own, with the logs from before its changes were undone", async () => {
  const { kept } = await runLab(`await runChecks([
    { title: "first", run: async () => { defer(() => writeFileSync("logs/mux.log", "new")); throw new Error("lost"); } },
    { title: "second", run: async () => "" },
    { title: "third", run: async () => defer(() => { throw new Error("stuck"); }) },
  ])`);
  expect(kept).toEqual([
    logsAfter("first\nlost"),
    { ...logsAfter("third\nthe check could not undo a change\nstuck"), "mux.log": "new" },
  ]);
});

test("a signal leaves the logs, also those that must be collected, and then removes the site", async () => {
  const collect = `collect: async () => { await null; writeFileSync("logs/journal.log", "boot"); }`;
  expect(await runLab(`process.kill(process.pid, "SIGINT"); await forEver()`, collect)).toMatchObject({
    code: 1,
    isSiteLeft: false,
    kept: [{ ...logsAfter("ended by SIGINT"), "journal.log": "boot" }],
  });
});

test.each([
  ["ended by SIGTERM", `process.kill(process.pid, "SIGTERM")`],
  ["not caught", `void Promise.reject(new Error("not caught"))`],
])("the logs are kept although the end of the process deletes them: %s", async (reason, end) => {
  const { kept, isSiteLeft } = await runLab(`atExit(down); ${end}; await forEver()`);
  expect({ kept, isSiteLeft }).toEqual({ kept: [logsAfter(reason)], isSiteLeft: false });
});

test("trouble with the evidence hides neither the failure nor the other logs", async () => {
  const file = join(base, "no-folder");
  writeFileSync(file, "");
  const unwritable = await runLab(`throw new Error("no start")`, "", file);
  expect(unwritable.stderr).toMatch(/the logs cannot be kept.*Error: no start/s);
  expect(unwritable.isSiteLeft).toBe(false);
  const { kept } = await runLab(`throw new Error("no start")`, `collect: () => Promise.reject(new Error("no API"))`);
  expect(kept).toEqual([{ ...logsAfter("no start"), "not-collected.log": "no API" }]);
});

test("the end of the log of a crashed process has V8's reason, which stands above a long stack", () => {
  const crash = spawnSync(process.execPath, ["--max-old-space-size=8", "-e", "for (let a = []; ; ) a.push({})"]);
  const file = join(base, "crash.log");
  writeFileSync(file, crash.stderr);
  expect(crash.signal).not.toBeNull();
  expect(endOfLog(file, 8)).toContain("JavaScript heap out of memory");
});
