/** systemd accepts the units of a rendered site. Nothing is started. */
import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { renderSite } from "../../cli/site/render.js";
import { readSite } from "../../cli/site/site-file.js";
import { SITE_FILE } from "./site-file.js";

/** Folders with characters that have a meaning in units. */
const ODD_PATHS = `managers: { dataFolder: '/var/lib/ananta/50% of it' }
hosts: { dataFolder: '/var/lib/my "data": new' }
backups: { folder: '/srv/100%"$HOME', schedule: hourly }
`;

const hasSystemd = spawnSync("systemd-analyze", ["--version"]).status === 0;

it.runIf(hasSystemd)("systemd-analyze verify finds nothing wrong with the units of any server", () => {
  const folder = mkdtempSync(join(tmpdir(), "ananta-units-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const text = SITE_FILE.replace("servers:", `${ODD_PATHS}servers:`);
  const read = readSite("site.yaml", text);
  if ("problems" in read) throw new Error(read.problems.join("\n"));
  const units = new Map<string, string[]>();
  for (const file of renderSite(read.site).filter(({ path }) => /\.(service|timer)$/.test(path))) {
    const path = join(folder, file.path);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, file.text);
    const server = file.path.split("/", 1)[0] ?? "";
    units.set(server, [...(units.get(server) ?? []), path]);
  }
  const textOf = (name: string): string => readFileSync(join(folder, `ctl1/etc/systemd/system/${name}`), "utf8");
  expect(textOf("ananta-manager.service")).toContain(String.raw`StateDirectory="ananta/50%% of it"`);
  expect(textOf("ananta-backup.service")).toContain(String.raw` backup "/srv/100%%\"$$HOME" --keep`);
  expect([...units.keys()]).toEqual(["ctl1", "ctl2", "all3", "lb1", "web1"]);
  for (const paths of units.values()) {
    const { status, stdout, stderr } = spawnSync("systemd-analyze", ["verify", ...paths], { encoding: "utf8" });
    expect({ status, text: stdout + stderr }).toEqual({ status: 0, text: "" });
  }
});

it.each([
  String.raw`managers: { dataFolder: "/srv/data\nExecStartPre=+/bin/true\n#" }`,
  String.raw`hosts: { dataFolder: "/var/lib/a\rUser=root" }`,
  String.raw`hosts: { dataFolder: "/srv/a\0User=root" }`,
])("%s adds no line to a unit", (line) => {
  expect(readSite("site.yaml", SITE_FILE.replace("servers:", `${line}\nservers:`))).toEqual({
    problems: [expect.stringMatching(/dataFolder.*control character/)],
  });
});
