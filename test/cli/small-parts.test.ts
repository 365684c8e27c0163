import { execFileSync } from "node:child_process";
import { describe, expect, it, test } from "vitest";
import { formatDuration, parseDuration, parsePeriod } from "../../cli/terminal/durations.js";
import {
  parseManifest,
  problemLine,
  readManifests,
  type ManifestObject,
  type ProblemLine,
} from "../../cli/objects/manifests.js";
import { UsageError } from "../../cli/terminal/exit-codes.js";
import { createTable, renderFields } from "../../cli/terminal/table.js";
import { parsePastTime } from "../../cli/terminal/times.js";
import { anantaAlone } from "../site/desk.js";

const plain = (_style: unknown, text: string): string => text;

describe("the table writer", () => {
  it("pads columns to their widest cell and leaves no space at line ends", () => {
    const table = createTable(["NAME", "N"], plain);
    expect(
      table.render([
        ["a", 1],
        ["longer", ""],
      ]),
    ).toBe("NAME     N\na        1\nlonger   <none>\n");
  });

  it("measures text without its colour", () => {
    const table = createTable(["A", "B"], (_style, text) => `<${text}>`);
    expect(table.render([[{ text: "xy", style: "good" }, "z"]])).toBe("A    B\n<xy>   z\n");
  });

  it("moves columns together on a terminal that is too narrow for them", () => {
    const rowOn = (columns: number): string =>
      createTable(["NAME", "N"], Object.assign(plain.bind(null), { columns })).render([["a", 1]], { header: false });
    expect([8, 7, 0].map(rowOn)).toEqual(["a      1\n", "a     1\n", "a      1\n"]);
  });

  it("keeps a row on one line, and sends no commands of users to the terminal", () => {
    const reason = "new kernel,\r\nthen\tnew disks\u001b[2J";
    expect(createTable(["NAME", "REASON"], plain).render([["a", reason]])).toBe(
      "NAME   REASON\na      new kernel, then new disks [2J\n",
    );
    expect(renderFields([["Drained", reason]], plain)).toBe("Drained:  new kernel, then new disks [2J\n");
  });

  it("keeps widths for later rows", () => {
    const table = createTable(["NAME", "N"], plain);
    table.render([["longer", 1]]);
    expect(table.render([["a", 2]], { header: false })).toBe("a        2\n");
  });
});

describe("durations", () => {
  it("are read with or without a unit", () => {
    expect(["500ms", "10s", "1.5m", "3"].map((text) => parseDuration(text, "--timeout"))).toEqual([
      500, 10_000, 90_000, 3_000,
    ]);
    for (const wrong of ["", "0", "-1s", "1w", "1e9h"])
      expect(() => parseDuration(wrong, "--timeout")).toThrow(`--timeout: "${wrong}" is not`);
    expect(() => parseDuration("720h", "--timeout")).toThrow('--timeout: "720h" is too long; use at most 596h');
  });

  it("may be longer than a timer if nobody waits for them", () => {
    const dayMs = 86_400_000;
    expect(parsePeriod("720h", "--horizon")).toBe(30 * dayMs);
    expect(parsePastTime("720h", 40 * dayMs, "--since")).toBe(10 * dayMs);
    expect([parsePeriod("7d", "--for"), parsePastTime("30d", 40 * dayMs, "--since")]).toEqual([7 * dayMs, 10 * dayMs]);
    expect(parsePastTime("1972-02-29", 1_000 * dayMs, "--at")).toBe(789 * dayMs);
    expect(() => parsePastTime("1971-02-29T12:00:00", 1_000 * dayMs, "--at")).toThrow("is not a time");
  });

  it("are printed in a short form", () => {
    expect([12, 1_500, 120_000].map(formatDuration)).toEqual(["12 ms", "1.5 s", "2 m"]);
  });
});

function parse(text: string): {
  readonly objects: readonly ManifestObject[];
  readonly problems: readonly ProblemLine[];
} {
  const objects: ManifestObject[] = [];
  const problems: ProblemLine[] = [];
  parseManifest("a.yaml", text, objects, problems);
  return { objects, problems };
}

