/**
 * Runs the commands behind the console's forms in this process, with the operator's own connection. Only these commands
 * can be run, and form input is never parsed as an option.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { Shell } from "../terminal/shell.js";

export interface CommandResult {
  readonly code: number;
  readonly text: string;
}

/** Runs one command line of `ananta`. */
export type RunCommand = (words: readonly string[], shell: Shell) => Promise<number>;

type Form = Readonly<Record<string, unknown>>;

const COMMANDS: Readonly<Record<string, (form: Form) => readonly string[]>> = {
  "/api/scope": (form) => [
    ...["scope", "tcp", ...vipOf(form), wordOf(form, "port")],
    ...(hasText(form["from"]) ? ["--from", wordOf(form, "from")] : []),
  ],
  "/api/flow": (form) => ["flow", "why", wordOf(form, "protocol"), wordOf(form, "source"), wordOf(form, "destination")],
};

export const isFormCommand = (path: string): boolean => Object.hasOwn(COMMANDS, path);

export async function runForm(path: string, body: unknown, shell: Shell, run: RunCommand): Promise<CommandResult> {
  if (typeof body !== "object" || body === null) throw new AnantaError("INVALID_ARGUMENT", "the form is empty");
  const words = COMMANDS[path]?.(body as Form) ?? [];
  let text = `$ ananta ${words.join(" ")}\n`;
  const output = { write: (part: string) => void (text += part), isTty: false };
  const code = await run(words, { ...shell, out: output, err: output });
  return { code, text };
}

const hasText = (value: unknown): boolean => typeof value === "string" && value.trim() !== "";

/** Returns the command-line words that name the form's VIP, which the page may give as "TENANT/VIP". */
function vipOf(form: Form): readonly string[] {
  const [tenant, vip, ...more] = String(form["vip"]).split("/");
  if (vip === undefined || more.length > 0) return [wordOf(form, "vip")];
  return ["--tenant", wordOf({ tenant }, "tenant"), wordOf({ vip }, "vip")];
}

export function wordOf(form: Form, name: string): string {
  const value = form[name];
  const word = typeof value === "string" ? value.trim() : "";
  if (/^[A-Za-z0-9[][A-Za-z0-9.:[\]-]{0,127}$/.test(word)) return word;
  throw new AnantaError("INVALID_ARGUMENT", `${name}: write an address, a name or a number`);
}
