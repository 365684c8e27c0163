/**
 * Settings of a process: flag > environment (ANANTA_*) > file (`--config FILE`, JSON) > default. One schema validates
 * every value. An unknown key is an error that suggests the nearest known one. All problems are reported together.
 */
import { readFileSync, statSync } from "node:fs";
import { isIP } from "node:net";
import { z } from "zod";
import { AnantaError, messageOf, orNull } from "../core/errors.js";
import { decodeFileText } from "../core/file-text.js";
import { scanJson } from "../core/json-text.js";
import { nearest } from "../core/nearest.js";
import { parseHostPort } from "../runtime/node/address.js";

export const integer = (min: number, max: number) => z.number().int().min(min).max(max);

/** Text "host:port", with IPv6 in brackets. */
export const hostPort = z.string().refine((text) => hostOf(text) !== null, "is not an address of the form host:port");

/** Text "IP:port". Names are not allowed, because the value is compared with the source address of packets. */
export const ipPort = z
  .string()
  .refine((text) => isIP(hostOf(text) ?? "") !== 0, "is not an address of the form IP:port, with a port up to 65535");

function hostOf(address: string): string | null {
  if (/\s/.test(address)) return null;
  return orNull(() => parseHostPort(address).host);
}

const DERIVED_DEFAULTS = new WeakMap<z.core.$ZodType, string>();

/** Marks an optional setting whose default is computed at run time. `--help` prints `text` beside its type. */
export function derived<Setting extends z.ZodType>(setting: Setting, text: string): z.ZodOptional<Setting> {
  const optional = setting.optional();
  DERIVED_DEFAULTS.set(optional, text);
  return optional;
}

export const derivedDefaultOf = (setting: z.core.$ZodType): string | undefined => DERIVED_DEFAULTS.get(setting);

/** Type of the values that a schema has accepted, with its defaults. */
export type Checked<Schema extends z.ZodType> = DeepReadonly<z.output<Schema>>;
type DeepReadonly<Value> = Value extends string ? Value : { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> };

/** Values from which defaults make a `Config`. The `Needed` fields have none. `Groups` may be given in part. */
export type Options<Config, Needed extends keyof Config, Groups extends keyof Config = never> = Pick<Config, Needed> &
  Partial<Omit<Config, Groups>> & { readonly [Group in Groups]?: Partial<Config[Group]> };

type Defaults<Shape> = { [Key in keyof Shape as Shape[Key] extends z.ZodDefault ? Key : never]: z.output<Shape[Key]> };

/** Returns the defaults of those settings that have one. */
export function defaultsOf<Shape extends z.ZodRawShape>({ shape }: z.ZodObject<Shape>): Defaults<Shape> {
  const rows = Object.entries(shape).filter(([, setting]) => setting instanceof z.ZodDefault);
  return Object.fromEntries(rows.map(([key, setting]) => [key, z.parse(setting, undefined)])) as Defaults<Shape>;
}

export interface SettingsSource {
  /** Arguments after the program name: `--config FILE`, `--key value`, `--key=value`. */
  readonly argv: readonly string[];
  readonly env: Readonly<Record<string, string | undefined>>;
  /** Returns the text of the settings file. Default: it is read from the disk. */
  readonly textOf?: (file: string) => string;
}

/**
 * Reads all settings. Throws INVALID_ARGUMENT with one line per problem: the key, what is wrong, and where the value
 * came from.
 */
export function readSettings<Schema extends z.ZodObject>(
  schema: Schema,
  { argv, env, textOf = textOnDisk }: SettingsSource,
): z.infer<Schema> {
  const shape = schema.shape as Readonly<Record<string, z.core.$ZodType | undefined>>;
  const flags = parseFlags(argv);
  const file = flags.get("config") ?? env["ANANTA_CONFIG"];
  flags.delete("config");
  const origin = new Map<string, string>();
  const values: Record<string, unknown> = {};
  const put = (key: string, value: unknown, from: string): void => {
    values[key] = value;
    origin.set(key, from);
  };
  const read = file === undefined ? null : parseFile(file, textOf(file));
  for (const [key, value] of Object.entries(read?.values ?? {})) put(key, value, file ?? "");
  for (const key of Object.keys(schema.shape)) {
    const name = environmentName(key);
    const text = env[name];
    if (text !== undefined) put(key, fromText(text, shape[key]), name);
  }
  for (const [key, text] of flags) put(key, fromText(text, shape[key]), `--${key}`);

  const checked = schema.strict().safeParse(values);
  if (checked.success) return checked.data as z.infer<Schema>;
  const known = Object.keys(schema.shape);
  const originOf = (path: readonly PropertyKey[]): string => {
    const from = origin.get(String(path[0])) ?? "missing";
    return read !== null && from === file ? `${file}:${read.lineOf(path)}` : from;
  };
  const problems = checked.error.issues.flatMap((issue) => {
    const { path } = issue;
    if (issue.code !== "unrecognized_keys") return [`${path.join(".")}: ${issue.message} (${originOf(path)})`];
    return issue.keys.map((key) => {
      const advice = path.length === 0 ? hint(key, known) : "";
      return `${[...path, key].join(".")}: unknown setting${advice} (${originOf([...path, key])})`;
    });
  });
  throw new AnantaError("INVALID_ARGUMENT", problems.join("\n"));
}