describe("the position in a manifest", () => {
  const { objects } = parse(`kind: Vip
spec:
  address: "10.1"
  rules:
    - name: http
      port: 70000
    - {name: dns, prt: 53}
  outbound: {pools: [web, web]}
metadata:
  labels: &shared {app: x}
---
kind: BackendPool
metadata: {labels: {}}
`);
  const rows: [title: string, at: number, path: string, position: string, isName?: true][] = [
    ["a value is at the value", 0, "spec.rules[0].port", "6:13"],
    ["a value in one line is too", 0, "spec.rules[1].name", "7:14"],
    ["a wrong field is at its name", 0, "spec.rules[1].prt", "7:19", true],
    ["a block is at its key", 0, "spec.rules", "4:3"],
    ["an element of a list is at its start", 0, "spec.outbound.pools[1]", "8:27"],
    ["what is missing is where it should be", 0, "spec.rules[0].protocol", "5:7"],
    ["a missing top field is at the document's start", 0, "apiVersion", "1:1"],
    ["a second document counts from the file's start", 1, "kind", "12:7"],
    ["a missing name is at its metadata", 1, "metadata.name", "13:11"],
    ["the whole document is at its start", 1, "", "12:1"],
  ];
  it.each(rows)("%s", (...[, at, path, position, isName]) => {
    const line = problemLine(objects[at]!.source, { path, message: "x", ...(isName ? { isName } : {}) });
    expect(line).toBe(`a.yaml:${position}: ${path === "" ? "" : `${path}: `}x`);
  });

  it("is also found for syntax errors", () => {
    expect(parse("kind: Vip\nkind: Vip\n").problems).toEqual([
      "a.yaml:2:1: this field is written twice in one mapping; keep one",
    ]);
    expect(parse("spec:\n\tx: 1\n").problems).toEqual([
      "a.yaml:2:1: a tab at the start of a line; YAML is indented with spaces",
    ]);
    expect(parse("kind: Vip\nspec:\u00a0x\n").problems).toEqual([
      "a.yaml:2:6: a no-break space; type a normal one instead",
    ]);
    expect(parse("```yaml\nkind: Vip\n```\n").problems).toEqual([
      "a.yaml:1:1: ``` is not YAML; remove the lines with it",
    ]);
  });

  const mistakes: [title: string, text: string, problem: string][] = [
    ["a line too far left", "a:\n    - b: 1\n   - b: 2\n", "3:1: this line does not fit those above it"],
    ["a line too far right", "a:\n  - b: 1\n   - b: 2\n", "3:4: this line does not fit those above it"],
    ["a field too far right", "a:\n  b: 1\n   c: 2\n", "2:6: another field follows in this value"],
    ["a list item without a space", "a:\n  - b: 1\n  -b: 2\n", "3:1: this line does not fit those above it"],
    ["two fields on a line", "a: http b: 2\n", "1:4: another field follows in this value"],
    ["a field without a colon", "a: 1\nport 80\nb: 2\n", 'a field without ": "'],
    ["a file that is cut off", "a: 1\npor", 'a field without ": "'],
    ["a quote without its end", 'a: 1\nb: "web\nc: 2\n', "2:4: this quote has no end"],
    ["a quote without its end before another", 'a: 1\nb: "web\nc: "2"\n', "2:4: this quote has no end"],
    ["a bracket too far left", "a:\n  b: [\n    1\n]\n", "4:1: this ] stands too far left"],
    ["an asterisk", "a: 1\nb: *web\n", '2:4: "*" begins a reference in YAML; put the value in quotes'],
    ["a backslash in quotes", 'a: "C:\\web"\n', "use single quotes for text with a backslash"],
  ];
  it.each(mistakes)("of %s has plain words beside it", (_title, text, problem) => {
    expect(parse(text).problems.join("\n")).toContain(problem);
  });

  it("is found inside the items of a list", () => {
    const list = parse("apiVersion: ananta/v1\nkind: List\nitems:\n  - kind: Vip\n    spec: {address: x}\n");
    expect(problemLine(list.objects[0]!.source, { path: "spec.address", message: "x" })).toBe(
      "a.yaml:5:21: spec.address: x",
    );
    expect(parse("apiVersion: ananta/v1\nkind: List\nitems: 3\n").problems).toEqual([
      "a.yaml:3:8: items: 3 is not a list of objects",
    ]);
  });

  it("comes with the advice to quote the written text, not the value that YAML makes of it", () => {
    const { objects: labelled } = parse("metadata:\n  labels:\n    release: 1.10\n");
    const problem = { path: "metadata.labels.release", message: 'labels are text; write "1.1" in quotes' };
    expect(labelled.map(({ source }) => problemLine(source, problem))).toEqual([
      'a.yaml:3:14: metadata.labels.release: labels are text; write "1.10" in quotes',
    ]);
  });

  it("works for documents with only comments, or without content", () => {
    expect(parse("")).toEqual({ objects: [], problems: [] });
    expect(parse("# a\n---\n# b\n---\n")).toEqual({ objects: [], problems: [] });
  });
});

