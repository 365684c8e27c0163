/** The manual and the help use the words that operators search for (docs/reference/glossary.md). */
import { expect, test } from "vitest";
import { anantaAlone } from "../site/desk.js";
import { pages, read } from "./repository.js";

/** Words to avoid, by the word to write. */
const AVOIDED: Readonly<Record<string, RegExp>> = {
  "backend, or server": /(?<!(?:this|virtual|state) )\bmachines?\b/gi,
  CA: /(?<!certificate )\bauthorit(?:y|ies)\b/gi,
  NIC: /\bcards?\b/gi,
  veth: /\bvirtual cables?\b/gi,
  "health check": /\bhealth probes?\b/gi,
  "unauthenticated client": /\bstrangers?\b/gi,
  create: /\bfound(?:ed|ers?|ing|s)\b/gi,
};

/** Code and the targets of links do not count: released names stay as they are. */
function findingsIn(place: string, text: string): readonly string[] {
  const prose = text.replace(/```[^]*?```|`[^`]*`|\]\([^)]*\)/g, "").replace(/\s+/g, " ");
  return Object.entries(AVOIDED).flatMap(([usual, pattern]) =>
    [...prose.matchAll(pattern)].map(
      ({ index }) => `${place}: write ${usual} in "${prose.slice(Math.max(0, index - 30), index + 30)}"`,
    ),
  );
}

async function findingsInHelp(path: string): Promise<readonly string[]> {
  const { code, out } = await anantaAlone(path === "start " ? "help start" : `${path}--help`);
  expect(code, path).toBe(0);
  const list = (path === "" ? /^Every day:.*^Options:/ms : /^Commands:.*?\n\n/ms).exec(out)?.[0] ?? "";
  const findings = [...findingsIn(`ananta ${path}--help`, out)];
  for (const [name] of list.matchAll(/(?<=^ {2})(?!help )[\w-]+/gm))
    findings.push(...(await findingsInHelp(`${path}${name} `)));
  return findings;
}

test("an avoided word is found in prose, but not in code or in a usual term", () => {
  expect(findingsIn("", "Machines have a health\nprobe.")).toHaveLength(2);
  expect(findingsIn("", "A virtual\nmachine, `to-machine`, a [certificate authority](a.md#authority).")).toEqual([]);
});

test("the manual uses the field's words", () => {
  const manual = pages.filter((page) => page.startsWith("docs/") && !page.includes("/decisions/"));
  expect(manual.length).toBeGreaterThan(30);
  expect(["README.md", ...manual].flatMap((page) => findingsIn(page, read(page)))).toEqual([]);
});

test("the help of every command uses the field's words", async () => {
  expect(await findingsInHelp("")).toEqual([]);
});
