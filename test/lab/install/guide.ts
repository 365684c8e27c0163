/** Types the commands of a page of the docs, and compares their output with that on the page. */
import { readFileSync } from "node:fs";
import { expect } from "../checks/check.js";
import { on } from "../site/commands.js";
import { systemNamed } from "./lan.js";
import { tokenIn } from "./sites.js";

/** "..." stands for any text. Warnings depend on the system, so a page shows none. */
function matches(output: string, shown: string): boolean {
  const parts = shown.split(/\n?\.{3}\n?/).map((part) => part.replaceAll(/[^\w\s]/g, "\\$&"));
  return new RegExp(`^${parts.join(".*")}$`, "s").test(output.replaceAll(/^warning: .*\n/gm, "").trim());
}

export class Guide {
  readonly #text: string;
  #token = "";

  constructor(page: string) {
    this.#text = readFileSync(`docs/${page}.md`, "utf8");
  }

  /** Returns a script that writes the block whose first line is "# PATH". */
  fileScript(path: string): string {
    const block = this.#text.split(/^```.*\n/m).find((text) => text.startsWith(`# ${path}\n`));
    if (block === undefined) throw new Error(`the page does not show ${path}`);
    return `cat >${path} <<'END'\n${block}END\n`;
  }

  /** Runs the lines such as "web1$ COMMAND" under a heading. One that may fail says so: "# may exit with 3". */
  async follow(heading: string): Promise<void> {
    const section = this.#text.split(/^## /m).find((text) => text.startsWith(`${heading}\n`)) ?? "";
    const steps = [...section.matchAll(/^(\w+)\$ ((?:.*\\\n)*.*)\n((?:(?!\w+\$ |```).*\n)*)/gm)];
    expect(steps.length > 0, `no commands under "${heading}"`);
    for (const [, place = "", written = "", shown = ""] of steps) {
      const command = written.replace("TOKEN", () => this.#token);
      const { code, output } = (await systemNamed(place)?.attempt(command)) ?? {
        code: 0,
        output: await on(place, command),
      };
      const isRight = (code === 0 || command.endsWith(`# may exit with ${code}`)) && matches(output, shown.trim());
      expect(isRight, `${place}$ ${command}\n${output}exit code ${code}`);
      if (command.startsWith("ananta init")) this.#token = tokenIn(output);
    }
  }
}