/** Name of the environment variable of a setting: "ANANTA_DATA_FOLDER" for dataFolder. */
export const environmentName = (key: string): string =>
  `ANANTA_${key.replace(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`;

function parseFlags(argv: readonly string[]): Map<string, string> {
  const flags = new Map<string, string>();
  for (let at = 0; at < argv.length; at++) {
    const match = /^--([A-Za-z][A-Za-z0-9-]*)(?:=(.*))?$/s.exec(argv[at] ?? "");
    if (match === null)
      throw new AnantaError("INVALID_ARGUMENT", `"${argv[at] ?? ""}" is not a flag; use --key value or --config FILE`);
    const [, dashed = "", inline] = match;
    const key = dashed.replace(/-([a-z])/g, (_, letter: string) => letter.toUpperCase());
    const value = inline ?? argv[++at];
    if (value === undefined) throw new AnantaError("INVALID_ARGUMENT", `--${dashed} needs a value`);
    flags.set(key, value);
  }
  return flags;
}

/**
 * Converts text from a flag or variable. JSON (a number, true, a list) is parsed where the setting has that type.
 * Otherwise the value stays a string: the name 7 is "7".
 */
function fromText(text: string, schema: z.core.$ZodType | undefined): unknown {
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch {
    return text;
  }
  const issues = schema === undefined ? [] : (z.safeParse(schema, parsed).error?.issues ?? []);
  return issues.some(({ code, path }) => code === "invalid_type" && path.length === 0) ? text : parsed;
}

interface SettingsFile {
  readonly values: Readonly<Record<string, unknown>>;
  /** Returns the line number of a setting, or of the nearest enclosing setting that the file contains. */
  readonly lineOf: (path: readonly PropertyKey[]) => number;
}

/** Returns the text of a file that a setting names. Throws INVALID_ARGUMENT if it cannot be read. */
export function readText(file: string): string {
  try {
    return decodeFileText(readFileSync(file));
  } catch (caught) {
    throw new AnantaError("INVALID_ARGUMENT", `cannot read ${file}: ${(caught as Error).message}`);
  }
}

/** Maximum size of a settings file, far more than a host with all its backends needs. */
const FILE_MEGABYTES_MAX = 4;

function textOnDisk(file: string): string {
  try {
    if (statSync(file).size > FILE_MEGABYTES_MAX * 1e6) throw new Error(`it is longer than ${FILE_MEGABYTES_MAX} MB`);
    return decodeFileText(readFileSync(file));
  } catch (caught) {
    throw new AnantaError("INVALID_ARGUMENT", `cannot read the settings file ${file}: ${messageOf(caught)}`);
  }
}

function parseFile(file: string, text: string): SettingsFile {
  const lineAt = (offset: number): number => text.slice(0, offset).split("\n").length;
  const notJson = (offset: number, mistake: string): AnantaError =>
    new AnantaError("INVALID_ARGUMENT", `${file}:${lineAt(offset)}: this is not JSON: ${mistake}`);
  const offsets = new Map<string, number>();
  const scan = scanJson(text, 0, (path, offset) => offsets.set(path.join("."), offset));
  if ("mistake" in scan) throw notJson(scan.offset, scan.mistake);
  const more = text.slice(scan.end).search(/[^ \t\n]/);
  if (more >= 0) throw notJson(scan.end + more, "there is text after the end of the settings");
  const values: unknown = JSON.parse(text);
  if (typeof values !== "object" || values === null || Array.isArray(values))
    throw new AnantaError("INVALID_ARGUMENT", `${file} holds no JSON object`);
  const lineOf = (path: readonly PropertyKey[]): number => {
    const offset = offsets.get(path.join("."));
    return offset === undefined && path.length > 0 ? lineOf(path.slice(0, -1)) : lineAt(offset ?? 0);
  };
  return { values: values as SettingsFile["values"], lineOf };
}

function hint(key: string, known: readonly string[]): string {
  const meant = nearest(key, known);
  return meant === null ? `; known are ${known.join(", ")}` : `; did you mean ${meant}?`;
}
