/** Reads manifests: files with any number of objects, each with its file position for error messages. */
import { messageOf } from "../../lib/core/errors.js";
import { formatProblem, parsePath, type PathKey, type Problem, show } from "../../lib/objects/problems.js";
import { API_VERSION, type ApplyObject, DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import { validateDocument } from "../../lib/documents/schema.js";
import { asStated } from "../../lib/objects/port-limit.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import { UsageError } from "../terminal/exit-codes.js";
import type { Files } from "../terminal/shell.js";
import { type ReadDocument, VALUES_MAX, readDocuments } from "./documents.js";

/** Validation stops after this many problems. */
const PROBLEMS_MAX = 1_000;
/** Maximum number of values in one object, ten times as many as the largest VIP has. */
const OBJECT_VALUES_MAX = 200_000;

/** Origin of a document, with positions inside it. */
export interface Source {
  /** Position of `path` within the document, or of its nearest existing parent. */
  position(path: string, isName?: boolean): Position;
  /** Plain scalar at `path` as written, such as 1.10 for the number 1.1; null: there is none. */
  written(path: string): string | null;
}

export interface Position {
  readonly file: string;
  /** Line and column, from 1. */
  readonly line: number;
  readonly column: number;
}

export interface ManifestObject {
  /** Parsed value, not yet validated. */
  readonly value: unknown;
  readonly source: Source;
}

/** One problem: "web.yaml:12:13: spec.rules[0].port: 70000 is not a port; use 1 to 65535". */
export type ProblemLine = string;

export const formatPosition = ({ file, line, column }: Position): string => `${file}:${line}:${column}`;

export function problemLine(source: Source, problem: Problem): ProblemLine {
  const written = source.written(problem.path);
  const message = problem.message.replace(/write "[^"]*" in quotes$/, (advice) =>
    written === null || !/^[0-9a-z][\w.-]*$/i.test(written) ? advice : `write "${written}" in quotes`,
  );
  const position = formatPosition(source.position(problem.path, problem.isName === true));
  return `${position}: ${formatProblem({ ...problem, message })}`;
}

export interface Manifests {
  readonly objects: readonly ManifestObject[];
  /** Problems of files that are not valid YAML, and of lists that are not valid. */
  readonly problems: readonly ProblemLine[];
  readonly fileCount: number;
}

/** Reads `-f` arguments: files, folders, "-" for standard input. Reading ends soon after `objectsMax` is exceeded. */
export async function readManifests(paths: readonly string[], files: Files, objectsMax = Infinity): Promise<Manifests> {
  const budget = { values: VALUES_MAX };
  const objects: ManifestObject[] = [];
  const problems: ProblemLine[] = [];
  let fileCount = 0;
  const unreadable =
    (path: string) =>
    (caught: unknown): never => {
      throw new UsageError(`${path}: ${readFailure(caught)}`);
    };
  for (const path of paths) {
    const inFolder = path === "-" ? null : await files.manifestsIn(path).catch(unreadable(path));
    if (inFolder?.length === 0) throw new UsageError(`${path}: no .yaml, .yml or .json files in this folder`);
    for (const file of inFolder ?? [path]) {
      if (objects.length > objectsMax) break;
      const text = await files.read(file).catch(unreadable(file));
      fileCount++;
      parseManifest(fileText(file), text, objects, problems, { objectsMax, budget });
    }
  }
  return { objects, problems, fileCount };
}

/** Reason why a file cannot be read or written. */
export function readFailure(caught: unknown): string {
  const code = caught instanceof Error && "code" in caught ? String(caught.code) : "";
  if (code === "ENOENT") return "no such file";
  if (code === "EACCES") return "permission denied";
  return messageOf(caught);
}

interface ParseOptions {
  readonly objectsMax?: number;
  /** Number of values that may still be read, shared by all files of the command. */
  readonly budget?: { values: number };
  /** True: a top-level array or List holds several objects. False: it is read as one value. */
  readonly hasLists?: boolean;
}

