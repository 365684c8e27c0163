/** The option `--only` of a benchmark that has named parts. */

/**
 * Removes `--only WORDS` from the arguments and returns the selected parts, or a string for an invalid word. A word
 * selects the part of that name, or else all parts whose names contain it.
 */
export function takeParts(args: string[], all: readonly string[]): readonly string[] | string {
  const at = args.findIndex((arg) => /^--only(=|$)/.test(arg));
  if (at < 0) return all;
  const next = args.findIndex((arg, index) => index > at && arg.startsWith("-"));
  const taken = args.splice(at, next < 0 ? args.length : next - at).join(" ");
  const words = taken.slice("--only".length).match(/[^\s,=]+/g) ?? [""];
  const partsOf = (word: string): readonly string[] =>
    all.includes(word) ? [word] : all.filter((part) => word !== "" && part.includes(word));
  const unknown = words.find((word) => partsOf(word).length === 0);
  if (unknown !== undefined) return `--only needs some of ${all.join(", ")}, not "${unknown}"`;
  return all.filter((part) => words.some((word) => partsOf(word).includes(part)));
}
