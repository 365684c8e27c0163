/**
 * Runs checks, one after the other. Each prints one line with its duration; a failed one also prints what a person
 * needs to find the cause, and its logs are kept.
 *
 * Checks may share a site. The runner reads its state before the first check, as the baseline. After each check it ends
 * the check's programs, runs what the check has deferred, and waits until the site is at its baseline again. A check
 * that leaves a difference fails, and the next one gets a new site.
 */
import { keepEvidence } from "../kit/evidence.js";
import { until } from "../kit/until.js";
import { runDeferred, type Check } from "./checks/check.js";
import { CommandError, stopPrograms } from "./site/commands.js";
import { fallen, lastLines } from "./site/processes.js";

export interface SharedSite {
  /** Returns the reasons why no check can begin, whatever the baseline is. */
  problems(): Promise<readonly string[]>;
  /** Returns one line for each thing that a check could change, without counters, times or random names. */
  facts(): Promise<readonly string[]>;
  /** Removes the site, and makes a new one. */
  rebuild(): Promise<void>;
}

export interface RunOptions {
  readonly site?: SharedSite;
  /** True: the site is used after the run, so it is also rebuilt after the last check if necessary. */
  readonly siteStays?: boolean;
  /** Time in ms since the start of the process after which no check begins. */
  readonly untilMs?: number;
}

export interface Outcome {
  readonly passed: number;
  readonly failed: number;
}

const OUTPUT_LINES = 12;
const DIFFERENCES_SHOWN = 30;

const print = (line: string): void => void process.stdout.write(`${line}\n`);

const seconds = (ms: number): string => `${(ms / 1_000).toFixed(1)} s`;

export async function runChecks(checks: readonly Check[], options: RunOptions = {}): Promise<Outcome> {
  const { site, siteStays = false, untilMs = Infinity } = options;
  const baseline = site === undefined ? null : await Baseline.of(site);
  const outcome = { passed: 0, failed: 0 };
  for (const check of checks) {
    if (performance.now() > untilMs) {
      print(`--    ${check.title}: left out, the time is over`);
      continue;
    }
    await baseline?.restore();
    outcome[(await runCheck(check, baseline)) ? "passed" : "failed"]++;
  }
  if (siteStays) await baseline?.restore();
  return outcome;
}

/** Returns true if the check has passed. */
async function runCheck(check: Check, baseline: Baseline | null): Promise<boolean> {
  const errors: unknown[] = [];
  const hadFallen = new Set(fallen());
  const startMs = performance.now();
  const fail = (error: unknown): void => {
    const ended = fallen().filter((name) => !hadFallen.has(name));
    errors.push(error, ...ended.map((name) => `${name} has ended:\n${lastLines(name)}`));
  };
  const seen = await check.run().catch(fail);
  const endMs = performance.now();
  const keepLogs = () => keepEvidence([check.title, ...errors.flatMap(reasons)].join("\n"));
  const hasFailedItself = errors.length > 0;
  if (hasFailedItself) await keepLogs(); // before the undoing takes processes and pods away
  await stopPrograms();
  for (const cause of await runDeferred()) fail(new Error("the check could not undo a change", { cause }));
  if (check.usesUpSite === true) baseline?.giveUp();
  else await baseline?.verify().catch((caught: unknown) => errors.push(caught));
  if (!hasFailedItself && errors.length > 0) await keepLogs();
  const took = `(${seconds(endMs - startMs)}${baseline === null ? "" : ` + ${seconds(performance.now() - endMs)}`})`;
  print(errors.length === 0 ? `ok    ${check.title}: ${seen ?? ""}  ${took}` : `FAIL  ${check.title}  ${took}`);
  for (const line of errors.flatMap(reasons)) print(line.replaceAll(/^/gm, "        "));
  return errors.length === 0;
}

class Baseline {
  readonly #site: SharedSite;
  /** Null: the site cannot be used any more. */
  #facts: readonly string[] | null;

  private constructor(site: SharedSite, facts: readonly string[]) {
    this.#site = site;
    this.#facts = facts;
  }

  static async of(site: SharedSite): Promise<Baseline> {
    return new Baseline(site, await factsAtRest(site));
  }

  /** Waits until the site is at its baseline. Throws with the differences if it does not get there. */
  async verify(): Promise<void> {
    const facts = this.#facts ?? [];
    this.giveUp();
    await until("the site to be as it was before the check", async () =>
      expectSame(facts, await factsIfHealthy(this.#site)),
    );
    this.#facts = facts;
  }

  giveUp(): void {
    this.#facts = null;
  }

  async restore(): Promise<void> {
    if (this.#facts !== null) return;
    const startMs = performance.now();
    await this.#site.rebuild();
    this.#facts = await factsAtRest(this.#site);
    print(`--    the site was built again  (${seconds(performance.now() - startMs)})`);
  }
}

/** Waits until the site has no problem and two readings in a row are equal. A baseline has nothing transient. */
async function factsAtRest(site: SharedSite): Promise<readonly string[]> {
  let latest: readonly string[] | null = null;
  return until("the site to come to rest", async () => {
    const before = latest;
    latest = await factsIfHealthy(site);
    return before !== null && expectSame(before, latest) && latest;
  });
}

/** Asks for problems first, because the facts cost more to read. */
async function factsIfHealthy(site: SharedSite): Promise<readonly string[]> {
  const problems = await site.problems();
  if (problems.length > 0) throw new Error(problems.join("\n"));
  return site.facts();
}

function expectSame(before: readonly string[], facts: readonly string[]): true {
  const lines = [
    ...without(before, facts).map((line) => `- ${line}`),
    ...without(facts, before).map((line) => `+ ${line}`),
  ];
  if (lines.length === 0) return true;
  const more = lines.length > DIFFERENCES_SHOWN ? [`and ${lines.length - DIFFERENCES_SHOWN} more`] : [];
  throw new Error([...lines.slice(0, DIFFERENCES_SHOWN), ...more].join("\n"));
}

/** Each of `others` takes away one equal line, so that a second copy of a process is a difference. */
function without(lines: readonly string[], others: readonly string[]): readonly string[] {
  const counts = new Map<string, number>();
  for (const line of others) counts.set(line, (counts.get(line) ?? 0) + 1);
  return lines.filter((line) => {
    const count = counts.get(line) ?? 0;
    counts.set(line, count - 1);
    return count <= 0;
  });
}

/** Returns the message of an error and of its causes, with the command and the last lines that it printed. */
function reasons(caught: unknown): readonly string[] {
  if (!(caught instanceof Error)) return [String(caught)];
  const output = caught instanceof CommandError ? caught.output.split("\n").slice(-OUTPUT_LINES).join("\n") : "";
  const cause = caught.cause === undefined || caught.cause === null ? [] : reasons(caught.cause);
  return [caught.message, ...(output === "" ? [] : [output]), ...cause];
}
