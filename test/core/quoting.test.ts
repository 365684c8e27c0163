/** Random texts go through the quoting, and then through the real program that reads it. */
import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { nftString, shellWord, unitWord } from "../../lib/core/quoting.js";
import { createRandom } from "../../lib/core/random.js";
import { testSeed } from "../kit/virtual-world.js";

const PRINTABLE = " \"'\\$%#;&|()[]{}*?!~`=:+-nxä";

function texts(alphabet: string): readonly string[] {
  const random = createRandom(testSeed("quoting"));
  const letter = (): string => alphabet.charAt(random.below(alphabet.length));
  return Array.from({ length: 300 }, () => Array.from({ length: random.below(8) }, letter).join(""));
}

test("a shell reads each word as it was", () => {
  const words = texts(`${PRINTABLE}\n\r\t`);
  const printed = execFileSync("sh", ["-c", String.raw`printf '%s\0' ${words.map(shellWord).join(" ")}`]);
  expect(printed.toString().split("\0")).toEqual([...words, ""]);
});

test.runIf(spawnSync("systemd-analyze", ["--version"]).status === 0)("systemd reads each path as it was", () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-quoting-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const paths = texts(PRINTABLE).map((text) => `/a${text}`);
  const file = join(folder, "paths.service");
  const lines = paths.map((path) => `ReadWritePaths=${unitWord(path)}`);
  writeFileSync(file, ["[Service]", "ExecStart=/bin/true", ...lines, ""].join("\n"));
  // With this level it prints the unit as it has understood it.
  const env = { ...process.env, SYSTEMD_LOG_LEVEL: "debug" };
  const { stdout } = spawnSync("systemd-analyze", ["verify", file], { env, encoding: "utf8" });
  expect(/ReadWritePaths: (.*)/.exec(stdout)?.[1]).toBe(paths.join(" "));
});

test.each(["a\nb", "a\rb", "a\0b"])("%j is in no unit and no rule of nftables", (text) => {
  expect(() => unitWord(text)).toThrow("cannot be written");
  expect(nftString(text)).toBeNull();
});

test("a string of nftables has no quote and no wildcard", () => {
  expect(["eth0.7", 'a";b', "eth*"].map(nftString)).toEqual(['"eth0.7"', null, null]);
});
