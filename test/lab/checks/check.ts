/** Defines and runs checks. Each prints one line; a failed one also prints what a person needs to find the cause. */
import { CommandError, sleep, stopPrograms } from "../site/commands.js";
import { fallen, lastLines } from "../site/processes.js";

export interface Check {
  /** A sentence that says what the check shows. */
  readonly title: string;
  /** Reason why the check runs only with `--all`. */
  readonly onlyWithAll?: "takes minutes" | "needs an idle machine";
  /** Resolves with a short summary of the result. Throws if the title is not true. */
  run(): Promise<string>;
}

export interface Outcome {
  readonly passed: number;
  readonly failed: number;
}

/** Goals that the present check has missed. */
let missedGoals: string[] = [];

/**
 * Compares a time with its goal, and returns it for the check's line. Real time also shows how busy and how fast the
 * machine is. A missed goal is therefore only named, and fails the check with `--all`, which asks for an idle machine.
 */
export function timed(ms: number, goalMs: number): string {
  const took = `${Math.round(ms)} ms`;
  if (ms <= goalMs) return took;
  const missed = `${took} (goal: ${goalMs} ms)`;
  missedGoals.push(missed);
  return missed;
}

const print = (line: string): void => void process.stdout.write(`${line}\n`);

const endings: (() => Promise<unknown>)[] = [];

/** Runs `action` after the last check, to restore the site as `up` created it. A site that ends then needs none. */
export const atEnd = (action: () => Promise<unknown>): void => void endings.push(action);

interface RunOptions {
  readonly siteStays: boolean;
  /** True: a missed goal fails its check. */
  readonly idle: boolean;
  /** Time in ms since the start of the process after which no check begins. */
  readonly untilMs: number;
}

export async function runChecks(checks: readonly Check[], { siteStays, idle, untilMs }: RunOptions): Promise<Outcome> {
  let [passed, failed] = [0, 0];
  for (const check of checks) {
    const { title } = check;
    const startMs = performance.now();
    if (startMs > untilMs) {
      print(`--    ${title}: left out, the time is over`);
      continue;
    }
    const took = (): string => `(${((performance.now() - startMs) / 1_000).toFixed(1)} s)`;
    const hadFallen = new Set(fallen());
    missedGoals = [];
    try {
      const seen = await check.run();
      if (idle && missedGoals.length > 0) throw new Error(`too slow: ${seen}`);
      passed++;
      print(`ok    ${title}: ${seen}  ${took()}`);
    } catch (caught) {
      failed++;
      print(`FAIL  ${title}  ${took()}`);
      const ended = fallen().filter((name) => !hadFallen.has(name));
      for (const line of [...reasons(caught), ...ended.flatMap((name) => [`${name} has ended:`, lastLines(name)])])
        print(line.replaceAll(/^/gm, "        "));
    }
    await stopPrograms();
  }
  if (siteStays) for (const action of endings.splice(0)) await action();
  return { passed, failed };
}

const OUTPUT_LINES = 12;

/** Returns the message of an error and of its causes, with the command and the last lines that it printed. */
function reasons(caught: unknown): readonly string[] {
  if (!(caught instanceof Error)) return [String(caught)];
  const output = caught instanceof CommandError ? caught.output.split("\n").slice(-OUTPUT_LINES).join("\n") : "";
  const cause = caught.cause === undefined || caught.cause === null ? [] : reasons(caught.cause);
  return [caught.message, ...(output === "" ? [] : [output]), ...cause];
}

/** Throws `seen` if the condition is false. Otherwise returns it, for the check's line. */
export function expect(condition: boolean, seen: string): string {
  if (!condition) throw new Error(`seen: ${seen}`);
  return seen;
}

/** Waits until packets and counters in transit have arrived. */
export const settle = (): Promise<void> => sleep(300);
