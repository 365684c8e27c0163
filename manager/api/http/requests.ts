/** [pure] Reads the parts of an HTTP request: query, body, deadline, and the conditions of a write. */
import { scanJson } from "../../../lib/core/json-text.js";
import { alternatives, show } from "../../../lib/objects/problems.js";
import { type HttpCall, HttpError } from "../../../lib/rpc/http.js";
import { DEFAULT_DEADLINE_MS } from "../../../lib/rpc/serving.js";
import type { FieldShape } from "../../../proto/gen/shapes.js";
import { fieldFromJson, fieldNamed, type Json, mistake } from "./json-messages.js";

/** Longest deadline in seconds. An idle connection is closed after 60 s. */
export const WAIT_SECONDS_MAX = 50;

type Headers = Pick<HttpCall, "header">;

interface Target {
  /** Host and port of a target in absolute form. It replaces the header Host (RFC 9112 §3.2.2). */
  readonly authority: string | undefined;
  /** Path with the escapes of unreserved characters decoded, because both forms mean the same (RFC 9110 §4.2.3). */
  readonly path: string;
  readonly query: string;
}

export function parseTarget(target: string): Target {
  const [, authority, escaped = "", query = ""] = /^(?:https?:\/\/([^/?]*))?([^?]*)\??(.*)$/is.exec(target) ?? [];
  const path = escaped.replaceAll(/%([\da-f]{2})/gi, (escape, digits: string) => {
    const character = String.fromCodePoint(Number.parseInt(digits, 16));
    return /[\w.~-]/.test(character) ? character : escape;
  });
  return { authority, path, query };
}

/** Values of the parameters by name. A list repeats its parameter, and a flag without a value is true. */
export function queryOf(text: string, parameters: readonly FieldShape[]): Json {
  const given = new URLSearchParams(text);
  const query: Json = {};
  for (const name of new Set(given.keys())) {
    const parameter = fieldNamed(parameters, name, ["query"]);
    const values = given.getAll(name).map((value) => valueOf(parameter.type, value));
    if (parameter.label !== "list" && values.length > 1) throw mistake(["query", name], "given twice");
    query[name] = fieldFromJson(parameter, parameter.label === "list" ? values : values[0], ["query", name]);
  }
  return query;
}

function valueOf(type: string, text: string): unknown {
  if (type === "bool" && /^(true|false|)$/i.test(text)) return text.toLowerCase() !== "false"; // Python writes "True"
  return (type === "double" || type === "float") && /^-?\d+(\.\d+)?$/.test(text) ? Number(text) : text;
}

/** Parses the JSON body. Requiring one of the `mediaTypes` blocks HTML forms, which cannot send them (CSRF). */
export function bodyOf(call: Pick<HttpCall, "header" | "body">, mediaTypes: readonly string[]): unknown {
  const [given = ""] = (call.header("content-type") ?? "").toLowerCase().split(";");
  if (!mediaTypes.includes(given.trim())) {
    const message = `Content-Type is ${show(given)}; send JSON as ${alternatives(mediaTypes)}, as curl --json does`;
    throw new HttpError(415, "INVALID_ARGUMENT", message);
  }
  const text = textOf(call.body);
  if (text.trim() === "") throw mistake(["body"], "empty; send JSON, at least {}");
  const scan = scanJson(text, 0); // also limits the depth, on which all recursion over the value relies
  if ("mistake" in scan) throw mistake(["body"], `at character ${scan.offset + 1}: ${scan.mistake}`);
  if (/[^ \t\r\n]/.test(text.slice(scan.end)))
    throw mistake(["body"], `more text follows character ${scan.end}; send one value`);
  return JSON.parse(text);
}

function textOf(bytes: Uint8Array): string {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    throw mistake(["body"], "not text in UTF-8");
  }
}

/** Deadline in ms, from `Prefer: wait=SECONDS`. Preferences that are not understood are ignored (RFC 7240). */
export function deadlineOf(call: Headers): number {
  const seconds = /(?:^|, *)wait=([1-9]\d*) *(?:,|$)/i.exec(call.header("prefer") ?? "")?.[1];
  return seconds === undefined ? DEFAULT_DEADLINE_MS : Math.min(WAIT_SECONDS_MAX, Number(seconds)) * 1_000;
}

export const etagOf = (generation: number): string => `"${generation}"`;

export const hasConditions = (call: Headers): boolean =>
  call.header("if-match") !== undefined || call.header("if-none-match") !== undefined;

const ENTITY_TAG = /(?:W\/)?"[^"]*"/g;

/** Returns the tags of a list, which may have empty elements (RFC 9110 §5.6.1); null: it is malformed. */
function entityTags(list: string): readonly string[] | null {
  const separators = list.split(ENTITY_TAG);
  const isList = /^[ \t,]*$/.test(separators.join("")) && separators.slice(1, -1).every((text) => text.includes(","));
  return isList ? list.match(ENTITY_TAG) : null;
}

/** Throws with status 412 unless If-Match and If-None-Match hold (RFC 9110 §13.1). Null: the object does not exist. */
export function checkConditions(call: Headers, generation: number | null): void {
  for (const name of ["If-Match", "If-None-Match"]) {
    const tags = call.header(name.toLowerCase());
    if (tags === undefined) continue;
    const listed = tags === "*" ? [] : entityTags(tags);
    if (listed === null)
      throw mistake([name], `${show(tags)} is no ETag; write * or a generation in double quotes, as in "3"`);
    const compared = name === "If-Match" ? listed : listed.map((tag) => tag.replace(/^W\//, "")); // §8.8.3.2
    const matches = generation !== null && (tags === "*" || compared.includes(etagOf(generation)));
    if (matches === (name === "If-Match")) continue;
    const found = generation === null ? "does not exist" : `is at generation ${generation}`;
    throw new HttpError(412, "GENERATION_CONFLICT", `${name} is ${tags}, and the object ${found}`);
  }
}
