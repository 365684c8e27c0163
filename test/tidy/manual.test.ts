/** A reader finds every page of the manual from its index, and the guides stay short. */
import { expect, test } from "vitest";
import { RELEASES } from "../released/releases.js";
import { FORMER_PAGES, linksOf, pages, read } from "./repository.js";

const INDEX = "docs/README.md";
const DECISION_INDEX = "docs/internals/decisions/README.md";

const under = (folder: string): readonly string[] => pages.filter((page) => page.startsWith(`${folder}/`));
const decisions = under("docs/internals/decisions").filter((page) => page !== DECISION_INDEX);
const manual = under("docs").filter((page) => ![INDEX, ...decisions, ...FORMER_PAGES].includes(page));
const targetsOf = (page: string): readonly string[] => linksOf(page).map(({ target }) => target);
const linesOf = (page: string): readonly string[] => read(page).trimEnd().split("\n");
/** Counts as `wc -w` does. */
const wordCount = (page: string): number => read(page).trim().split(/\s+/).length;

test("the index leads to every page", () => {
  const listed = targetsOf(INDEX);
  expect(manual.length).toBeGreaterThan(40);
  expect(manual.filter((page) => !listed.includes(page))).toEqual([]);
});

test("the index of the decisions lists each one once", () => {
  expect(targetsOf(DECISION_INDEX).toSorted()).toEqual(decisions.toSorted());
});

test("a decision has at most 12 lines", () => {
  expect(decisions.filter((page) => linesOf(page).length > 12)).toEqual([]);
});

test.each(FORMER_PAGES)("%s, which release 0.3.0 prints, leads to a page of the manual", (page) => {
  expect(linesOf(page)).toHaveLength(1);
  expect(manual).toContain(targetsOf(page)[0]);
});

test("a start page has at most 600 words", () => {
  expect(under("docs/start")).not.toEqual([]);
  for (const page of under("docs/start")) expect(wordCount(page), page).toBeLessThanOrEqual(600);
});

test("start, how-to and concepts have at most 18,000 words together", () => {
  const guides = ["docs/start", "docs/how-to", "docs/concepts"].flatMap(under);
  expect(guides.reduce((sum, page) => sum + wordCount(page), 0)).toBeLessThanOrEqual(18_000);
});

test("only the page about older releases names a feature level", () => {
  const namesLevel = (page: string): boolean => /\blevels?:?\s+(?:(?:is|of|to)\s+)?\d/i.test(read(page));
  expect(["README.md", INDEX, ...manual].filter(namesLevel)).toEqual(["docs/reference/older-releases.md"]);
});

test('the changelog begins each release after the first with "Before you upgrade"', () => {
  const releases = read("CHANGELOG.md").split(/^## /m).slice(1);
  expect(releases.length).toBeGreaterThanOrEqual(RELEASES.length);
  for (const release of releases.slice(0, -1)) expect(/^### (.*)/m.exec(release)?.[1]).toBe("Before you upgrade");
});
