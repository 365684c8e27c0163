/** The program: its commands, common options, and exit codes. */
import { Command, CommanderError, Help, type HelpConfiguration } from "commander";
import { addConnectionOptions } from "./connection.js";
import { Context } from "./context.js";
import { examplesHelp } from "./help/examples.js";
import { ENTRIES } from "./help/groups.js";
import { EXIT } from "./terminal/exit-codes.js";
import type { Shell } from "./terminal/shell.js";

const EXIT_CODES_HELP = `
Exit codes:
  0  done
  1  refused, nothing was done
  2  wrong command line
  3  unhealthy, not in force in time, or output lost
  4  unreachable or too late, nothing was done
  5  outcome unknown, it may have been done
  6  it would change something (diff, plan --detailed-exitcode)`;

/** Lists commands by their bare names, and before the options, which few users need. */
const FIRST_PAGE: HelpConfiguration = {
  subcommandTerm: (command) => command.name(),
  formatHelp: (program, helper) => {
    const partWith = (others: HelpConfiguration): string =>
      Help.prototype.formatHelp(program, Object.assign(new Help(), helper, others));
    const options = partWith({ visibleCommands: () => [] });
    return partWith({ visibleOptions: () => [] }) + options.slice(options.indexOf("\nOptions:"));
  },
};

type RunCli = (words: readonly string[], shell: Shell) => Promise<number>;
/** Creates a command. `runCli` runs other command lines. */
export type CreateCommand = (context: Context, runCli: RunCli) => Command;
/** Resolves with the command of this name, or with all commands if the program needs them. */
export type LoadCommands = (name: string) => Promise<readonly CreateCommand[]>;

/**
 * Runs one command line (without "node" and the script). Resolves with its exit code. Rejects only because of a defect.
 */
export async function runCli(words: readonly string[], shell: Shell, load: LoadCommands): Promise<number> {
  const run: RunCli = (others, itsShell) => runCli(others, itsShell, load);
  if (words[0] === "--version") return run(["version", "--client"], shell); // the conventional flag
  const context = new Context(shell, async (others) => {
    let output = "";
    const collector = { write: (text: string) => void (output += text), isTty: false };
    await run(others, { ...shell, out: collector, err: collector });
    return output;
  });
  const commands = (await load(words[0] ?? "")).map((create) => create(context, run));
  const program = createProgram(shell, commands);
  program.hook("preAction", (_, command) => context.useOwnTenant(command));
  if (words.length === 0) {
    program.outputHelp({ error: true });
    return EXIT.usage;
  }
  try {
    await program.parseAsync(words, { from: "user" });
  } catch (caught) {
    if (!(caught instanceof CommanderError)) throw caught;
    return caught.exitCode === 0 ? EXIT.ok : EXIT.usage;
  }
  return context.exitCode;
}

function createProgram({ out, err }: Shell, commands: readonly Command[]): Command {
  const program = addConnectionOptions(new Command("ananta"))
    .description("Layer-4 load balancer and source NAT: show and change its state.")
    .addHelpText("after", EXIT_CODES_HELP);
  const placeOf = (command: Command): number => ENTRIES.findIndex(({ name }) => name === command.name());
  for (const command of commands.toSorted((a, b) => placeOf(a) - placeOf(b))) {
    const { heading = "Other:", summary = "" } = ENTRIES[placeOf(command)] ?? {};
    program.addCommand(command.helpGroup(heading).summary(summary));
  }
  program.configureHelp(FIRST_PAGE).commandsGroup("Other:").helpCommand("help [command]", "show help for a command");
  for (const command of withSubcommands(program)) {
    const takesFiles = command.options.some(({ short }) => short === "-f");
    command
      .addHelpText("after", () => examplesHelp(pathOf(command)))
      .exitOverride()
      .showHelpAfterError(`(${takesFiles ? "files come after -f; " : ""}--help shows what there is)`)
      .configureOutput({
        writeOut: (text) => out.write(text),
        writeErr: (text) => err.write(text),
        getOutHasColors: () => false,
        getErrHasColors: () => false,
      });
  }
  return program;
}

/** Returns a text such as "pool add". */
const pathOf = (command: Command): string =>
  command.parent === null ? "" : `${pathOf(command.parent)} ${command.name()}`.trim();

const withSubcommands = (command: Command): readonly Command[] => [
  command,
  ...command.commands.flatMap(withSubcommands),
];
