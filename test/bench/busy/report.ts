/** The tables and the `RESULT` of `bench -- busy`. */
import { FAMILIES } from "../../lab/site/plan.js";
import { print } from "../measure/benchmark.js";
import { numberText, resultKey, resultNumber, sumOf } from "../measure/statistics.js";
import { printTable } from "../real/tables.js";
import { countOf, HARM_NAMES, HARMS, largest, skewPercent, type Call } from "./figures.js";
import type { Trial } from "./trial.js";
import type { Variant } from "./variant.js";

/** Number of wrongly listed connections of a trial that are printed. */
const LISTED_SHOWN = 3;

const harmCells = (calls: readonly Call[]): readonly string[] =>
  HARM_NAMES.map((harm) => numberText(countOf(calls, harm)));

/** Returns a row for each kind of traffic, family and outcome that had any harm. */
function harmRows({ variant, fault, calls }: Trial): readonly (readonly string[])[] {
  const harmed = calls.filter((call) => HARM_NAMES.some((harm) => HARMS[harm](call)));
  const groupOf = ({ kind, family, outcome }: Call): string => `${kind}, ${family}, ${outcome}`;
  return [...new Set(harmed.map(groupOf))].sort().map((group) => {
    const some = harmed.filter((call) => groupOf(call) === group).sort((a, b) => a.startMs - b.startMs);
    const began = [some[0]?.startMs ?? 0, largest(some, "startMs")].map((ms) => numberText(ms / 1_000, 1));
    const longestMs = Math.max(largest(some, "answerMs"), largest(some, "pauseMs"));
    return [`${variant.title}, ${fault}: ${group}`, ...harmCells(some), began.join(".."), numberText(longestMs)];
  });
}

export function printTrials(trials: readonly Trial[]): void {
  print();
  printTable([
    ["case", "calls", ...HARM_NAMES, "client's lag ms", ...FAMILIES.map((family) => `shares ${family}`), "listed"],
    ...trials.map(({ variant, fault, calls, shares, listed }) => [
      `${variant.title}, ${fault}`,
      numberText(calls.length),
      ...harmCells(calls),
      numberText(largest(calls, "lagMs")),
      ...shares.map((counts) => counts.join("/")),
      listed === null ? "-" : numberText(listed.length),
    ]),
  ]);
  const rows = trials.flatMap(harmRows);
  if (rows.length > 0) {
    print();
    printTable([["calls with harm", ...HARM_NAMES, "began at s", "longest wait ms"], ...rows]);
  }
  for (const { fault, listed } of trials)
    for (const connection of listed?.slice(0, LISTED_SHOWN) ?? []) print(`listed after ${fault}: ${connection}`);
}

/** Ananta's keys have no prefix. */
const keyOf = ({ name }: Variant, ...words: readonly string[]): string =>
  resultKey(...(name === "ananta" ? words : [name, ...words]));

/** The figures of a load balancer that did not run are null. */
export function resultOf(variants: readonly Variant[], all: readonly Trial[]): Record<string, number | null> {
  const result: Record<string, number | null> = {};
  for (const variant of variants) {
    const trials = all.filter((trial) => trial.variant === variant);
    const put = (key: string, figure: (trial: Trial) => number, combine = sumOf): void => {
      result[keyOf(variant, key)] = trials.length === 0 ? null : resultNumber(combine(trials.map(figure)));
    };
    const most = (values: readonly number[]): number => Math.max(...values);
    for (const harm of HARM_NAMES) put(harm, ({ calls, killsServices }) => (killsServices ? 0 : countOf(calls, harm)));
    put("calls", ({ calls }) => calls.length);
    put("pauseMs", ({ calls }) => largest(calls.filter(HARMS.paused), "pauseMs"), most);
    put("lagMs", ({ calls }) => largest(calls, "lagMs"), most);
    put("shareSkewPercent", ({ shares }) => skewPercent(shares), most);
    if (variant.openConnections !== undefined) put("listedEnded", ({ listed }) => listed?.length ?? 0, most);
  }
  for (const { variant, fault, calls } of all) {
    result[keyOf(variant, fault, "calls")] = calls.length;
    for (const harm of HARM_NAMES) result[keyOf(variant, fault, harm)] = countOf(calls, harm);
  }
  for (const { variant, fault, calls } of all.filter(({ killsServices }) => killsServices))
    result[keyOf(variant, fault, "refused")] = calls.filter(({ outcome }) => outcome === "refused").length;
  return result;
}
