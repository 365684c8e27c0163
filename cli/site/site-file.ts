/** Reads a site file and reports all its problems, each with line and column. */
import { problemsOf, withoutNulls } from "../../lib/documents/schema-problems.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import { parseManifest, problemLine, type ManifestObject, type ProblemLine } from "../objects/manifests.js";
import { checkSite } from "./site-checks.js";
import { siteSchema, type Site } from "./site-schema.js";

/** Fields with settings of processes, in which null has a meaning: "opsAddress: null" switches the listener off. */
const SETTINGS = ["managers", "muxes", "hosts", "manager", "mux", "host"];

export type ReadSite = { readonly site: Site } | { readonly problems: readonly ProblemLine[] };

/** Parses and checks a site file. `file` is its name for messages, `text` its content. */
export function readSite(file: string, text: string): ReadSite {
  const documents: ManifestObject[] = [];
  const problems: ProblemLine[] = [];
  parseManifest(file, text, documents, problems, { hasLists: false });
  if (problems.length > 0) return { problems };
  const [document, second] = documents;
  if (document === undefined) return { problems: [`${file}:1:1: empty; write clusterId and servers`] };
  const { value, source } = document;
  if (second !== undefined)
    return {
      problems: [problemLine(second.source, { path: "", message: "a second document; write one site a file" })],
    };
  if (!isMapping(value))
    return { problems: [problemLine(source, { path: "", message: "not a mapping; write clusterId and servers" })] };
  const checked = siteSchema.safeParse(withoutNulls(value, SETTINGS));
  const found = checked.success ? checkSite(checked.data) : problemsOf(checked.error.issues, siteSchema, value);
  if (!checked.success || found.length > 0) return { problems: found.map((problem) => problemLine(source, problem)) };
  return { site: checked.data };
}
