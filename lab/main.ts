/**
 * `npm run lab`. Exit codes: 0 all checks passed, 1 some failed or the site did not start, 2 wrong arguments, 3 this
 * machine cannot run the lab.
 */
import { readFileSync } from "node:fs";
import { checksFor } from "./checks/all.js";
import { runChecks } from "./checks/check.js";
import { results } from "./checks/results.js";
import { parseOptions, type Options } from "./options.js";
import { missingPackages, whyNot } from "./requirements.js";
import { CommandError } from "./site/commands.js";
import { SITE } from "./site/plan.js";
import { connectionOfOperator } from "./site/site-file.js";
import { down, downIfInterrupted, up } from "./site/site.js";
import { muxCount } from "./site/size.js";

const say = (line: string): void => void process.stderr.write(`${line}\n`);

async function check({ verb, words, all, minutes }: Options): Promise<boolean> {
  const asked = checksFor(muxCount()).filter(
    ({ title }) => words.length === 0 || words.some((word) => title.includes(word)),
  );
  const chosen = asked.filter(({ onlyWithAll }) => all || onlyWithAll === undefined);
  for (const { title, onlyWithAll } of asked.filter((known) => !chosen.includes(known)))
    process.stdout.write(`--    ${title}: ${onlyWithAll ?? ""}, runs with --all\n`);
  const { passed, failed } = await runChecks(chosen, {
    siteStays: verb !== null,
    idle: all,
    untilMs: minutes * 60_000,
  });
  for (const line of results.table()) process.stdout.write(`${line}\n`);
  process.stdout.write(`${passed} passed, ${failed} failed\n`);
  process.stdout.write(`RESULT ${JSON.stringify({ passed, failed, ...results.keys() })}\n`);
  return failed === 0 && chosen.length > 0;
}

const clientShell = (): string => `ip netns exec ${SITE}-client env ${connectionOfOperator()} bash`;

async function upInTime(options: Options): Promise<void> {
  const startMs = performance.now();
  await up(options);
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
      return check(options);
    case "down":
      await down();
      return true;
    case null:
      await down();
      try {
        await upInTime(options);
        return await check(options);
      } finally {
        await down();
      }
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
