/** Runs one command of the report through `scripts/run.mjs`. The current folder is the repository's. */
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, openSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { stolenSeconds } from "../measure/machine.js";
import { wordsOf } from "./measurements.js";
import type { Outcome, Result } from "./records.js";

const LAUNCHER = join("scripts", "run.mjs");
/** Name of the report's namespaces, so that it leaves a lab of the user alone. */
const SITE = "perf";
/** These sites refuse to start beside the remains of an earlier one. */
const SITES = [SITE, `busy${SITE}`];
const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
/** Time in ms in which a command must remove its site after SIGTERM. */
const ENDING_MS = 60_000;

function removeSites(): void {
  for (const site of SITES.filter((name) => existsSync(join(".ananta", name))))
    spawnSync(process.execPath, [LAUNCHER, "lab", "down"], {
      env: { ...process.env, LAB_SITE: site },
      stdio: "ignore",
    });
}

/** Interprets the output of a command. `code`: its exit code; null if it took too long. */
export function readOutput(output: string, code: number | null): Pick<Outcome, "result" | "failure"> {
  const lines = output.split("\n");
  const json = lines.findLast((line) => /^RESULT \{.*\}$/.test(line))?.slice("RESULT ".length);
  const result = json === undefined ? null : (JSON.parse(json) as Result);
  if (code === null) return { result, failure: "it took too long" };
  if (code === 0) return { result, failure: result === null ? "it printed no RESULT" : null };
  return { result, failure: lines.find((line) => /^(ananta:|FAIL) /.test(line)) ?? `exit code ${code}` };
}

/**
 * The output goes straight to `log`, so this process sleeps meanwhile. After a signal, it waits for the command to
 * remove its site, and throws.
 */
export async function launch(command: string, log: string, limitMs: number): Promise<Outcome> {
  removeSites();
  const [startMs, stolenBefore, output] = [performance.now(), stolenSeconds(), openSync(log, "w")];
  const env = { ...process.env, LAB_SITE: SITE };
  const child = spawn(process.execPath, [LAUNCHER, ...wordsOf(command)], { env, stdio: ["ignore", output, output] });
  closeSync(output);
  const endedBy = new Set<"signal" | "limit">();
  const timers: NodeJS.Timeout[] = [];
  const end = (cause: "signal" | "limit"): void => {
    endedBy.add(cause);
    child.kill("SIGTERM");
    timers.push(setTimeout(() => child.kill("SIGKILL"), ENDING_MS));
  };
  const interrupt = (): void => end("signal");
  timers.push(setTimeout(() => end("limit"), limitMs));
  for (const signal of SIGNALS) process.on(signal, interrupt);
  const [code] = (await once(child, "exit")) as [number | null];
  for (const signal of SIGNALS) process.off(signal, interrupt);
  for (const timer of timers) clearTimeout(timer);
  const times = { seconds: (performance.now() - startMs) / 1_000, stolenSeconds: stolenSeconds() - stolenBefore };
  removeSites();
  if (endedBy.has("signal")) throw new Error("interrupted; the same command goes on from here");
  return { ...readOutput(readFileSync(log, "utf8"), endedBy.has("limit") ? null : (code ?? 1)), ...times };
}
