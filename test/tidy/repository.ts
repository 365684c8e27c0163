/** The files of the repository, by their paths from its root, and the links of its pages. */
import { readdirSync, readFileSync } from "node:fs";
import { join, posix, relative, sep } from "node:path";

const root = join(import.meta.dirname, "../..");
const OTHERS = new Set(["node_modules", "dist", "gen", "coverage"]); // installed or generated

function filesUnder(folder: string): readonly string[] {
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (entry.name.startsWith(".") || OTHERS.has(entry.name)) return [];
    return entry.isDirectory() ? filesUnder(path) : [relative(root, path).split(sep).join("/")];
  });
}

export const files = filesUnder(root);
export const paths = new Set(files.flatMap((file) => [file, ...foldersOf(file)]));
export const read = (file: string): string => readFileSync(join(root, file), "utf8");

function foldersOf(file: string): readonly string[] {
  const parts = file.split("/");
  return parts.map((_, count) => parts.slice(0, count).join("/"));
}

export const pages = files.filter((file) => file.endsWith(".md"));
export const textOf = (page: string): string => read(page).replace(/```[^]*?```/g, "");

/** Anchors of a page's headings, as GitHub makes them. */
const anchorsOf = (page: string): readonly string[] =>
  [...textOf(page).matchAll(/^#+ (.*)$/gm)].map(([, heading = ""]) =>
    heading
      .toLowerCase()
      .replace(/[^\w\- ]/g, "")
      .replaceAll(" ", "-"),
  );

interface Link {
  /** Where and how it is written, for a failure's message. */
  readonly text: string;
  readonly target: string;
  readonly anchor: string | undefined;
}

export const linksOf = (page: string): readonly Link[] =>
  [...textOf(page).matchAll(/\]\((?!https?:)([^)#\s]*)(?:#([^)\s]+))?\)/g)].map(([link, path = "", anchor]) => ({
    text: `${page}: ${link}`,
    target: path === "" ? page : posix.join(posix.dirname(page), path).replace(/\/$/, ""),
    anchor,
  }));

export const isBroken = ({ target, anchor }: Link): boolean =>
  !paths.has(target) || (anchor !== undefined && !anchorsOf(target).includes(anchor));

/** Paths that the programs, chart and packages of 0.3.0 print. Each is one line that links to the present page. */
export const FORMER_PAGES: readonly string[] = [
  "api",
  "egress",
  "kernels",
  "kubernetes",
  "metrics",
  "objects",
  "real-servers",
  "security",
  "settings",
].map((name) => `docs/${name}.md`);
