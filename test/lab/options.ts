/** The arguments of `npm run lab`. */
import { MANAGERS_MAX, MUXES_MAX } from "./site/plan.js";

export interface Options {
  /** `null`: up, check and down in sequence. */
  readonly verb: "up" | "check" | "down" | "packages" | null;
  readonly muxes: number;
  readonly managers: number;
  /** True: runs slow checks too. */
  readonly all: boolean;
  /** No check begins later than this after the start of the command. */
  readonly minutes: number;
  /** Seed of the random changes of the network; null: a new one. */
  readonly seed: number | null;
  /** Number of these changes; null: that of `all`, or the usual one. */
  readonly changes: number | null;
  /** Seed of the order of the checks; null: the order of their list. */
  readonly shuffle: number | null;
  /** Runs only checks whose title contains one of these words. */
  readonly words: readonly string[];
}

const VERBS = ["up", "check", "down", "packages"] as const;

/** Least and greatest value of the options that take a number. */
const RANGES = new Map<string, readonly [number, number]>([
  ["--muxes", [2, MUXES_MAX]],
  ["--managers", [1, MANAGERS_MAX]],
  ["--seed", [0, 2 ** 32 - 1]],
  ["--shuffle", [0, 2 ** 32 - 1]],
  ["--changes", [1, 500]], // more would outlast the downloads
]);

export function parseOptions(args: readonly string[]): Options | { readonly problem: string } {
  let options: Options = {
    verb: null,
    muxes: 2,
    managers: MANAGERS_MAX,
    all: false,
    minutes: Infinity,
    seed: null,
    changes: null,
    shuffle: null,
    words: [],
  };
  for (let at = 0; at < args.length; at++) {
    const [name = "", inline] = (args[at] ?? "").split(/=(.*)/s);
    const verb = VERBS.find((known) => known === name);
    const range = RANGES.get(name);
    if (verb !== undefined && at === 0) options = { ...options, verb };
    else if (name === "--all") options = { ...options, all: true };
    else if (range !== undefined) {
      const [least, most] = range;
      const text = inline ?? args[++at] ?? "";
      const count = Number(text);
      if (!/^\d+$/.test(text) || count < least || count > most)
        return { problem: `${name} needs a whole number in ${least}..${most}, not "${text}"` };
      options = { ...options, [name.slice(2)]: count };
    } else if (name === "--minutes") {
      const text = inline ?? args[++at] ?? "";
      if (!/^[1-9]\d*$/.test(text)) return { problem: `--minutes needs a whole number above 0, not "${text}"` };
      options = { ...options, minutes: Number(text) };
    } else if (name.startsWith("-")) return { problem: `unknown option ${name}; --help lists all` };
    else options = { ...options, words: [...options.words, args[at] ?? ""] };
  }
  if (options.words.length > 0 && options.verb !== null && options.verb !== "check")
    return {
      problem: `${options.verb} takes no words; they choose checks, as in: npm run lab -- check ${options.words.join(" ")}`,
    };
  if (options.minutes !== Infinity && options.verb !== null)
    return { problem: `--minutes needs a lab that is removed afterwards; leave out "${options.verb}"` };
  const ofChecks = args.find((arg) => /^--(seed|changes|shuffle)/.test(arg));
  if (ofChecks !== undefined && options.verb !== null && options.verb !== "check")
    return { problem: `${options.verb} runs no checks; ${ofChecks.replace(/=.*/s, "")} belongs to check` };
  const size = args.find((arg) => /^--(muxes|managers)/.test(arg));
  if (size !== undefined && options.verb !== null && options.verb !== "up")
    return { problem: `${options.verb} uses the site as it is; ${size.replace(/=.*/s, "")} belongs to up` };
  return options;
}
