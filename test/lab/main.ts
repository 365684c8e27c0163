/**
 * `npm run lab`. Exit codes: 0 all checks passed, 1 some failed or the site did not start, 2 wrong arguments, 3 this
 * machine cannot run the lab.
 */
import { randomInt } from "node:crypto";
import { cpSync, existsSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import { separateChecks, siteChecks } from "./checks/all.js";
import { runEndings, times, type Check } from "./checks/check.js";
import { results } from "./checks/results.js";
import { parseOptions, type Options } from "./options.js";
import { missingPackages, whyNot } from "./requirements.js";
import { runChecks, type Outcome } from "./runner.js";
import { CommandError } from "./site/commands.js";
import { FOLDER, inFolder, SITE } from "./site/plan.js";
import { connectionOfOperator } from "./site/site-file.js";
import { down, downIfInterrupted, up } from "./site/site.js";
import { muxCount } from "./site/size.js";

const say = (line: string): void => void process.stderr.write(`${line}\n`);

const print = (line: string): void => void process.stdout.write(`${line}\n`);

/** Numbers of random changes of the network. */
const CHANGES = { usual: 40, all: 200 };
/** Folder with the logs of the last run that failed. */
const KEPT_LOGS = `${FOLDER}-logs`;

/** Returns the checks that the options choose, and names those that would need `--all`. */
function chosenOf(checks: readonly Check[], { words, all }: Options): readonly Check[] {
  const asked = checks.filter(({ title }) => words.length === 0 || words.some((word) => title.includes(word)));
  const chosen = asked.filter(({ onlyWithAll }) => all || onlyWithAll === undefined);
  for (const { title, onlyWithAll } of asked.filter((known) => !chosen.includes(known)))
    print(`--    ${title}: ${onlyWithAll ?? ""}, runs with --all`);
  return chosen;
}

function chosenSeparate(options: Options): readonly Check[] {
  const { seed, changes, all } = options;
  const plan = { seed: seed ?? randomInt(1_000_000), count: changes ?? (all ? CHANGES.all : CHANGES.usual) };
  return chosenOf(separateChecks(plan), options);
}

async function check(checks: readonly Check[], { verb, minutes }: Options): Promise<Outcome> {
  const outcome = await runChecks(checks, { untilMs: minutes * 60_000 });
  if (verb !== null) await runEndings();
  return outcome;
}

/** Prints the results. Returns true if checks have run and none has failed. */
function report(outcomes: readonly Outcome[]): boolean {
  const sum = (key: keyof Outcome): number => outcomes.reduce((total, outcome) => total + outcome[key], 0);
  const [passed, failed] = [sum("passed"), sum("failed")];
  for (const line of results.table()) print(line);
  print(`${passed} passed, ${failed} failed`);
  print(`RESULT ${JSON.stringify({ passed, failed, ...results.keys(), ...times })}`);
  return failed === 0 && passed > 0;
}

/** Runs checks between `prepare` and `down`. The logs stay if something fails. */
async function checkAndRemove(checks: readonly Check[], options: Options, prepare: () => unknown): Promise<Outcome> {
  if (checks.length === 0) return { passed: 0, failed: 0 };
  let outcome: Outcome | null = null;
  try {
    await prepare();
    outcome = await check(checks, options);
    return outcome;
  } finally {
    if (outcome?.failed !== 0 && existsSync(inFolder("logs"))) {
      cpSync(inFolder("logs"), KEPT_LOGS, { recursive: true });
      say(`[lab] the logs are in ${KEPT_LOGS}`);
    }
    await down();
  }
}

const clientShell = (): string => `ip netns exec ${SITE}-client env ${connectionOfOperator()} bash`;

async function upInTime(options: Options): Promise<void> {
  const startMs = performance.now();
  await up({ muxes: options.muxes, managers: options.managers, wiring: "switch" });
  say(`[lab] the site serves, after ${((performance.now() - startMs) / 1_000).toFixed(0)} s`);
}

async function run(options: Options): Promise<boolean> {
  switch (options.verb) {
    case "packages":
      process.stdout.write(`${missingPackages().join(" ")}\n`);
      return true;
    case "up":
      await upInTime(options);
      say(`[lab] to use it, open a shell on its client, where npx ananta, curl and others work:\n${clientShell()}`);
      return true;
    case "check":
      return report([await check([...chosenOf(siteChecks(muxCount()), options), ...chosenSeparate(options)], options)]);
    case "down":
      await down();
      return true;
    case null:
      await down();
      rmSync(KEPT_LOGS, { recursive: true, force: true });
      // The site is gone before the other checks begin, so that it takes no processor time from them.
      return report([
        await checkAndRemove(chosenOf(siteChecks(options.muxes), options), options, () => upInTime(options)),
        await checkAndRemove(chosenSeparate(options), options, () => mkdirSync(inFolder("logs"), { recursive: true })),
      ]);
  }
}

const args = process.argv.slice(2);
const options = parseOptions(args);
if (args.includes("--help") || args.includes("-h")) {
  process.stdout.write(readFileSync(new URL("usage.txt", import.meta.url), "utf8"));
  process.exit(0);
}
if ("problem" in options) {
  say(`ananta: ${options.problem}`);
  process.exit(2);
}
const problem = options.verb === "packages" ? null : whyNot();
if (problem !== null) {
  say(`ananta: ${problem}`);
  process.exit(3);
}
if (options.verb === null) downIfInterrupted();
try {
  process.exit((await run(options)) ? 0 : 1);
} catch (caught) {
  say(`ananta: ${caught instanceof Error ? caught.message : String(caught)}`);
  if (caught instanceof CommandError) say(caught.output);
  process.exit(1);
}
