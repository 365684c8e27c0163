/** Asks the user for yes or no. Without a terminal the answer is no. */
import { createInterface } from "node:readline";

/** Ctrl-C and Ctrl-D call `cancelled`, and count as no. Readline consumes Ctrl-C, so no SIGINT is raised. */
export function confirm(question: string, cancelled?: () => void): Promise<boolean> {
  if (!process.stdin.isTTY) return Promise.resolve(false);
  const lines = createInterface({ input: process.stdin, output: process.stderr });
  return new Promise((resolve) => {
    let answer: string | undefined;
    lines.on("close", () => {
      if (answer === undefined) cancelled?.();
      resolve(/^y(es)?$/i.test(answer?.trim() ?? ""));
    });
    lines.question(`${question} [y/N] `, (text) => {
      answer = text;
      lines.close();
    });
  });
}
