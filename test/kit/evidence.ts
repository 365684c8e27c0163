/**
 * Keeps the logs of a lab after a failure. Each failure gets a new folder below `$ANANTA_EVIDENCE`, which no later run
 * deletes. It has the reason in `failure.log`, and a copy of each log as it was then.
 */
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join, resolve } from "node:path";

export interface Lab {
  /** Beginning of the names of its folders of evidence. */
  readonly name: string;
  /** Its logs are the `*.log` files in this folder, and in the folders directly below. */
  readonly folder: string;
  /** Writes logs there that are no files yet, such as journals. */
  readonly collect?: () => Promise<unknown>;
  /** Removes the site at the end, however the run ends. Without it, the site stays. */
  readonly down?: () => Promise<unknown>;
}

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
/** LevelDB's files, which are data. */
const DATABASE_LOG = /^\d+\.log$/;
/** Lines of V8's report of a fatal error that say little: its frame, and all but the top of the native stack. */
const CRASH_FILLER = /^(#?\s*|\s*([5-9]|\d\d+): 0x.*)$/;

/** The lab that runs in this process. */
let current: Lab | null = null;
/** Never resolves. A run waits for it after a signal, because its further failures would only come from `down`. */
let interruption: Promise<never> | null = null;

/**
 * Runs a lab, and keeps its logs if `run` throws, an exception is not caught, or a signal ends the process. For a
 * failure after which it goes on, `run` calls `keepEvidence`.
 */
export async function withEvidence<Result>(lab: Lab, run: () => Promise<Result>): Promise<Result> {
  const interrupt = (signal: NodeJS.Signals): void => {
    if (interruption !== null) return;
    interruption = new Promise(() => undefined);
    void keep(lab, `ended by ${signal}`)
      .then(lab.down)
      .finally(() => process.exit(1));
  };
  const crash = (error: unknown): void => void keep(lab, error);
  current = lab;
  // First, because other listeners end the process at once and delete its folders.
  for (const signal of SIGNALS) process.prependListener(signal, interrupt);
  process.on("uncaughtExceptionMonitor", crash);
  try {
    return await run();
  } catch (caught) {
    await keepEvidence(caught);
    throw caught;
  } finally {
    await interruption;
    await lab.down?.();
    current = null;
    for (const signal of SIGNALS) process.off(signal, interrupt);
    process.off("uncaughtExceptionMonitor", crash);
  }
}

/** Keeps the logs of the lab that runs, if any, and prints their folder. */
export async function keepEvidence(reason: unknown): Promise<void> {
  await interruption;
  if (current !== null) await keep(current, reason);
}

/** Copies and prints before the first `await`, because the process may not live to see it. Never rejects. */
async function keep({ name, folder, collect }: Lab, reason: unknown): Promise<void> {
  try {
    const root = resolve(process.env["ANANTA_EVIDENCE"] || join(".ananta", "evidence"));
    mkdirSync(root, { recursive: true });
    const kept = mkdtempSync(join(root, `${name}-`));
    writeFileSync(join(kept, "failure.log"), `${reasonText(reason)}\n`);
    process.stderr.write(`the logs are in ${kept}\n`);
    copyLogs(folder, kept);
    if (collect === undefined) return;
    await collect().catch((caught: unknown) => writeFileSync(join(kept, "not-collected.log"), reasonText(caught)));
    copyLogs(folder, kept);
  } catch (caught) {
    process.stderr.write(`the logs cannot be kept: ${String(caught)}\n`);
  }
}

function reasonText(reason: unknown): string {
  if (!(reason instanceof Error)) return String(reason);
  return [reason.message, ...(reason.cause === undefined ? [] : [reasonText(reason.cause)])].join("\n");
}

function copyLogs(from: string, to: string): void {
  if (!existsSync(from)) return;
  const below = readdirSync(from, { withFileTypes: true }).flatMap((entry) => (entry.isDirectory() ? entry.name : []));
  for (const folder of ["", ...below]) {
    const prefix = /^(logs?)?$/.test(folder) ? "" : `${folder}-`;
    for (const file of readdirSync(join(from, folder))) {
      if (!file.endsWith(".log") || DATABASE_LOG.test(file)) continue;
      const log = join(from, folder, file);
      const found = statSync(log, { throwIfNoEntry: false });
      if (found?.isFile() === true && found.size > 0) copyFileSync(log, join(to, prefix + file));
    }
  }
}

/** Returns the last lines of a log. After a crash they begin above the native stack, where V8 names the reason. */
export function endOfLog(file: string, count = 12): string {
  if (!existsSync(file)) return "";
  const lines = readFileSync(file, "utf8").split("\n");
  return lines
    .filter((line) => !CRASH_FILLER.test(line))
    .slice(-count)
    .join("\n");
}
