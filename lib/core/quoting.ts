/** Puts a user's text into generated files and commands, so that it stays one value there. */
import { AnantaError } from "./errors.js";

/** Characters that end a line or a text in some language. */
export const CONTROL_CHARACTER = /\p{Cc}/u;

/** One word of a POSIX shell. */
export const shellWord = (text: string): string =>
  /^[\w%+,./:=@-]+$/.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`;

/**
 * One word of a systemd unit, where "%" begins a specifier (systemd.syntax(7)). Throws INVALID_ARGUMENT for control
 * characters, because lists of paths have no escapes for them.
 */
export function unitWord(text: string): string {
  if (CONTROL_CHARACTER.test(text))
    throw new AnantaError("INVALID_ARGUMENT", `${JSON.stringify(text)} cannot be written in a systemd unit`);
  const escaped = text.replaceAll("%", "%%");
  return /^[^\s"';\\]+$/.test(escaped) ? escaped : `"${escaped.replaceAll(/["\\]/g, String.raw`\$&`)}"`;
}

/** One argument of a command in a unit, where "$" begins a variable, too. */
export const unitArgument = (text: string): string => unitWord(text).replaceAll("$", "$$$$");

/** Quotes text for nftables. Null: it has a quote or control character, which cannot be escaped, or a "*" wildcard. */
export const nftString = (text: string): string | null =>
  /["*]/.test(text) || CONTROL_CHARACTER.test(text) ? null : `"${text}"`;
