/**
 * `npm run lab -- install`. Exit codes: 0 all checks passed, 1 some failed, 2 wrong arguments, 3 this machine cannot
 * run the systems.
 */
import "./own-site.js";
import { mkdirSync, rmSync } from "node:fs";
import { withEvidence } from "../../kit/evidence.js";
import { times } from "../checks/check.js";
import { missingPackages, whyNot } from "../requirements.js";
import { runChecks } from "../runner.js";
import { CommandError } from "../site/commands.js";
import { FOLDER, inFolder, SITE } from "../site/plan.js";
import { LONG_CHECKS, SHORT_CHECKS } from "./checks/all.js";
import { fetchImage } from "./debian-image.js";
import { figures } from "./figures.js";
import type { PageCheck } from "./guides/kit.js";
import { removeLan, saveJournals, systemNamed, SYSTEMS } from "./lan.js";
import { debianPackage } from "./packages.js";
import { recordRelease } from "./record.js";
import { PACKAGES, whatKernelLacks } from "./requirements.js";
import { given, leaves, SHARED_SYSTEMS } from "./sites.js";

const VERBS = ["up", "check", "off", "boot", "down", "record", "packages"] as const;
const OPTIONS = ["--short", "--all"];

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const say = (line: string): void => void process.stderr.write(`[lab] ${line}\n`);

function end(code: number, problem: string): never {
  process.stderr.write(`ananta: ${problem}\n`);
  process.exit(code);
}

const args = process.argv.slice(2);
const verb = VERBS.find((known) => known === args[0]) ?? null;
const rest = args.slice(verb === null ? 0 : 1);
const words = rest.filter((word) => !OPTIONS.includes(word));

/** After a failure, the next check gets new systems. */
const withOwnFailure = (check: PageCheck): PageCheck => ({
  ...check,
  run: () =>
    check.run().catch((caught: unknown) => {
      leaves(null);
      throw caught;
    }),
});

function canRun({ title, needs = [] }: PageCheck): boolean {
  const missing = missingPackages(Object.fromEntries(needs.map((program) => [program, [program]])));
  if (missing.length > 0) print(`--    ${title}: NOT RUN without ${missing.join(", ")}`);
  return missing.length === 0;
}

async function prepare(): Promise<void> {
  mkdirSync(inFolder("logs"), { recursive: true });
  await fetchImage(say);
}

async function check(): Promise<boolean> {
  const checks = [...SHORT_CHECKS, ...(rest.includes("--short") ? [] : LONG_CHECKS)]
    .map(withOwnFailure)
    .filter(({ title }) => words.length === 0 || words.some((word) => title.includes(word)));
  if (checks.length === 0) end(2, `no check has ${words.join(" or ")} in its title`);
  await prepare();
  const { passed, failed } = await runChecks(checks.filter(canRun), { site: SHARED_SYSTEMS });
  print(`${passed} passed, ${failed} failed`);
  print(`RESULT ${JSON.stringify({ ...figures, ...times, passed, failed })}`);
  return failed === 0;
}

async function up(): Promise<void> {
  await prepare();
  leaves(null);
  const [file] = await Promise.all([debianPackage(), given("bare")]);
  leaves(null); // a person changes the systems
  for (const system of SYSTEMS) say(`${system.name} has ${system.receive(file)}; its shell: ${system.entrance}`);
  say(`the shell of the client: ip netns exec ${SITE}-client bash`);
}

async function record(): Promise<void> {
  await prepare();
  print(await recordRelease());
  await down();
}

async function power(wantsOn: boolean): Promise<void> {
  const system = rest.length === 1 ? systemNamed(rest[0] ?? "") : undefined;
  if (system === undefined) end(2, "name one system: web1, web2 or web3");
  if (system.isOn === wantsOn) end(1, `${system.name} is ${wantsOn ? "on" : "off"} already`);
  leaves(null);
  await (wantsOn ? system.boot() : system.switchOff());
}

async function down(): Promise<void> {
  leaves(null);
  await removeLan();
  rmSync(FOLDER, { recursive: true, force: true });
}

const LAB = { name: "install", folder: FOLDER, collect: saveJournals };

const checkAndRemove = (): Promise<boolean> => withEvidence({ ...LAB, down }, () => down().then(check));

const wrong = words.find((word) => word.startsWith("-"));
if (wrong !== undefined) end(2, `unknown option ${wrong}; --help lists all`);
if (rest.length > 0 && ["up", "down", "record", "packages"].includes(verb ?? "")) end(2, `${verb} takes no arguments`);
if (verb === "packages") {
  print(missingPackages(PACKAGES).join(" "));
  process.exit(0);
}
const problem = whyNot(PACKAGES, {}) ?? whatKernelLacks();
if (problem !== null) end(3, problem);
try {
  if (verb === null) process.exit((await checkAndRemove()) ? 0 : 1);
  if (verb === "check") process.exit((await withEvidence(LAB, check)) ? 0 : 1);
  await withEvidence(LAB, { up, down, record, off: () => power(false), boot: () => power(true) }[verb]);
  process.exit(0);
} catch (caught) {
  const { message, cause } = caught as Error;
  const details = caught instanceof CommandError ? caught.output : ((cause as Error | undefined)?.message ?? "");
  end(1, `${message}\n${details}`.trimEnd());
}