/** Parses one file and appends its objects and problems. */
export function parseManifest(
  file: string,
  written: string,
  objects: ManifestObject[],
  problems: ProblemLine[],
  { objectsMax = Infinity, budget = { values: VALUES_MAX }, hasLists = true }: ParseOptions = {},
): void {
  for (const read of readDocuments(written, { isJson: /\.jsonl?$/.test(file), splitsArrays: hasLists, budget })) {
    if (objects.length > objectsMax || problems.length >= PROBLEMS_MAX) return;
    if ("message" in read) {
      problems.push(`${formatPosition({ file, ...read })}: ${read.message}`);
      continue;
    }
    const { value } = read;
    const add = (item: unknown, prefix: readonly PathKey[]): void => {
      const source = sourceOf(file, read, prefix);
      if (sizeOf(item) <= OBJECT_VALUES_MAX) objects.push({ value: item, source });
      else problems.push(`${formatPosition(source.position(""))}: more than ${OBJECT_VALUES_MAX} values in one object`);
    };
    if (hasLists && Array.isArray(value)) value.forEach((item, at) => add(item, [at]));
    else if (!hasLists || !isList(value)) add(value, []);
    else if (Array.isArray(value["items"])) value["items"].forEach((item, at) => add(item, ["items", at]));
    else {
      const problem = { path: "items", message: `${show(value["items"])} is not a list of objects` };
      problems.push(problemLine(sourceOf(file, read, []), problem));
    }
  }
}

const sourceOf = (file: string, document: ReadDocument, prefix: readonly PathKey[]): Source => ({
  position: (path, isName) => ({ file, ...document.place([...prefix, ...parsePath(path)], isName === true) }),
  written: (path) => document.written([...prefix, ...parsePath(path)]),
});

const sizeOf = (value: unknown): number =>
  typeof value === "object" && value !== null
    ? Object.values(value).reduce((sum: number, part) => sum + sizeOf(part), 1)
    : 1;

function isList(value: unknown): value is Record<string, unknown> {
  return (
    typeof value === "object" &&
    value !== null &&
    "kind" in value &&
    value.kind === "List" &&
    "apiVersion" in value &&
    value.apiVersion === API_VERSION
  );
}

export interface CheckedManifests {
  readonly objects: readonly { readonly object: ApplyObject; readonly source: Source }[];
  readonly problems: readonly ProblemLine[];
}

/** Validates all documents without a server. Returns the problems in the order of the files. */
export function checkManifests(objects: readonly ManifestObject[], tenant: string | null): CheckedManifests {
  const checked: { readonly object: ApplyObject; readonly source: Source }[] = [];
  const problems: ProblemLine[] = [];
  const seen = new Map<string, Source>();
  for (const { value, source } of objects) {
    if (problems.length >= PROBLEMS_MAX) break;
    const result = validateDocument(inTenant(value, tenant));
    if ("problems" in result) {
      problems.push(...result.problems.slice(0, PROBLEMS_MAX).map((problem) => problemLine(source, problem)));
      continue;
    }
    const { ref } = result.ok;
    if (tenant !== null && ref.tenant !== tenant) {
      problems.push(
        problemLine(source, {
          path: "metadata.tenant",
          message: `"${ref.tenant}" is not the tenant given with --tenant, "${tenant}"`,
        }),
      );
    }
    const key = `${ref.kind}/${ref.tenant}/${ref.name}`;
    const first = seen.get(key);
    if (first === undefined) seen.set(key, source);
    else {
      const message = `${ref.kind} "${ref.name}" is written at ${formatPosition(first.position("metadata.name"))} already; write each object once`;
      problems.push(problemLine(source, { path: "metadata.name", message }));
    }
    checked.push({ object: asStated(result.ok, value), source });
  }
  return { objects: checked, problems };
}

/** Sets the tenant from --tenant where a document names none. */
export function inTenant(value: unknown, tenant: string | null): unknown {
  if (tenant === null || tenant === DEFAULT_TENANT || !isMapping(value) || !isMapping(value["metadata"])) return value;
  return { ...value, metadata: { tenant, ...value["metadata"] } };
}

/** Text such as "3 problems in 2 files" or "1 problem in web.yaml". */
export function countProblems(problems: readonly ProblemLine[], paths: readonly string[], fileCount: number): string {
  const many = problems.length === 1 ? "1 problem" : `${problems.length} problems`;
  const [path] = paths;
  return fileCount === 1 && path !== undefined ? `${many} in ${fileText(path)}` : `${many} in ${fileCount} files`;
}

/** A path as messages show it. */
export const fileText = (path: string): string => (path === "-" ? "<stdin>" : path);
