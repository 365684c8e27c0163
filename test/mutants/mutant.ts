/** An eBPF program that can get a mistake. */
export type Program = "mux" | "host" | "local";

/** An inserted mistake: one text of one source file is replaced by another. */
export interface Mutant {
  /** Short, unique name in kebab-case. */
  readonly name: string;
  readonly file: string;
  /** For a mistake in C: the program that is compiled with it. Others that include the file stay as they are. */
  readonly program?: Program;
  /** Text that must occur exactly once. */
  readonly find: string;
  readonly replace: string;
  /** Guarantee that the mistake breaks. */
  readonly breaks: string;
  /** Tests to run in this order until one finds it: "sim", or test files. */
  readonly killers: readonly ("sim" | `test/${string}.test.ts`)[];
}

/** Returns the source with the mistake. Throws when the text does not occur exactly once. */
export function planted({ name, file, find, replace }: Mutant, source: string): string {
  const at = source.indexOf(find);
  const again = at < 0 ? -1 : source.indexOf(find, at + 1);
  if (at < 0 || again >= 0)
    throw new Error(
      `mutant ${name}: what it replaces in ${file} is there ${at < 0 ? "no more" : "more than once"}; write it anew`,
    );
  return source.slice(0, at) + replace + source.slice(at + find.length);
}
