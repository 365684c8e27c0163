/**
 * Decodes the bytes of a text file. Editors and shells on Windows write a byte order mark or UTF-16. The mark, or the
 * zero bytes of ASCII characters in UTF-16, show the encoding (YAML 1.2 §5.2). The result has neither mark nor carriage
 * returns.
 */
export function decodeFileText(bytes: Uint8Array): string {
  return unifyLineEnds(new TextDecoder(encodingOf(bytes)).decode(bytes));
}

/** Replaces the line ends CR LF and CR by LF, so that line numbers are right. */
export function unifyLineEnds(text: string): string {
  // Convert in chunks, because a regex replacement holds about 50 bytes per match until it ends.
  const parts = text.includes("\r") ? (text.match(/[^]{1,65536}(?:(?<=\r)\n)?/g) ?? []) : [text];
  return parts.map((part) => part.split(/\r\n?/).join("\n")).join("");
}

/**
 * True for text that was decoded with the wrong encoding: correct text has neither zero bytes nor replacement
 * characters.
 */
export const isMisread = (text: string): boolean => /\0|\ufffd/.test(text.slice(0, SAMPLE_CHARACTERS));

const SAMPLE_CHARACTERS = 4_096;

function encodingOf([first, second]: Uint8Array): "utf-8" | "utf-16le" | "utf-16be" {
  if (first === 0xff && second === 0xfe) return "utf-16le";
  if (first === 0xfe && second === 0xff) return "utf-16be";
  if (first === 0 && second !== undefined && second !== 0) return "utf-16be";
  if (first !== 0 && second === 0) return "utf-16le";
  return "utf-8";
}
