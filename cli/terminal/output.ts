/** Output formats (`-o`). JSON and YAML include apiVersion and kind, so that the objects can be applied again. */
import { Option } from "commander";
import { stringify } from "yaml";
import { API_VERSION } from "../../lib/objects/kinds.js";

export type Format = "table" | "wide" | "json" | "yaml" | "name";
export const FORMATS: readonly Format[] = ["table", "wide", "json", "yaml", "name"];

/** Creates the option `-o`. `alsoAccepted`: formats that the help omits, and for which the command prints the table. */
export function formatOption(formats: readonly Format[] = FORMATS, alsoAccepted: readonly Format[] = []): Option {
  const option = new Option("-o, --output <format>", "output format").choices(formats).default("table");
  const parse = option.parseArg!; // `choices` sets it
  return option.argParser((text, before: unknown) =>
    (alsoAccepted as readonly string[]).includes(text) ? text : parse(text, before),
  );
}

/** Log index and age of an answer. */
export interface ReadAt {
  readonly index: number;
  readonly ageMs: number;
}

export type Document = Readonly<Record<string, unknown>>;

export function listDocument(items: readonly Document[], read: ReadAt | null, stale: boolean): Document {
  const metadata = read === null ? {} : { index: read.index, ...(stale ? { stale: true, ageMs: read.ageMs } : {}) };
  return { apiVersion: API_VERSION, kind: "List", metadata, items };
}

export function serialize(document: Document, format: "json" | "yaml"): string {
  if (format === "json") return `${JSON.stringify(document, null, 2)}\n`;
  // YAML 1.1 parsers read no, on and 2026-05-01 as booleans and dates, so these strings are quoted.
  return stringify(document, { lineWidth: 0, aliasDuplicateObjects: false, compat: "yaml-1.1" });
}

/** Serializes a document of this kind. */
export const serializeAs = (kind: string, fields: object, format: "json" | "yaml"): string =>
  serialize({ apiVersion: API_VERSION, kind, ...fields }, format);

export const isStructured = (format: Format): format is "json" | "yaml" => format === "json" || format === "yaml";
