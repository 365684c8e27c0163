/** Parser of the arguments of `npm run chaos`. */
export interface Options {
  readonly minutes: number;
  readonly seed: number;
  /** Folder for the history and the pages. */
  readonly out: string;
  readonly portsFrom: number;
  /** Parts of the names of the faults to inject; none: all faults. */
  readonly only: readonly string[];
  /**
   * "slow": the faults of `faults/slow.ts` and `faults/misuse.ts`, too. "all": those, and those of operators, on
   * a site of joined servers. "soak": only the clients, and no fault. "kernel": the site and the faults of `kernel/`.
   */
  readonly mode: "faults" | "slow" | "all" | "soak" | "kernel";
}

const FLAGS = {
  faults: "--minutes",
  slow: "--slow --minutes",
  all: "--all --minutes",
  soak: "--soak",
  kernel: "--kernel --minutes",
};
/** The clients of `--kernel` hold all calls in memory, and the file of their downloads. */
const KERNEL_MINUTES_MAX = 60;
const NOT_ON_KERNEL = ["--slow", "--all", "--soak", "--ports-from"];

export const isChosen = ({ name }: { readonly name: string }, { only }: Options): boolean =>
  only.length === 0 || only.some((text) => name.includes(text));

export function seedLine({ seed, mode, minutes, only }: Options): string {
  const words = [FLAGS[mode], minutes, ...only.map((text) => `--only "${text}"`), "--seed", seed];
  return `seed ${seed} (the same faults again: npm run chaos -- ${words.join(" ")})`;
}

export function parseOptions(
  args: readonly string[],
  drawnSeed: number,
): Options | "help" | { readonly problem: string } {
  let options: Options = {
    minutes: 3,
    seed: drawnSeed,
    out: ".ananta/chaos",
    portsFrom: 24_000,
    only: [],
    mode: "faults",
  };
  for (let at = 0; at < args.length; at++) {
    const [name = "", inline] = (args[at] ?? "").split(/=(.*)/s);
    if (name === "--help" || name === "-h") return "help";
    if (name === "--slow" || name === "--all" || name === "--kernel") {
      const mode = name === "--kernel" ? "kernel" : args.includes("--all") ? "all" : "slow";
      options = { ...options, mode };
      continue;
    }
    if (!["--minutes", "--soak", "--seed", "--only", "--out", "--ports-from"].includes(name))
      return { problem: `unknown option ${name}; --help lists all` };
    const text = inline ?? args[++at] ?? "";
    const value = Number(text);
    if (name === "--out") {
      if (text === "") return { problem: "--out needs a folder, for example --out /tmp/chaos" };
      options = { ...options, out: text };
    } else if (name === "--only") {
      if (text === "") return { problem: '--only needs a part of a name, for example --only "a host"' };
      options = { ...options, only: [...options.only, text] };
    } else if (name === "--minutes" || name === "--soak") {
      if (!/^[0-9]+(\.[0-9]+)?$/.test(text) || value < 0.1 || value > 1_440)
        return { problem: `${name} needs a number in 0.1..1440, not "${text}"` };
      options = { ...options, minutes: value, mode: name === "--soak" ? "soak" : options.mode };
    } else {
      const [min, max] = name === "--seed" ? [0, 0xffffffff] : [1_024, 32_000];
      if (!/^[0-9]+$/.test(text) || value < min || value > max)
        return { problem: `${name} needs a whole number in ${min}..${max}, not "${text}"` };
      options = name === "--seed" ? { ...options, seed: value } : { ...options, portsFrom: value };
    }
  }
  const other = args.map((arg) => arg.replace(/=.*/s, "")).find((name) => NOT_ON_KERNEL.includes(name));
  if (args.includes("--kernel") && other !== undefined) return { problem: `--kernel does not go with ${other}` };
  if (options.mode === "kernel" && options.minutes > KERNEL_MINUTES_MAX)
    return { problem: `--kernel runs for at most ${KERNEL_MINUTES_MAX} minutes, not ${options.minutes}` };
  return options;
}
