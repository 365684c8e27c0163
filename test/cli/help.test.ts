/** Texts of --help on a terminal of 80 columns. */
import { Command } from "commander";
import { expect, test, vi } from "vitest";
import { Context } from "../../cli/context.js";
import { EXAMPLES } from "../../cli/help/examples.js";
import { ENTRIES } from "../../cli/help/groups.js";
import { COMMAND_NAMES } from "../../cli/load-commands.js";
import type { Shell } from "../../cli/terminal/shell.js";
import { allCommands } from "../kit/all-commands.js";
import { anantaAlone } from "../site/desk.js";

const pathsOf = (command: Command, before = ""): readonly string[] => {
  const path = `${before}${command.name()} `;
  return [path, ...command.commands.flatMap((sub) => pathsOf(sub, path))];
};

async function created(): Promise<readonly Command[]> {
  const context = new Context({ env: {}, err: {}, out: {}, variables: {} } as Shell, () => Promise.resolve(""));
  return (await allCommands("")).map((create) => create(context, () => Promise.resolve(0)));
}

test("the help of every command has an example, and fits 80 columns", async () => {
  const commands = await created();
  const long: string[] = [];
  for (const path of ["", ...commands.flatMap((command) => pathsOf(command))]) {
    if (path === "start ") continue; // it passes on the text of another program
    const { code, out } = await anantaAlone(`${path}--help`);
    expect(code, path).toBe(0);
    if (path !== "") expect(out).toContain(`Examples:\n  ananta ${path.trim()}`);
    long.push(...out.split("\n").flatMap((line) => (line.length > 80 ? [`${path}: ${line}`] : [])));
  }
  expect(long).toEqual([]);
});

test("every command is in a group, and the everyday ones come before the options", async () => {
  expect(ENTRIES.map(({ name }) => name).sort()).toEqual(COMMAND_NAMES.toSorted());
  expect((await anantaAlone("--help")).out).toMatch(/\n\nEvery day:\n {2}status .*\nOther:.*\nOptions:\n/s);
});

test.each(EXAMPLES)("the command line takes the example: %s", async (example) => {
  const words = (example.match(/"[^"]*"|[^\s\\]+/g) ?? []).map((word) => word.replaceAll('"', ""));
  const action = vi.fn();
  const inert = (command: Command): Command => {
    for (const sub of command.commands) inert(sub);
    return command.commands.length > 0 ? command : command.exitOverride().action(action);
  };
  const program = new Command().exitOverride();
  for (const command of await created()) program.addCommand(inert(command));
  await program.parseAsync(words, { from: "user" });
  expect(action).toHaveBeenCalledOnce();
});
