/** `ananta cluster snapshot backup`, and what a restore does when it cannot go on. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { EXIT } from "../../cli/terminal/exit-codes.js";
import { CLUSTER_ID } from "../site/virtual-managers.js";
import type { Run } from "../site/desk.js";
import { CliSite } from "./cli-site.js";

const DAY_MS = 86_400_000;

const diskOf = (site: CliSite) => site.world.disk("desk");
const backups = (site: CliSite): readonly string[] => diskOf(site).filePaths.filter((path) => path.endsWith(".snap"));
const backup = (site: CliSite, keep = 3): Promise<Run> => site.run(`cluster snapshot backup /backups --keep ${keep}`);

describe("ananta cluster snapshot backup", () => {
  test("makes a file that status accepts, and keeps the newest ones", async () => {
    const site = await CliSite.start("keep");
    const made: string[] = [];
    for (let day = 0; day < 5; day++) {
      const { index } = site;
      const { code, err, out } = await backup(site);
      expect({ code, err }).toEqual({ code: EXIT.ok, err: "" });
      const path = /File: +(\S+)/.exec(out)?.[1] ?? "";
      expect(out).toContain(`index ${index}, term ${site.whole.managers.manager(1).raftStatus().term}`);
      expect(await site.run(`cluster snapshot status ${path}`)).toMatchObject({ code: EXIT.ok });
      expect(out.includes("removed")).toBe(day >= 3);
      made.push(path);
      await site.world.advance(100); // the backup is recorded in the log
      site.world.jumpClock("desk", { wallMs: DAY_MS });
    }
    expect([...backups(site)].sort()).toEqual(made.slice(-3));
  });

  test("on a full disk changes nothing, and says so in one line", async () => {
    const site = await CliSite.start("full disk");
    await backup(site, 1);
    const before = backups(site);
    site.world.jumpClock("desk", { wallMs: DAY_MS });
    diskOf(site).setFreeBytes(100);
    const { code, out, err } = await backup(site, 1);
    expect({ code, out }).toEqual({ code: EXIT.refused, out: "" });
    expect(err).toMatch(/^error: .*no space left on device.*\n$/);
    expect(backups(site)).toEqual(before);
  });

  test("does not count an incomplete file, and does not remove it while another backup may write it", async () => {
    const site = await CliSite.start("incomplete");
    await backup(site);
    const [first = ""] = backups(site);
    site.world.jumpClock("desk", { wallMs: DAY_MS });
    const partial = "/backups/ananta-20990101T000000Z.snap";
    await site.world.run(site.world.env("desk").disk.openFile(partial));
    await backup(site, 2);
    expect(backups(site)).toHaveLength(3);
    expect(backups(site)).toEqual(expect.arrayContaining([first, partial]));
  });

  test("keeps the new file when the clock has been set back", async () => {
    const site = await CliSite.start("clock");
    await backup(site);
    site.world.jumpClock("desk", { wallMs: -DAY_MS });
    const { out } = await backup(site, 1);
    expect(backups(site)).toHaveLength(1);
    expect(out).toContain(`${backups(site)[0] ?? ""}\n`);
  });
});

describe("ananta cluster snapshot restore", () => {
  const FOLDER = "/var/lib/ananta/manager-2";

  function settingsFile(): string {
    const folder = mkdtempSync(join(tmpdir(), "ananta-restore-"));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const path = join(folder, "manager.json");
    const replicas = [{ nodeId: 1, raftAddress: "10.0.0.1:7100", apiAddress: "10.0.0.1:7400" }];
    writeFileSync(
      path,
      JSON.stringify({ nodeId: 1, clusterId: CLUSTER_ID, clusterEpoch: 2, dataFolder: FOLDER, replicas }),
    );
    return path;
  }

  test("changes nothing in a folder that has data, and after a full disk can be repeated", async () => {
    const site = await CliSite.start("restore");
    await site.run("cluster snapshot backup /backups --no-history");
    const words = `cluster snapshot restore ${backups(site)[0] ?? ""} --config ${settingsFile()}`;
    const contents = (): readonly string[] =>
      [...diskOf(site).filePaths, ...diskOf(site).storeFolders].filter((path) => path.startsWith(FOLDER));

    diskOf(site).setFreeBytes(200);
    const full = await site.run(words);
    expect(full).toMatchObject({ code: EXIT.refused, out: "" });
    expect(full.err).toMatch(/^error: .*no space left on device.*\n$/);
    expect(contents()).toEqual([]);

    diskOf(site).mend();
    expect(await site.run(words)).toMatchObject({ code: EXIT.ok });
    const restored = contents();
    expect(await site.run(words)).toEqual({
      code: EXIT.refused,
      out: "",
      err: `error: The folder ${FOLDER} holds a replica's data already ("hard-state"); restore into an empty one. (FAILED_PRECONDITION)\n`,
    });
    expect(contents()).toEqual(restored);
  });
});
