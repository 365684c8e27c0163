/** Links in pages, and names of files in pages and comments, refer to something that exists. */
import { readdirSync, readFileSync } from "node:fs";
import { basename, join, posix, relative, sep } from "node:path";
import { expect, test } from "vitest";

const root = join(import.meta.dirname, "../..");
const OTHERS = new Set(["node_modules", "dist", "gen", "coverage"]); // installed or generated

function filesUnder(folder: string): readonly string[] {
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (entry.name.startsWith(".") || OTHERS.has(entry.name)) return [];
    return entry.isDirectory() ? filesUnder(path) : [relative(root, path).split(sep).join("/")];
  });
}

const files = filesUnder(root);
const paths = new Set(files.flatMap((file) => [file, ...foldersOf(file)]));
const names = new Set(files.map((file) => basename(file)));
const read = (file: string): string => readFileSync(join(root, file), "utf8");

function foldersOf(file: string): readonly string[] {
  const parts = file.split("/");
  return parts.map((_, count) => parts.slice(0, count).join("/"));
}

const pages = files.filter((file) => file.endsWith(".md"));
const textOf = (page: string): string => read(page).replace(/```[^]*?```/g, "");

/** Anchors of a page's headings, as GitHub makes them. */
const anchorsOf = (page: string): readonly string[] =>
  [...textOf(page).matchAll(/^#+ (.*)$/gm)].map(([, heading = ""]) =>
    heading
      .toLowerCase()
      .replace(/[^\w\- ]/g, "")
      .replaceAll(" ", "-"),
  );

test("links between pages lead to an existing file and heading", () => {
  const links = pages.flatMap((page) =>
    [...textOf(page).matchAll(/\]\((?!https?:)([^)#\s]*)(?:#([^)\s]+))?\)/g)].map(([link, path = "", anchor]) => ({
      text: `${page}: ${link}`,
      target: path === "" ? page : posix.join(posix.dirname(page), path).replace(/\/$/, ""),
      anchor,
    })),
  );
  expect(links.length).toBeGreaterThan(100);
  const broken = links.filter(
    ({ target, anchor }) => !paths.has(target) || (anchor !== undefined && !anchorsOf(target).includes(anchor)),
  );
  expect(broken.map(({ text }) => text)).toEqual([]);
});

test("sources that pages name exist", () => {
  const current = pages.filter((page) => page !== "docs/reference/stable-interface.md"); // that one lists former paths
  const named = current.flatMap((page) =>
    [
      ...textOf(page).matchAll(
        /`((?:agent|cli|core|dataplane|lib|linux|manager|mux|packet|runtime|sandbox|test)\/[\w/.-]+)`/g,
      ),
    ].map(([, path = ""]) => ({ page, path: path.replace(/\/$/, "") })),
  );
  expect(named.length).toBeGreaterThan(50);
  expect(named.filter(({ path }) => !paths.has(path) && !paths.has(`${path}.ts`))).toEqual([]);
});

test("files that comments name exist", () => {
  const named = files
    .filter((file) => file.endsWith(".ts"))
    .flatMap((file) =>
      [...read(file).matchAll(/^\s*(?:\/\*\*|\*|\/\/).*$/gm)].flatMap(([comment]) =>
        [...comment.matchAll(/(?<![\w.*/-])(?:[\w-]+\/)*[\w-]+(?:\.\w+)*\.ts\b|\bdocs\/[\w/-]+\.md/g)].map(
          ([path]) => ({
            file,
            path,
          }),
        ),
      ),
    );
  expect(named.length).toBeGreaterThan(100);
  expect(named.filter(({ path }) => !names.has(basename(path)))).toEqual([]);
});
