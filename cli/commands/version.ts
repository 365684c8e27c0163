/** `ananta version`: shows the versions of this program and of each replica. */
import { Command } from "commander";
import type { Context } from "../context.js";
import { EXIT } from "../terminal/exit-codes.js";
import { formatOption, isStructured, type Format, serializeAs } from "../terminal/output.js";
import { surveyedView } from "../reading.js";

interface VersionOptions {
  readonly client?: boolean;
  readonly output: Format;
}

export function versionCommand(context: Context): Command {
  return new Command("version")
    .description("version of this program and of the replicas")
    .option("--client", "only of this program")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runs(version));
}

async function version(context: Context, command: Command) {
  const { client = false, output } = command.opts<VersionOptions>();
  const own = context.shell.version;
  // Print our own version first, so that it is shown even if no replica answers.
  if (!isStructured(output)) context.print(`ananta ${own}\n`);
  else if (client) context.print(serializeAs("Version", { client: own }, output));
  if (client) return EXIT.ok;
  const { replicas } = await surveyedView(context, command);
  if (isStructured(output)) {
    const versions = replicas.map(({ nodeId, address, answer }) => ({
      nodeId,
      address,
      version: answer?.version ?? null,
    }));
    context.print(serializeAs("Version", { client: own, replicas: versions }, output));
    return EXIT.ok;
  }
  const rows = replicas.map(({ nodeId, address, answer, note }) => [
    nodeId ?? "?",
    address,
    answer?.version ?? "unreachable",
    note === "" ? " " : note,
  ]);
  context.printTable(["REPLICA", "ADDRESS", "VERSION", "NOTE"], rows);
  return EXIT.ok;
}
