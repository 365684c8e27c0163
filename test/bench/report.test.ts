import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { readOutput } from "./report/launch.js";
import { marked, withBlocks } from "./report/markdown.js";
import { MEASUREMENTS, type Name, NAMES, wordsOf } from "./report/measurements.js";
import { pagesOf, QUICK_WARNING } from "./report/pages.js";
import { type Origin, type Outcome, Records, type Result } from "./report/records.js";

const ORIGIN: Origin = { commit: "0123abcd", machine: "2 x Xeon, Linux 7.3, Node v24.0.0", isQuick: false };
const PAGE = "docs/reference/performance.md";
const read = (file: string): string => readFileSync(new URL(`../../${file}`, import.meta.url), "utf8");

describe("resuming", () => {
  const THREE: readonly Name[] = ["idle", "xdp", "dns"];

  function newFolder(): string {
    const folder = mkdtempSync(join(tmpdir(), "ananta-report-"));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    return folder;
  }

  /** One run of the report. Returns the measurements that it has begun. */
  async function run(records: Records, fates: Partial<Record<Name, "fails" | "is interrupted">> = {}, again = false) {
    const begun: Name[] = [];
    const measure = (name: Name): Promise<Outcome> => {
      begun.push(name);
      if (fates[name] === "is interrupted") return Promise.reject(new Error("interrupted"));
      const failure = fates[name] === "fails" ? "exit code 1" : null;
      return Promise.resolve({
        result: failure === null ? { figure: 1 } : null,
        failure,
        seconds: 1,
        stolenSeconds: 0,
      });
    };
    await records.complete(THREE, measure, again).catch(() => undefined);
    return begun;
  }

  test("a run goes on with the measurement that was interrupted", async () => {
    const folder = newFolder();
    expect(await run(new Records(folder, ORIGIN), { xdp: "is interrupted" })).toEqual(["idle", "xdp"]);
    const records = new Records(folder, ORIGIN);
    expect(await run(records)).toEqual(["xdp", "dns"]);
    expect(records.get("xdp")).toMatchObject({ result: { figure: 1 }, attempts: 1 });
    expect(await run(records)).toEqual([]);
    expect(await run(records, {}, true)).toEqual(THREE);
  });

  test("a failure does not end the run, and the next run counts its second attempt", async () => {
    const records = new Records(newFolder(), ORIGIN);
    expect(await run(records, { idle: "fails" })).toEqual(THREE);
    expect(records.get("idle")).toMatchObject({ result: null, failure: "exit code 1" });
    expect(await run(records)).toEqual(["idle"]);
    expect(records.get("idle")).toMatchObject({ failure: null, attempts: 2 });
  });

  test("results of another commit, of a quick run or of another machine are not used", async () => {
    const folder = newFolder();
    await run(new Records(folder, { ...ORIGIN, commit: "ffffffff" }));
    await run(new Records(folder, { ...ORIGIN, isQuick: true }));
    expect(await run(new Records(folder, ORIGIN))).toEqual(THREE);
    expect(() => new Records(folder, { ...ORIGIN, machine: "EPYC" })).toThrow("but this is EPYC");
  });
});

test.each([
  ['text\nRESULT {"a":1}\n', 0, { a: 1 }, null],
  ["text\n", 0, null, "it printed no RESULT"],
  ['RESULT {"a":', 137, null, "exit code 137"],
  ["ananta: knotd missing\n", 1, null, "ananta: knotd missing"],
  ['FAIL  a check\nRESULT {"a":1}\n', 1, { a: 1 }, "FAIL  a check"],
  ["text\n", null, null, "it took too long"],
])("the output %j with exit code %s has the result %j and the failure %j", (output, code, result, failure) => {
  expect(readOutput(output, code)).toEqual({ result, failure });
});

test("a quoted title is one word of a command", () => {
  expect(wordsOf("lab -- databases follow 'pool switch'")).toEqual(["lab", "databases", "follow", "pool switch"]);
});

