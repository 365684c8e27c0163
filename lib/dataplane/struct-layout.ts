/** Functions on the layouts of C structs in `kernel-layouts.ts`. */
import { assert } from "../core/assert.js";

/** Offsets of fields in bytes, and the size of the whole. */
export type StructLayout<Field extends string> = Readonly<Record<Field | "sizeof", number>>;

/** Offsets of fields in words of 32 bits, and the size of the whole. */
export type WordLayout<Field extends string> = Readonly<Record<Exclude<Field, "sizeof"> | "words", number>>;

export const WORD_BYTES = 4;

/** Converts a layout whose fields all begin at a word, for use with an `Int32Array`. */
export function inWords<Field extends string>(layout: StructLayout<Field>): WordLayout<Field> {
  const fields = Object.entries<number>(layout).map(([field, bytes]) => {
    assert(bytes % WORD_BYTES === 0, "each field begins at a word");
    return [field === "sizeof" ? "words" : field, bytes >> 2];
  });
  return Object.fromEntries(fields) as WordLayout<Field>;
}

/** Returns a struct with these values, each a word or several. */
export function structOf<Field extends string>(
  layout: StructLayout<Field>,
  values: Readonly<Record<Exclude<NoInfer<Field>, "sizeof">, number | readonly number[]>>,
): Uint32Array {
  const words = new Uint32Array(layout.sizeof / WORD_BYTES);
  for (const [field, value] of Object.entries<number | readonly number[]>(values))
    words.set([value].flat(), layout[field as Field] / WORD_BYTES);
  return words;
}
