/** A test types the commands of each start and how-to page, with `Guide`. */
import { describe, expect, test } from "vitest";
import { Guide, type Terminal } from "../lab/install/guide.js";
import { files, pages, read } from "./repository.js";

const names = pages.flatMap((page) => /^docs\/((?:start|how-to)\/.*)\.md$/.exec(page)?.[1] ?? []);
const sources = files.filter((file) => /^test\/(?!tidy).*\.ts$/.test(file)).map(read);

describe.each(names)("docs/%s.md", (name) => {
  test("a test follows each section that has commands", () => {
    const users = sources.filter((source) => new RegExp(`new Guide\\(\\s*"${name}"`).test(source)).join();
    const { headings } = new Guide(name);
    expect(headings).not.toEqual([]);
    const isFollowed = (heading: string): boolean => users.includes(".followAll(") || users.includes(`"${heading}"`);
    expect(headings.filter((heading) => !isFollowed(heading))).toEqual([]);
  });

  test("no command in a block lacks the prompt by which the test finds it", () => {
    const blocks = read(`docs/${name}.md`).match(/^```.*?^```/gms) ?? [];
    expect(blocks.join("\n").match(/^(ananta|npx|npm|kubectl|helm|curl|systemctl|ip) [a-z-].*/gm)).toBeNull();
  });
});

describe("a guide", () => {
  const follow = (terminal: Terminal) => new Guide("how-to/deploy", terminal).follow("After the reboot");
  const shown = (command: string): string => `${command.split(" ")[1]}/web2 undrained\n`;

  test("accepts what the page shows", async () => {
    await expect(follow((_, command) => Promise.resolve({ code: 0, output: shown(command) }))).resolves.toBeUndefined();
  });

  test.each([
    ["another exit code", 3, ""],
    ["a further line", 0, "more\n"],
  ])("refuses %s", async (_name, code, more) => {
    const terminal: Terminal = (_, command) => Promise.resolve({ code, output: shown(command) + more });
    await expect(follow(terminal)).rejects.toThrow("ananta mux undrain web2");
  });
});
