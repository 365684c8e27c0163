/**
 * docs/reference/commands.md lists every command with its arguments and options. This test generates it:
 * `npx vitest run test/cli/command-reference.test.ts -u`.
 */
import { Command, Help, type Option } from "commander";
import { expect, test } from "vitest";
import { addConnectionOptions } from "../../cli/connection.js";
import { Context } from "../../cli/context.js";
import { ENTRIES } from "../../cli/help/groups.js";
import type { Shell } from "../../cli/terminal/shell.js";
import { allCommands } from "../kit/all-commands.js";
import { wrapped } from "../kit/markdown.js";
import { anantaAlone } from "../site/desk.js";

const INTRO = `# Commands

These are all commands of \`ananta\`. \`ananta COMMAND --help\` and \`man ananta\` also have examples. Many take these
options, which are named in parentheses: \`-t\` names a tenant, \`-A\` means all tenants, \`-o json\` is for scripts,
\`--stale\` works without a majority of the Managers, and \`--dry-run\` changes nothing.`;

const USUAL: ReadonlySet<string> = new Set(["-t", "-A", "-o", "--stale", "--dry-run"]);
const flagOf = ({ short, long = "" }: Option): string => short ?? long;

const optionEntry = (option: Option): string => `- \`${option.flags}\`: ${new Help().optionDescription(option)}.`;

/** Returns the entries of a command and its subcommands. One that only groups others has none of its own. */
function entriesOf(command: Command, before = ""): readonly string[] {
  const path = before + command.name();
  const below = command.commands.flatMap((sub) => entriesOf(sub, `${path} `));
  const visible = command.options.filter(({ hidden }) => !hidden);
  if (below.length > 0 && visible.length === 0) return below;
  const flags = visible.map(flagOf).flatMap((flag) => (USUAL.has(flag) ? `\`${flag}\`` : []));
  const own = visible.flatMap((option) => (USUAL.has(flagOf(option)) ? [] : `  ${optionEntry(option)}`));
  const usage = before + new Help().subcommandTerm(command).replace(/ \[options\]|\|\S+/g, "");
  const entry = `- **\`${usage}\`**: ${command.description()}`;
  return [flags.length === 0 ? `${entry}.` : `${entry} (${flags.join(", ")}).`, ...own, ...below];
}

test("docs/reference/commands.md lists all commands, their options, and the exit codes", async () => {
  const context = new Context({ env: {}, err: {}, out: {}, variables: {} } as Shell, () => Promise.resolve(""));
  const commands = (await allCommands("")).map((create) => create(context, () => Promise.resolve(0)));
  const groups = ENTRIES.flatMap(({ name, heading }, at) => [
    ...(heading === ENTRIES[at - 1]?.heading ? [] : [`\n## ${heading.replace(":", "")}\n`]),
    ...entriesOf(commands.find((command) => command.name() === name)!),
  ]);
  const common = addConnectionOptions(new Command()).options.map(optionEntry);
  const [, exitCodes = ""] = (await anantaAlone("--help")).out.split("Exit codes:\n");
  const lines = [...groups, "\n## Options of all commands\n", ...common, "\n## Exit codes\n"].map(wrapped);
  const page = [INTRO, ...lines, "```", exitCodes.trimEnd(), "```", ""].join("\n");
  await expect(page).toMatchFileSnapshot("../../docs/reference/commands.md");
});
