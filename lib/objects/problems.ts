/**
 * Messages about invalid documents: what was found, and what would be right. The problem's `path` says where, so that
 * callers with a file can add line and column.
 */

import type { ErrorCode } from "../core/errors.js";
import { nearest } from "../core/nearest.js";

export interface Problem {
  /** Path within the document: "spec.rules[0].port"; "" is the document itself. */
  readonly path: string;
  /** Message such as "70000 is not a port; use 1 to 65535". */
  readonly message: string;
  /** True when the name of the field is wrong, not its value. */
  readonly isName?: true;
}

export interface RequestProblem {
  /** Index of the object in the request, from 0. */
  readonly object: number;
  /** Path such as "spec.rules[0].pool". */
  readonly path: string;
  readonly message: string;
  readonly code: ErrorCode;
}

/** Text such as "spec.rules[0].port: 70000 is not a port; use 1 to 65535". */
export const formatProblem = ({ path, message }: Problem): string => (path === "" ? message : `${path}: ${message}`);

export type PathKey = string | number;

/** Reports a problem at a path below the value that is being checked. */
export type Complain = (path: readonly PathKey[], message: string) => void;

/**
 * Converts ["spec", "rules", 0, "port"] to "spec.rules[0].port". Keys with other characters are quoted:
 * labels["a.b/c"].
 */
export function formatPath(keys: readonly PropertyKey[]): string {
  let path = "";
  for (const key of keys) {
    if (typeof key === "number") path += `[${key}]`;
    else if (/^[A-Za-z_][A-Za-z0-9_-]*$/.test(String(key))) path += path === "" ? String(key) : `.${String(key)}`;
    else path += `[${JSON.stringify(String(key))}]`;
  }
  return path;
}

/** Inverse of `formatPath`. The path ends before the first part that does not parse. */
export function parsePath(path: string): readonly PathKey[] {
  const keys: PathKey[] = [];
  const step = /\.?([A-Za-z_][A-Za-z0-9_-]*)|\[(\d+)\]|\[("(?:[^"\\]|\\.)*")\]/y;
  while (step.lastIndex < path.length) {
    const match = step.exec(path);
    if (match === null) break;
    if (match[1] !== undefined) keys.push(match[1]);
    else if (match[2] !== undefined) keys.push(Number(match[2]));
    else keys.push(JSON.parse(match[3] ?? '""') as string);
  }
  return keys;
}

const SHOWN_CHARACTERS_MAX = 60;

/** A value on one line, in a form that its author recognises. */
export function show(value: unknown): string {
  if (Array.isArray(value)) return "a list";
  if (value !== null && typeof value === "object") return "a mapping";
  const text = typeof value === "string" ? JSON.stringify(value) : String(value);
  return text.length <= SHOWN_CHARACTERS_MAX ? text : `${text.slice(0, SHOWN_CHARACTERS_MAX - 4)}..."`;
}

/** Message such as `"prot" is not a field here; did you mean "protocol"?`. */
export function unknownField(name: string, known: readonly string[]): string {
  const meant = nearest(name, known);
  const hint = meant === null ? `the fields are ${known.join(", ")}` : `did you mean "${meant}"?`;
  return `"${name}" is not a field here; ${hint}`;
}

/** Text such as "tcp, http or udp". */
export const alternatives = (words: readonly (string | number)[], conjunction = "or"): string =>
  words.length === 1 ? words.join() : `${words.slice(0, -1).join(", ")} ${conjunction} ${words.at(-1) ?? ""}`;
