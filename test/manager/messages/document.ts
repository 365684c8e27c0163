/** Messages in docs/reference/messages.md by section: the items of its lists. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { OBJECT_TYPE_WORDS, TYPE_WORDS } from "../../../cli/objects/resource-types.js";
import { KIND_WORDS } from "../../../lib/objects/kinds.js";

const text = readFileSync(new URL("../../../docs/reference/messages.md", import.meta.url), "utf8")
  .replaceAll(/(?<= )KINDS\b/g, KIND_WORDS)
  .replaceAll(/(?<= )OBJECT-TYPES\b/g, OBJECT_TYPE_WORDS)
  .replaceAll(/(?<= )TYPES\b/g, TYPE_WORDS);

const messagesIn = (body: string): readonly string[] =>
  [...body.matchAll(/^- `(.+)`\\?$/gm)].map(([, message]) => message ?? "");

function documented(section: string): readonly string[] {
  const [, after = ""] = text.split(`## ${section}\n`);
  const [body = ""] = after.split(/^#/m);
  return messagesIn(body);
}

/** The page writes N for each feature level. */
const withoutLevels = (message: string): string =>
  message.replace(/\blevel \d+|\blevels \d.*/g, (words) => words.replace(/\d+/g, "N"));

/** Messages of all sections, with the first feature level for each N. */
export const documentedMessages = (): readonly string[] => messagesIn(text.replace(/\bN\b/g, "1"));

/** Creates one test per message. The document must list exactly the tested messages, and their text must match. */
export function provokeAll<Provoke>(
  section: string,
  provocations: Readonly<Record<string, Provoke>>,
  said: (provoke: Provoke) => Promise<readonly string[]> | readonly string[],
): void {
  test(`${section}: the document lists exactly the messages that are tested here`, () => {
    expect([...documented(section)].sort()).toEqual(Object.keys(provocations).map(withoutLevels).sort());
  });
  test.each(Object.entries(provocations))("%s", async (message, provoke) => {
    expect(await said(provoke)).toContain(message);
  });
}
