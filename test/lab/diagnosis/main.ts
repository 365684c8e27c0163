/**
 * `npm run diagnosis`. Exit codes: 0 at least nine of ten faults were named and nothing was blamed wrongly, 1
 * otherwise, 2 wrong arguments, 3 this machine cannot run the lab.
 */
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { createRandom, type Random } from "../../../lib/core/random.js";
import { keepEvidence, withEvidence } from "../../kit/evidence.js";
import { whyNot } from "../requirements.js";
import { stopPrograms } from "../site/commands.js";
import { FOLDER, vipOf } from "../site/plan.js";
import { down, up } from "../site/site.js";
import { type Fault, FAULTS, type Injected, SLOW_FAULT } from "./faults.js";
import { ask, type Said } from "./tool.js";

interface Row {
  readonly fault: string;
  readonly where: string;
  readonly said: string;
  readonly isNamed: boolean;
  /** The tool blamed another part of the path, or a service without a fault. */
  readonly isWrong: boolean;
}

const print = (line: string): void => void process.stdout.write(`${line}\n`);

/** Part of the faults that must be named. */
const NAMED_MIN = 0.9;

async function diagnose(fault: Fault, injected: Promise<Injected>, random: Random): Promise<Row> {
  const startMs = performance.now();
  const { where, command, healthy, repair } = await injected;
  const control = healthy[random.below(healthy.length)];
  const [said, other] = await Promise.all([
    ask(command),
    control === undefined ? null : ask(`scope tcp ${vipOf(control).ipv4} 80`),
  ]).finally(() => repaired(repair));
  const isNamed = said.causes.some((cause) => fault.causes.includes(cause));
  const isWrong = said.blamed !== "" && !fault.hops.includes(said.blamed);
  const isHealthyBlamed = other !== null && other.cause !== "";
  const isRight = isNamed && !isWrong && !isHealthyBlamed;
  if (!isRight) await keepEvidence(`${fault.name} (${where}): ananta ${command}: ${saidText(said)}`);
  const seconds = ((performance.now() - startMs) / 1_000).toFixed(1);
  print(`${isRight ? "ok  " : "FAIL"}  ${fault.name} (${where})  (${seconds} s)`);
  print(`        ananta ${command}: ${saidText(said)}`);
  if (isHealthyBlamed) print(`        the healthy service of ${control?.name ?? ""}: ${saidText(other)}`);
  return { fault: fault.name, where, said: said.causes.join(", "), isNamed, isWrong: isWrong || isHealthyBlamed };
}

/** A command may take too long on a busy machine. That says nothing about the answer before it. */
async function repaired(repair: Injected["repair"]): Promise<void> {
  try {
    await repair().catch(repair);
  } catch (caught) {
    print(`        the repair failed: ${caught instanceof Error ? caught.message : String(caught)}`);
  }
}

const saidText = ({ cause, blamed, text }: Said): string => (cause === "" ? `in order; ${text}` : `${blamed}: ${text}`);

async function run(faults: readonly Fault[], seed: number): Promise<boolean> {
  const random = createRandom(seed);
  print(`seed ${seed} (repeat the places with --seed ${seed})`);
  const slow = faults.includes(SLOW_FAULT) ? SLOW_FAULT.inject(random.fork()) : null;
  slow?.catch(() => undefined); // reported when it is awaited
  const rows: Row[] = [];
  for (const fault of faults) {
    const injected = fault === SLOW_FAULT && slow !== null ? slow : fault.inject(random);
    try {
      rows.push(await diagnose(fault, injected, random));
    } catch (caught) {
      await keepEvidence(new Error(fault.name, { cause: caught }));
      print(`FAIL  ${fault.name}: ${caught instanceof Error ? caught.message : String(caught)}`);
      rows.push({ fault: fault.name, where: "", said: "", isNamed: false, isWrong: false });
    }
    if (fault !== SLOW_FAULT) await stopPrograms();
  }
  const width = Math.max(...rows.map((row) => row.fault.length));
  print("");
  for (const row of rows)
    print(`${row.fault.padEnd(width)}  ${row.where.padEnd(28)}  ${row.isNamed ? "named" : "NOT NAMED"}  ${row.said}`);
  const named = rows.filter((row) => row.isNamed).length;
  const wronglyBlamed = rows.filter((row) => row.isWrong).length;
  print(`RESULT ${JSON.stringify({ faults: rows.length, named, wronglyBlamed })}`);
  return named >= rows.length * NAMED_MIN && wronglyBlamed === 0;
}

function problem(code: number, text: string): never {
  process.stderr.write(`ananta: ${text}\n`);
  process.exit(code);
}

function commandLine(): { readonly seed: number; readonly words: readonly string[] } {
  try {
    const { values, positionals } = parseArgs({ options: { seed: { type: "string" } }, allowPositionals: true });
    const seed = Number(values.seed ?? Date.now() % 1_000_000);
    if (!Number.isSafeInteger(seed) || seed < 0) problem(2, `--seed needs a whole number, not "${values.seed ?? ""}"`);
    return { seed, words: positionals };
  } catch (caught) {
    return problem(2, `${(caught as Error).message.split(". To specify")[0] ?? ""}; --help lists all options`);
  }
}

if (process.argv.includes("--help") || process.argv.includes("-h")) {
  process.stdout.write(readFileSync(new URL("usage.txt", import.meta.url), "utf8"));
  process.exit(0);
}
const { seed, words } = commandLine();
const chosen = [...FAULTS, SLOW_FAULT].filter(
  ({ name }) => words.length === 0 || words.some((word) => name.includes(word)),
);
if (chosen.length === 0) problem(2, `no fault has "${words.join('" or "')}" in its name`);
const obstacle = whyNot();
if (obstacle !== null) problem(3, obstacle);
try {
  const isGood = await withEvidence({ name: "diagnosis", folder: FOLDER, down }, async () => {
    await down();
    await up({ muxes: 2, managers: 1, wiring: "switch" });
    return run(chosen, seed);
  });
  process.exit(isGood ? 0 : 1);
} catch (caught) {
  problem(1, caught instanceof Error ? caught.message : String(caught));
}
