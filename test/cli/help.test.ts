/** Texts of --help on a terminal of 80 columns. */
import type { Command } from "commander";
import { expect, test } from "vitest";
import { Context } from "../../cli/context.js";
import type { Shell } from "../../cli/terminal/shell.js";
import { allCommands } from "../kit/all-commands.js";
import { anantaAlone } from "../site/desk.js";

const pathsOf = (command: Command, before = ""): readonly string[] => {
  const path = `${before}${command.name()} `;
  return [path, ...command.commands.flatMap((sub) => pathsOf(sub, path))];
};

test("every line of --help fits 80 columns", async () => {
  const context = new Context({ env: {}, err: {}, out: {}, variables: {} } as Shell, () => Promise.resolve(""));
  const commands = (await allCommands("")).map((create) => create(context, () => Promise.resolve(0)));
  const long: string[] = [];
  for (const path of ["", ...commands.flatMap((command) => pathsOf(command))]) {
    if (path === "start ") continue; // it passes on the text of another program
    const { code, out } = await anantaAlone(`${path}--help`);
    expect(code, path).toBe(0);
    long.push(...out.split("\n").flatMap((line) => (line.length > 80 ? [`${path}: ${line}`] : [])));
  }
  expect(long).toEqual([]);
});
