/** Runs `ananta` on the client as a user does, and reads its answer. */
import { resolve } from "node:path";
import { on } from "../site/commands.js";
import { connectionOfOperator } from "../site/site-file.js";

export interface Said {
  /** Cause that the tool names first; "": none. */
  readonly cause: string;
  /** All causes, also those that are only noticed. */
  readonly causes: readonly string[];
  /** Part of the path that is blamed; "": none. */
  readonly blamed: string;
  readonly text: string;
}

interface Finding {
  readonly cause: string;
  readonly hop: string;
  readonly text: string;
}
interface Scope extends Finding {
  readonly others: readonly Finding[];
}
interface FlowReport {
  readonly verdict?: { readonly cause: string; readonly by: string; readonly text: string };
}

export interface Run {
  /** Exit code, which is not 0 when a fault is found. */
  readonly code: number;
  readonly output: string;
}

/** Runs `ananta WORDS` on a server. */
export async function run(words: string, server = "client"): Promise<Run> {
  const program = resolve("dist", "cli", "main.js");
  const command = `${connectionOfOperator()} node ${program} ${words} 2>&1`;
  const [, output = "", code] = /^(.*)exit code (\d+)\n$/s.exec(
    await on(server, `code=0; ${command} || code=$?; echo "exit code $code"`, 90),
  )!; // the script always ends with this line
  return { code: Number(code), output };
}

/** Runs `ananta WORDS` on a server, and returns the answer as an object. */
export async function answerTo(words: string, server = "client"): Promise<unknown> {
  const { output } = await run(`${words} -o json`, server);
  if (!output.trimStart().startsWith("{")) throw new Error(`ananta ${words}: ${output.trim()}`);
  return JSON.parse(output);
}

export async function ask(words: string): Promise<Said> {
  const answer = (await answerTo(words)) as Scope | FlowReport;
  if (!("outcome" in answer)) {
    const { cause = "", by = "", text = "no host has seen it" } = (answer as FlowReport).verdict ?? {};
    const isFine = cause === "open" || cause === "closed";
    return isFine ? { cause: "", causes: [], blamed: "", text } : { cause, causes: [cause], blamed: by, text };
  }
  const { cause, hop, text, others } = answer as Scope;
  const noticed = others.map((one) => one.text).join("; ");
  const causes = [cause, ...others.map((one) => one.cause)].filter((one) => one !== "");
  return {
    cause,
    causes,
    blamed: hop === "unknown" ? "" : hop,
    text: [text, noticed].filter((one) => one !== "").join("; "),
  };
}
