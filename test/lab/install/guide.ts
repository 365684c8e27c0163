/**
 * Types the commands of a page of the docs, and compares their output with that on the page.
 *
 * A command follows a prompt such as "web1$ " or "$ ". In its output, "..." stands for any text. Its comment may say:
 *
 *     exits with 3, may exit with 3     the exit code, which is otherwise 0
 *     after a moment, repeat until      it is repeated until it prints what the page shows
 *     the same on web2 and web3         it then runs there, and the output has that name
 */
import { readFileSync } from "node:fs";
import { until } from "../../kit/until.js";
import { expect } from "../checks/check.js";
import { typeOnLan } from "./lan.js";
import type { Ending } from "./system.js";

/** Runs a command at the place that its prompt names; "" for a bare "$". */
export type Terminal = (place: string, command: string) => Promise<Ending>;

/** Does what a section's prose asks for, and checks what it promises. `type` runs its commands. */
type Scene = (type: () => Promise<void>) => Promise<unknown>;

interface Step {
  readonly place: string;
  readonly command: string;
  readonly shown: string;
}

const STEP = /^([\w-]*)\$ ((?:.*\\\n)*.*)\n((?:(?![\w-]*\$ |```).*\n)*)/gm;

function stepsIn(section: string): readonly Step[] {
  return [...section.matchAll(STEP)].flatMap(([, place = "", command = "", shown = ""]) => {
    const others = /#.*the same on (.*)/.exec(command)?.[1]?.match(/[a-z]+\d/g) ?? [];
    return [place, ...others].map((name) => ({ place: name, command, shown: shown.replaceAll(place, name).trim() }));
  });
}

/** Warnings depend on the system, so they count only if the page shows one. */
function matches(output: string, shown: string): boolean {
  const parts = shown.split(/\n?\.{3}\n?/).map((part) => part.replaceAll(/[^\w\s]/g, "\\$&"));
  const compared = /^warning: /m.test(shown) ? output : output.replaceAll(/^warning: .*\n/gm, "");
  return new RegExp(`^${parts.join(".*")}$`, "s").test(compared.trim());
}

function allowsCode(command: string, code: number): boolean {
  const [, verb, named = "0"] = /#.*(exits|may exit) with (\d+)/.exec(command) ?? [];
  return code === Number(named) || (code === 0 && verb === "may exit");
}

export class Guide {
  readonly #text: string;
  readonly #terminal: Terminal;
  /** Commands by the heading of their section. Those before the first section have the page's title. */
  readonly #sections = new Map<string, readonly Step[]>();
  /** Replaces TOKEN: the token of the latest `ananta join` that a command has printed. */
  #token = "";

  constructor(page: string, terminal: Terminal = typeOnLan) {
    this.#text = readFileSync(`docs/${page}.md`, "utf8");
    this.#terminal = terminal;
    for (const section of this.#text.replace(/^# /, "").split(/^## /m)) {
      const steps = stepsIn(section);
      if (steps.length > 0) this.#sections.set(section.slice(0, section.indexOf("\n")), steps);
    }
  }

  /** Headings of the sections that have commands. */
  get headings(): readonly string[] {
    return [...this.#sections.keys()];
  }

  /** Returns the block whose first line is "# PATH". */
  file(path: string): string {
    const block = this.#text.split(/^```.*\n/m).find((text) => text.startsWith(`# ${path}\n`));
    if (block === undefined) throw new Error(`the page does not show ${path}`);
    return block;
  }

  /** Returns a script that writes that block to its path. */
  fileScript(path: string): string {
    return `cat >${path} <<'END'\n${this.file(path)}END\n`;
  }

  /** Runs the commands of one section. */
  async follow(heading: string): Promise<void> {
    const steps = this.#sections.get(heading);
    if (steps === undefined) throw new Error(`no commands under "${heading}"`);
    for (const step of steps) {
      const mayRepeat = /#.*(after a moment|repeat until)/.test(step.command);
      await (mayRepeat ? until(`the output of ${step.command}`, () => this.#type(step)) : this.#type(step));
    }
  }

  /** Runs all sections in their order, each within its scene if it has one. Resolves with a summary. */
  async followAll(scenes: Readonly<Record<string, Scene>> = {}): Promise<string> {
    for (const heading of Object.keys(scenes)) expect(this.#sections.has(heading), `no commands under "${heading}"`);
    const left = new Set(this.headings);
    for (const heading of this.headings) {
      const type = (): Promise<void> => this.follow(heading).then(() => void left.delete(heading));
      await (scenes[heading]?.(type) ?? type());
    }
    expect(left.size === 0, `no command was typed under "${[...left].join('", "')}"`);
    return `${[...this.#sections.values()].flat().length} commands`;
  }

  async #type({ place, command: written, shown }: Step): Promise<true> {
    const command = written.replace(/\bTOKEN\b/, () => this.#token);
    const { code, output } = await this.#terminal(place, command);
    this.#token = /ananta join [\d.]+ (\S+)/.exec(output)?.[1] ?? this.#token;
    const seen = output.replaceAll(this.#token || "TOKEN", "TOKEN");
    expect(allowsCode(command, code) && matches(seen, shown), `${place}$ ${command}\n${output}exit code ${code}`);
    return true;
  }
}
