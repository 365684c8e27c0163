/** Links in pages, and names of files in pages and comments, refer to something that exists. */
import { basename } from "node:path";
import { expect, test } from "vitest";
import { files, FORMER_PAGES, isBroken, linksOf, pages, paths, read, textOf } from "./repository.js";

const names = new Set(files.map((file) => basename(file)));
const texts = files.filter((file) => !/\.(o|png|gz|tgz|snapshot)$/.test(file));

test("links between pages lead to an existing file and heading", () => {
  const links = pages.flatMap(linksOf);
  expect(links.length).toBeGreaterThan(100);
  expect(links.filter(isBroken).map(({ text }) => text)).toEqual([]);
});

test("pages and headings that any file names exist, at their present paths", () => {
  const named = texts
    .filter((file) => !file.startsWith("test/released/")) // reads the pages of former releases
    .flatMap((file) =>
      [...read(file).matchAll(/\b(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)].map(([text, target = "", anchor]) => ({
        text: `${file}: ${text}`,
        target,
        anchor,
      })),
    );
  expect(named.length).toBeGreaterThan(100);
  const wrong = named.filter((link) => isBroken(link) || FORMER_PAGES.includes(link.target));
  expect(wrong.map(({ text }) => text)).toEqual([]);
});

test("decisions that any file names by their number exist", () => {
  const numbers = new Set(pages.flatMap((page) => /\/decisions\/0*(\d+)-/.exec(page)?.[1] ?? []));
  const named = texts.flatMap((file) =>
    [...read(file).matchAll(/\bdecision(?:s\/|[\s*/]+)0*(\d+)/gi)].map(([, number = ""]) => ({ file, number })),
  );
  expect(named.length).toBeGreaterThan(30);
  expect(named.filter(({ number }) => !numbers.has(number))).toEqual([]);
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
