/**
 * Encodes short texts as UTF-8 into shared blocks of memory. `TextEncoder.encode` allocates memory outside V8's heap
 * for each text, and V8 then collects garbage in the middle of a burst of messages.
 */

/** Size of a shared block. A retained text keeps its whole block in memory. */
const BLOCK_BYTES = 1 << 16;
/** Maximum length of a text in a shared block, in UTF-16 units. Each of them needs at most three bytes. */
const SHORT_MAX = 1_024;

const encoder = new TextEncoder();
let block = new Uint8Array(0);
let used = 0;

/** Encodes `text`. The result is a view into a block that other texts share, so do not use its whole `buffer`. */
export function utf8(text: string): Uint8Array {
  if (text.length > SHORT_MAX) return encoder.encode(text);
  if (used + text.length * 3 > block.length) {
    block = new Uint8Array(BLOCK_BYTES);
    used = 0;
  }
  const free = block.subarray(used);
  const { written } = encoder.encodeInto(text, free);
  used += written;
  return free.subarray(0, written);
}
