/** Parser of the arguments of `npm run upgrade-test`. */
import { NEWEST_RELEASE, type Release, RELEASES } from "../released/releases.js";

export interface Options {
  readonly seed: number;
  readonly portsFrom: number;
  /** Maximum number of processes of each role in the later steps. */
  readonly perRole: number;
  /** Releases to upgrade from, one after the other. */
  readonly releases: readonly Release[];
}

const BOUNDS: Readonly<Record<string, readonly [min: number, max: number]>> = {
  "--seed": [0, 0xffffffff],
  "--ports-from": [1_024, 32_000],
  "--per-role": [1, 5],
};

export function parseOptions(args: readonly string[], drawnSeed: number): Options | { readonly problem: string } {
  const numbers = new Map([
    ["--seed", drawnSeed],
    ["--ports-from", 26_000],
    ["--per-role", 5],
  ]);
  let releases = RELEASES;
  for (let at = 0; at < args.length; at++) {
    const [name = "", inline] = (args[at] ?? "").split(/=(.*)/s);
    const text = inline ?? args[++at] ?? "";
    if (name === "--from") {
      releases = text === "latest" ? [NEWEST_RELEASE] : RELEASES.filter(({ version }) => version === text);
      const versions = RELEASES.map(({ version }) => version).join(", ");
      if (releases.length === 0) return { problem: `--from needs one of ${versions} or latest, not "${text}"` };
      continue;
    }
    const [min, max] = BOUNDS[name] ?? [0, -1];
    if (max < 0) return { problem: `unknown option ${name}; --help lists all` };
    const value = Number(text);
    if (!/^[0-9]+$/.test(text) || value < min || value > max)
      return { problem: `${name} needs a whole number in ${min}..${max}, not "${text}"` };
    numbers.set(name, value);
  }
  const valueOf = (name: string): number => numbers.get(name) ?? 0;
  return { seed: valueOf("--seed"), portsFrom: valueOf("--ports-from"), perRole: valueOf("--per-role"), releases };
}