describe("tables", () => {
  /** Each line has the name of a measurement, and its `RESULT` in a quick run. */
  const RECORDED = read("test/bench/report/quick-results.txt").split("\n");
  const recorded = (name: string): Result | null =>
    readOutput(RECORDED.find((line) => line.startsWith(`${name} `))?.slice(name.length + 1) ?? "", 0).result;
  const pages = pagesOf(ORIGIN, recorded);
  const block = (name: string, { files } = pages): string => files.get(PAGE)?.get(name) ?? "";

  test("a block has its commands, and the figures in the units of its columns", () => {
    const result = { queriesPerSecond: 59_183, p99Ms: 1.127, peerQueriesPerSecond: 113_640, peerP99Ms: null };
    const ofDns = pagesOf(ORIGIN, () => result);
    expect(block("dns", ofDns).split("\n")).toEqual([
      "```",
      `npm run ${MEASUREMENTS.dns.command}`,
      "```",
      "",
      "| server | queries/s | p99 at half of the Manager's rate, ms |",
      "|---|---|---|",
      "| Manager | 59,183 | 1.13 |",
      "| knot | 113,640 | - |",
    ]);
    expect(ofDns.missing.filter((figure) => figure.startsWith("dns."))).toEqual(["dns.peerP99Ms"]);
  });

  test("added CPU time leaves out that of the direct path, and is the mean of both directions for a GB", () => {
    const direct = { freshDirectCpuMicros: 100, upDirectCpuMicros: 1e6, downDirectCpuMicros: 1e6 };
    const ours = { freshKernelCpuMicros: 259, upKernelCpuMicros: 1.1e6, downKernelCpuMicros: 1.16e6 };
    const text = block(
      "connections",
      pagesOf(ORIGIN, () => ({ ...direct, ...ours })),
    );
    expect(text).toContain("| added CPU time per GB | 0.13 s |");
    expect(text).toContain("| added CPU time per connection | 159 us |");
  });

  test("recorded results have each figure of the tables, except those of parts that a quick run leaves out", () => {
    const leftOut = /^(busy\.(?!agentless|haproxy|nftables)|busy\.\w+(Stop|Kill|Starve|Restart)|backends\.(only|busy))/;
    const isRecorded = (figure: string): boolean => recorded(figure.split(".")[0] ?? "") !== null;
    expect(pages.missing.filter((figure) => isRecorded(figure) && !leftOut.test(figure))).toEqual([]);
  });

  test("each measurement is published", () => {
    const { missing } = pagesOf(ORIGIN, () => null);
    expect(NAMES.filter((name) => !missing.some((figure) => figure.startsWith(`${name}.`)))).toEqual([]);
  });

  test("a quick run says that its figures mean nothing", () => {
    expect(
      block(
        "origin",
        pagesOf({ ...ORIGIN, isQuick: true }, () => null),
      ),
    ).toContain(QUICK_WARNING);
    expect(block("origin")).not.toContain(QUICK_WARNING);
  });

  test.each([...pages.files])("%s has the titles and rows of each table between its markers", (file, blocks) => {
    const page = read(file);
    expect([...page.matchAll(/<!-- report: (\w+) -->/g)].map(([, name]) => name)).toEqual([...blocks.keys()]);
    for (const [name, text] of blocks) {
      const standing = page.split(`<!-- report: ${name} -->`)[1]?.split("<!-- end -->")[0] ?? "";
      const titles = text.match(/^\|.*\n\|---.*/gm) ?? [];
      const rowNames = text.match(/^\| [a-z`][^|]*\|/gim) ?? [];
      expect([...titles, ...rowNames].filter((part) => !standing.includes(`\n${part}`))).toEqual([]);
    }
  });

  test("writing replaces only the blocks, and refuses a page that has lost a marker", () => {
    const page = (a: string): string => `before\n${marked("a", a)}\nbetween\n${marked("b", "kept")}\nafter`;
    const blocks = new Map([["a", "costs $& more"]]);
    expect(withBlocks(page("old"), blocks)).toBe(page("costs $& more"));
    expect(() => withBlocks(page("old").replace("<!-- end -->", ""), blocks)).toThrow("the block a");
  });
});
