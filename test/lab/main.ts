/**
 * `npm run lab`. Exit codes: 0 all checks passed, 1 some failed or the site did not start, 2 wrong arguments, 3 this
 * machine cannot run the lab.
 */
import { randomInt } from "node:crypto";
import { mkdirSync, readFileSync } from "node:fs";
import { createRandom } from "../../lib/core/random.js";
import { shuffled } from "../chaos/faults/fault.js";
import { withEvidence } from "../kit/evidence.js";
import { separateChecks, siteChecks } from "./checks/all.js";
import { times, type Check } from "./checks/check.js";
import { results } from "./checks/results.js";
import { parseOptions, type Options } from "./options.js";
import { missingPackages, whyNot } from "./requirements.js";
import { runChecks, type Outcome, type SharedSite } from "./runner.js";
import { CommandError } from "./site/commands.js";
import { FOLDER, inFolder, SITE } from "./site/plan.js";
import { connectionOfOperator } from "./site/site-file.js";
import { down, up } from "./site/site.js";
import { muxCount, siteSize, type Size } from "./site/size.js";
import { EMPTY_STATE, LAB_STATE } from "./site/state.js";

const say = (line: string): void => void process.stderr.write(`${line}\n`);

const print = (line: string): void => void process.stdout.write(`${line}\n`);

/** Numbers of random changes of the network. */
const CHANGES = { usual: 10, all: 200 };

/** Returns the checks that the options choose, and names those that would need `--all`. */
function chosenOf(checks: readonly Check[], { words, all, shuffle }: Options): readonly Check[] {
  const asked = checks.filter(({ title }) => words.length === 0 || words.some((word) => title.includes(word)));
  const chosen = asked.filter(({ onlyWithAll }) => all || onlyWithAll === undefined);
  for (const { title, onlyWithAll } of asked.filter((known) => !chosen.includes(known)))
    print(`--    ${title}: ${onlyWithAll ?? ""}, runs with --all`);
  return shuffle === null ? chosen : shuffled(createRandom(shuffle), chosen);
}

function chosenSeparate(options: Options): readonly Check[] {
  const { seed, changes, all } = options;
  const plan = { seed: seed ?? randomInt(1_000_000), count: changes ?? (all ? CHANGES.all : CHANGES.usual) };
  return chosenOf(separateChecks(plan), options);
}

const check = (checks: readonly Check[], site: SharedSite, { verb, minutes }: Options): Promise<Outcome> =>
  runChecks(checks, { site, siteStays: verb !== null, untilMs: minutes * 60_000 });

/** Returns a site that `make` creates. */
const siteOf = (make: () => unknown, state: Omit<SharedSite, "rebuild">): SharedSite => ({
  ...state,
  async rebuild() {
    await down();
    await make();
  },
});

const labSite = (size: Size): SharedSite => siteOf(() => upInTime(size), LAB_STATE);

const noSite = siteOf(() => mkdirSync(inFolder("logs"), { recursive: true }), EMPTY_STATE);

/** Prints the results. Returns true if checks have run and none has failed. */
function report(outcomes: readonly Outcome[]): boolean {
  const sum = (key: keyof Outcome): number => outcomes.reduce((total, outcome) => total + outcome[key], 0);
  const [passed, failed] = [sum("passed"), sum("failed")];
  for (const line of results.table()) print(line);
  print(`${passed} passed, ${failed} failed`);
  print(`RESULT ${JSON.stringify({ passed, failed, ...results.keys(), ...times })}`);
  return failed === 0 && passed > 0;
}

/** Builds the site, runs the checks, and removes it. */
async function checkAndRemove(checks: readonly Check[], site: SharedSite, options: Options): Promise<Outcome> {
  if (checks.length === 0) return { passed: 0, failed: 0 };
  await site.rebuild();
  const outcome = await check(checks, site, options);
  await down();
  return outcome;
}

const clientShell = (): string => `ip netns exec ${SITE}-client env ${connectionOfOperator()} bash`;

async function upInTime(size: Size): Promise<void> {
  const startMs = performance.now();
  await up(size);
  say(`[lab] the site serves, after ${((performance.now() - startMs) / 1_000).toFixed(0)} s`);
}

async function run(options: Options): Promise<boolean> {
  const size: Size = { muxes: options.muxes, managers: options.managers, wiring: "switch" };
  switch (options.verb) {
    case "packages":
      process.stdout.write(`${missingPackages().join(" ")}\n`);
      return true;
    case "up":
      await upInTime(size);
      say(`[lab] to use it, open a shell on its client, where npx ananta, curl and others work:\n${clientShell()}`);
      return true;
    case "check": {
      const checks = [...chosenOf(siteChecks(muxCount()), options), ...chosenSeparate(options)];
      return report([await check(checks, labSite(siteSize()), options)]);
    }
    case "down":
      await down();
      return true;
    case null:
      await down();
      // The site is gone before the other checks begin, so that it takes no processor time from them.
      return report([
        await checkAndRemove(chosenOf(siteChecks(options.muxes), options), labSite(size), options),
        await checkAndRemove(chosenSeparate(options), noSite, options),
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
try {
  const lab = { name: "lab", folder: FOLDER, ...(options.verb === null ? { down } : {}) };
  process.exit((await withEvidence(lab, () => run(options))) ? 0 : 1);
} catch (caught) {
  say(`ananta: ${caught instanceof Error ? caught.message : String(caught)}`);
  if (caught instanceof CommandError) say(caught.output);
  process.exit(1);
}
