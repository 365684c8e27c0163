/** A node id runs on one disk only. */
import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { hasDisk, openDisk } from "../../kubernetes/pods/managers/disk.js";
import { type Member, newMember, RECORD_MAP, recordIn, writeRecord } from "../../kubernetes/pods/managers/record.js";
import { Namespace } from "../../kubernetes/pods/namespace.js";
import { nodeClock } from "../../lib/runtime/node/clock.js";
import { FakeApi } from "./fake-api.js";

async function podOf(start: Member["start"], backup: readonly string[] = []) {
  const server = new FakeApi();
  const namespace = new Namespace(server.client(nodeClock), "ananta");
  const members = [newMember({ id: 4, start, backup, hasClaim: false })];
  const record = { epoch: 2, nextId: 5, members, voters: [4], proposed: null, former: [], hasServed: false };
  await writeRecord(namespace, null, record);
  const folder = mkdtempSync(join(tmpdir(), "ananta-disk-"));
  const wipe = (): void => rmSync(folder, { recursive: true, force: true });
  onTestFinished(wipe);
  const open = (nodeId = 4) => openDisk(namespace, { clusterId: "site", nodeId, folder });
  const isLost = async () => recordIn((await namespace.get("configmaps", RECORD_MAP))!).members[0]!.isLost;
  return { server, folder, open, wipe, isLost };
}

test.each(["found", "join"] as const)(
  "a Manager that was to %s does not do so again on an empty disk",
  async (start) => {
    const { open, wipe, isLost } = await podOf(start);
    const settings = await open();
    expect(settings).toMatchObject({ clusterEpoch: 2, bootstrap: start === "found", join: start === "join" });
    expect([hasDisk(settings), await isLost()]).toEqual([true, false]);
    wipe();
    expect(hasDisk(settings)).toBe(false);
    for (let attempt = 0; attempt < 2; attempt++) await expect(open()).rejects.toThrow("has lost its data");
    expect(await isLost()).toBe(true);
  },
);

test.each([
  ["adopt", []],
  ["restore", ["ananta-backup-gone-000"]],
] as const)("a Manager with nothing to %s reports its loss", async (start, backup) => {
  const { open, isLost } = await podOf(start, backup);
  await expect(open()).rejects.toThrow("has lost its data");
  expect(await isLost()).toBe(true);
});

test("a Manager that cannot look at its data does not report them as lost", async () => {
  const { folder, open, isLost } = await podOf("adopt");
  const log = join(folder, "log");
  symlinkSync(log, log); // stat fails, and not with ENOENT
  await expect(open()).rejects.toThrow(`cannot look for ${log}`);
  expect(await isLost()).toBe(false);
  rmSync(log);
  mkdirSync(log);
  expect(await open()).toMatchObject({ dataFolder: folder });
});

test("a Manager starts again without the API server, and one that is no member never starts", async () => {
  const { server, open } = await podOf("found");
  const settings = await open();
  await expect(open(3)).rejects.toThrow("is no member");
  server.breakDown();
  expect(await open()).toEqual(settings);
});

test.each(["ananta-authority", "ananta-backup-/../x"])("a Manager cannot pass %s off as a backup", async (name) => {
  await expect((await podOf("restore", [name])).isLost()).rejects.toThrow("is damaged");
});
