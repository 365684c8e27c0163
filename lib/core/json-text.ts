/**
 * Finds offsets in JSON text (RFC 8259), which `JSON.parse` does not report: where a value ends, where its fields and
 * items begin, and where the first syntax error is. It builds no values.
 */

export type JsonScan =
  /** `end` is the offset behind the value. */
  { readonly end: number } | { readonly offset: number; readonly mistake: string };

/** Called with the path and offset of each list item and field name. `path` is valid only during the call. */
export type JsonVisitor = (path: readonly (string | number)[], offset: number) => void;

/** Maximum nesting. Settings and objects have less than ten levels. */
export const DEPTH_MAX = 64;
const SPACE = /[ \t\r\n]*/y;
const STRING = /"[^"\\\0-\x1f]*(?:\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4})[^"\\\0-\x1f]*){0,10000}"/y;
const LITERAL = /true|false|null|-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?/y;

/** Scans the value that begins at `start`, after any white space. */
export function scanJson(text: string, start: number, visit?: JsonVisitor): JsonScan {
  const path: (string | number)[] = [];
  let at = start;
  const take = (pattern: RegExp): boolean => {
    pattern.lastIndex = at;
    if (!pattern.test(text)) return false;
    at = pattern.lastIndex;
    return true;
  };
  const next = (): string | undefined => (take(SPACE) ? text[at] : undefined);
  const missing = (what: string): string => {
    if (at >= text.length) return `${what} is missing; is the file cut off?`;
    if (text[at] === "/" || text[at] === "#") return "JSON has no comments; remove it";
    return `${what} is missing`;
  };
  const string = (what: string): string | null => {
    if (take(STRING)) return null;
    return text[at] === '"' ? "this text has no closing quote, or a backslash that is not doubled" : missing(what);
  };
  /** This parser and those below return the syntax error at `at`, or null. */
  const value = (): string | null => {
    const first = next();
    if (first === "{" || first === "[") return collection(first === "{" ? "}" : "]");
    return take(LITERAL) ? null : string("a value, or the double quotes around it,");
  };
  const part = (isField: boolean, index: number): string | null => {
    const offset = at;
    const mistake = isField ? string("a name in double quotes") : null;
    if (mistake !== null) return mistake;
    path.push(isField && visit !== undefined ? (JSON.parse(text.slice(offset, at)) as string) : index);
    visit?.(path, offset);
    if (isField && next() !== ":") return missing("a colon");
    if (isField) at++;
    const inValue = value();
    path.pop();
    return inValue;
  };
  const collection = (close: string): string | null => {
    if (path.length >= DEPTH_MAX) return `more than ${DEPTH_MAX} levels are nested`;
    at++;
    for (let index = 0; next() !== close; index++) {
      const comma = at;
      if (index > 0 && text[at] !== ",") return missing(`a comma or ${close}`);
      if (index > 0) at++;
      if (next() === close) {
        at = comma;
        return "a comma after the last item; remove it";
      }
      const mistake = part(close === "}", index);
      if (mistake !== null) return mistake;
    }
    at++;
    return null;
  };
  const mistake = value();
  return mistake === null ? { end: at } : { offset: at, mistake };
}