test("a folder that may not be read is a wrong argument, not a defect with an unknown outcome", async () => {
  const refuse = (): Promise<never> => Promise.reject(Object.assign(new Error("scandir"), { code: "EACCES" }));
  const files = { read: refuse, manifestsIn: refuse, write: refuse, remove: refuse };
  await expect(readManifests(["site"], files)).rejects.toThrow(new UsageError("site: permission denied"));
});

describe("completion", () => {
  /** Completions that bash offers for a line, with a substitute for the program itself. */
  async function offers(...words: readonly string[]): Promise<readonly string[]> {
    const { out } = await anantaAlone("completion bash");
    const quoted = words.map((word) => `'${word}'`).join(" ");
    const script = `${out}\nananta() { printf 'vip/web\\nvip/api\\n'; }\nCOMP_WORDS=(ananta ${quoted}); COMP_CWORD=${words.length}; _ananta; printf '%s\\n' "\${COMPREPLY[@]}"`;
    return execFileSync("bash", ["-c", script], { encoding: "utf8" }).trim().split("\n").sort();
  }

  it("in bash offers commands, types, names, options and their values", async () => {
    expect(await offers("de")).toEqual(["delete", "describe"]);
    expect(await offers("get", "v")).toEqual(["vip", "vips"]);
    expect(await offers("get", "-o", "wide", "vip", "")).toEqual(["api", "web"]);
    expect(await offers("get", "vips", "-o", "j")).toEqual(["json"]);
    expect(await offers("get", "vips", "--st")).toEqual(["--stale"]);
    expect(await offers("snat", "")).toEqual(["forecast", "list", "usage", "who"]);
    expect(await offers("snat", "list", "--v")).toEqual(["--vip"]);
    expect(await offers("mux", "")).toEqual(["drain", "remove", "rotate-key", "undrain"]);
    expect(await offers("mux", "drain", "")).toEqual(["api", "web"]); // the lines that `get mux -o name` prints
    expect(await offers("mux", "drain", "api", "--f")).toEqual(["--force"]);
    expect(await offers("completion", "")).toEqual(["bash", "fish", "zsh"]);
    expect(await offers("apply", "--endp")).toEqual(["--endpoints"]);
  });

  it("is generated for zsh and fish from the same commands", async () => {
    expect((await anantaAlone("completion zsh")).out).toMatch(/^#compdef ananta\n/);
    const fish = (await anantaAlone("completion fish")).out;
    expect(fish).toContain("complete -c ananta -n '__fish_use_subcommand' -a apply -d");
    expect(fish).toContain(
      "'__fish_seen_subcommand_from mux; and __fish_seen_subcommand_from drain' -a '(__ananta_names mux)'",
    );
    expect(fish).toContain("-s o -l output -x -a 'table wide json yaml name'");
  });
});

test.each(["8.0", "1.10", "0001", "0x10", "1e3", "true"])(
  "the text %s of a health check stays as it is typed",
  (text) => {
    const yaml = `{ kind: BackendPool, spec: { probe: { port: 0x10, sendText: &text ${text}, expectText: *text } } }`;
    const objects: ManifestObject[] = [];
    parseManifest("pool.yaml", yaml, objects, []);
    expect(JSON.stringify(objects)).toContain(JSON.stringify({ port: 16, sendText: text, expectText: text }));
  },
);
