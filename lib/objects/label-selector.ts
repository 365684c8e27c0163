/**
 * Label selectors in kubectl's syntax: requirements separated by commas, all of which must hold.
 *
 *   app=web   app==web   app!=web   app   !app   app in (web,api)   app notin (web,api)
 *
 * `!=` and `notin` also select objects without the label.
 */
import { AnantaError } from "../core/errors.js";

export type Labels = Readonly<Record<string, string>>;
export type LabelSelector = (labels: Labels) => boolean;

/** Maximum length of a selector. A Manager evaluates it for every object of a kind. */
const CHARACTERS_MAX = 1_024;
const KEY = String.raw`[A-Za-z0-9](?:[A-Za-z0-9_./-]*[A-Za-z0-9])?`;
const VALUE = String.raw`[A-Za-z0-9_.-]*`;
const IN_SET = new RegExp(String.raw`^(${KEY})\s+(in|notin)\s*\(([^()]*)\)$`);
const EQUALITY = new RegExp(String.raw`^(${KEY})\s*(==|=|!=)\s*(${VALUE})$`);
const EXISTS = new RegExp(String.raw`^(!?)\s*(${KEY})$`);
const ONE_VALUE = new RegExp(`^${VALUE}$`);

/** Selector of a request, in which an empty text selects everything. Throws INVALID_ARGUMENT. */
export function selectorOf(text: string): LabelSelector {
  if (text.length > CHARACTERS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `selector: ${text.length} characters; use at most ${CHARACTERS_MAX}`);
  const parsed = text === "" ? { selects: () => true } : parseSelector(text);
  if ("problem" in parsed) throw new AnantaError("INVALID_ARGUMENT", `selector: ${parsed.problem}`);
  return parsed.selects;
}

/** Parses a selector, or returns a problem that names its first invalid part. */
export function parseSelector(text: string): { readonly selects: LabelSelector } | { readonly problem: string } {
  const requirements: LabelSelector[] = [];
  // Commas within parentheses separate values.
  for (const part of text.split(/,(?![^()]*\))/).map((spaced) => spaced.trim())) {
    const holds = requirement(part);
    if (holds === null)
      return {
        problem: `"${part}" is not a requirement; write app=web, app!=web, app, !app, "app in (web,api)" or "app notin (web,api)"`,
      };
    requirements.push(holds);
  }
  return { selects: (labels) => requirements.every((holds) => holds(labels)) };
}

function requirement(part: string): LabelSelector | null {
  const inSet = IN_SET.exec(part);
  if (inSet !== null) {
    const [, key = "", operator, list = ""] = inSet;
    const values = new Set(list.split(",").map((value) => value.trim()));
    if ([...values].some((value) => !ONE_VALUE.test(value))) return null;
    return (labels) => (Object.hasOwn(labels, key) && values.has(labels[key] ?? "")) === (operator === "in");
  }
  const equality = EQUALITY.exec(part);
  if (equality !== null) {
    const [, key = "", operator, value] = equality;
    return (labels) => (Object.hasOwn(labels, key) && labels[key] === value) === (operator !== "!=");
  }
  const exists = EXISTS.exec(part);
  if (exists === null) return null;
  const [, not, key = ""] = exists;
  return (labels) => Object.hasOwn(labels, key) === (not === "");
}
