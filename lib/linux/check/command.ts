/**
 * The options `--check` and `--remove` of a MUX or Host Agent. The process examines or cleans up the server, and ends.
 */
import { AnantaError } from "../../core/errors.js";
import { removeAll, type Removal } from "../removal.js";
import { type Finding, formatFindings } from "./finding.js";

/** Lines of `--help` about these options. */
export const SERVER_COMMANDS_HELP = [
  "--check    rehearses a start and says how to mend what is wrong; exits 1 when something does not work",
  "--remove   takes away what the process ever made on this server, also after a crash; needs no settings",
  "-o json    prints either as JSON",
  "",
] as const;

export interface ServerCommand {
  readonly kind: "run" | "check" | "remove";
  readonly isJson: boolean;
  /** The other arguments, which are settings. */
  readonly settings: readonly string[];
}

/** Throws INVALID_ARGUMENT for an unknown output format. */
export function serverCommand(argv: readonly string[]): ServerCommand {
  const settings: string[] = [];
  let kind: ServerCommand["kind"] = "run";
  let output = "table";
  for (let at = 0; at < argv.length; at++) {
    const word = argv[at] ?? "";
    const inline = /^(?:-o|--output)=(.*)$/.exec(word)?.[1];
    if (word === "--check") kind = "check";
    else if (word === "--remove") kind = "remove";
    else if (word === "-o" || word === "--output") output = argv[++at] ?? "";
    else if (inline !== undefined) output = inline;
    else settings.push(word);
  }
  if (output !== "table" && output !== "json")
    throw new AnantaError("INVALID_ARGUMENT", `-o: "${output}" is not an output; use table or json`);
  return { kind, isJson: output === "json", settings };
}

/** Returns the exit code: 1 if there is an error. */
export function printFindings(findings: readonly Finding[], isJson: boolean): number {
  process.stdout.write(isJson ? `${JSON.stringify(findings, null, 2)}\n` : formatFindings(findings));
  return findings.some(({ level }) => level === "error") ? 1 : 0;
}

/** Returns the exit code: 1 if something could not be removed. */
export async function printRemoval(removals: readonly Removal[], isJson: boolean): Promise<number> {
  const { lines, isComplete } = await removeAll(removals);
  process.stdout.write(isJson ? `${JSON.stringify(lines, null, 2)}\n` : lines.map((line) => `${line}\n`).join(""));
  return isComplete ? 0 : 1;
}
