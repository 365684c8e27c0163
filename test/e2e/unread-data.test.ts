/** The owners of stored data, on real files that cannot be read or are damaged: each refuses, or keeps a copy. */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync, statSync } from "node:fs";
import { symlinkSync, truncateSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterAll, describe, expect, test } from "vitest";
import { HeldRanges } from "../../agent/control/held-ranges.js";
import { linuxServer } from "../../cli/install/linux-server.js";
import { restoreReplica, snapshotFacts, succeedReplica } from "../../cli/snapshot/restore-replica.js";
import type { Term } from "../../lib/core/brands.js";
import { createRandom } from "../../lib/core/random.js";
import { utf8 } from "../../lib/core/utf8.js";
import { createNodeDisk } from "../../lib/runtime/node/disk.js";
import { syncFolders } from "../../lib/identity/role-folders.js";
import * as server from "../../lib/identity/server-folder.js";
import { nodeClock } from "../../lib/runtime/node/env.js";
import { putRecord } from "../../manager/history/records.js";
import { TAIL_KEY } from "../../manager/raft/storage/keys.js";
import { LevelStorage } from "../../manager/raft/storage/level-storage.js";
import { managerSettings } from "../../manager/settings.js";
import { DataFolder } from "../../sandbox/launcher/data-folder.js";
import { built, CAN_FAIL_CALLS, runFailing } from "../kit/failing-calls.js";
import { silentLog } from "../kit/silent-log.js";
import { batch, entries, meta, stored, texts } from "../raft/storage-contract.js";

const scratch = mkdtempSync(join(tmpdir(), "ananta-unread-"));
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

const disk = createNodeDisk(scratch);
const newFolder = (): string => mkdtempSync(join(scratch, "data-"));
const pathsIn = (folder: string, name: RegExp): string[] =>
  readdirSync(folder)
    .filter((one) => name.test(one))
    .sort()
    .map((one) => join(folder, one));

describe("a Manager's log", () => {
  const REPLICA = { owner: { clusterId: "test", clusterEpoch: 1, nodeId: 1 }, bootstrap: true };
  const storageIn = (folder: string, changes = {}) =>
    new LevelStorage({ disk, clock: nodeClock, folder, ...REPLICA, ...changes });

  async function withStorage(folder: string, work?: (storage: LevelStorage) => Promise<void>) {
    const storage = storageIn(folder);
    const opened = await storage.open();
    await work?.(storage);
    await storage.close();
    return opened;
  }

  test.runIf(CAN_FAIL_CALLS)("keeps its snapshot if the table with it cannot be opened once", async () => {
    const folder = newFolder();
    const chunk = "x".repeat(5_000_000); // more than LevelDB keeps in memory, so the later records go to another file
    const snapshot = stored(meta(3, 1), [chunk]);
    await withStorage(folder, async (storage) => {
      await storage.persist(batch({ entries: entries(1, 3, 1) }));
      await storage.writeSnapshotChunk(snapshot.meta, 0, Buffer.from(chunk));
      await storage.completeSnapshot(snapshot);
      await storage.compactTo(snapshot.meta.index);
      await storage.persist(batch({ hardState: { term: 2 as Term, votedFor: null }, entries: entries(4, 5, 2) }));
      await storage.markRepaired();
    });
    await withStorage(folder);
    const script = `
      const disk = (${built("lib/runtime/node/disk")}).createNodeDisk("");
      const { nodeClock: clock } = ${built("lib/runtime/node/clock")};
      const { LevelStorage } = ${built("manager/raft/storage/level-storage")};
      const storage = new LevelStorage({ disk, clock, ...${JSON.stringify({ folder, ...REPLICA })} });
      console.log(await storage.open().then(({ voting }) => voting.kind, ({ code }) => code));
      await storage.close();`;
    const paths = pathsIn(join(folder, "log"), /\.ldb$/).slice(0, 1);
    const result = await runFailing(script, { calls: "openat", paths, when: "1" });
    expect(result).toEqual({ printed: "STORAGE_FAILED", failed: 1 });
    expect(await withStorage(folder)).toMatchObject({ snapshot, entries: { length: 2 }, voting: { kind: "full" } });
    expect(pathsIn(join(folder, "log"), /^(opening|damaged)-/)).toEqual([]);
  });

  test("keeps a copy of what LevelDB drops without a word, also if starts fail in between", async () => {
    const folder = newFolder();
    const store = join(folder, "log");
    await withStorage(folder);
    await withStorage(folder, async (storage) => {
      for (let at = 1; at <= 4; at++) await storage.persist(batch({ entries: entries(at, at, 1) }));
    });
    const [path = ""] = pathsIn(store, /\.log$/);
    truncateSync(path, statSync(path).size - 1);
    const bytes = readFileSync(path);
    const stranger = { owner: { ...REPLICA.owner, nodeId: 2 } };
    for (let start = 0; start < 4; start++)
      await expect(storageIn(folder, stranger).open()).rejects.toMatchObject({ code: "WRONG_CLUSTER" });
    expect(pathsIn(store, /^opening-/)).toHaveLength(2);
    const opened = await withStorage(folder);
    expect([opened.voting.kind, texts(opened.entries)]).toEqual(["until-caught-up", texts(entries(1, 3, 1))]);
    const copies = pathsIn(store, /^damaged-/);
    expect(readFileSync(pathsIn(copies[0]!, /\.log$/)[0]!)).toEqual(bytes);
    await withStorage(folder);
    expect(pathsIn(store, /^(opening|damaged)-/)).toEqual(copies);
  });
});

test.runIf(CAN_FAIL_CALLS).each([
  ["change-history", "ChangeHistory", "changes"],
  ["ownership-history", "OwnershipHistory", "ownership"],
])("a %s with a table that cannot be opened is not called damaged", async (module, name, store) => {
  const folder = newFolder();
  for (let start = 0; start < 2; start++) {
    const opened = await disk.openStore(join(folder, store));
    await opened.batch([putRecord(["through", "7"])]);
    await opened.close();
  }
  const script = `
    const disk = (${built("lib/runtime/node/disk")}).createNodeDisk("");
    const opened = (${built(`manager/history/${module}`)}).${name}.open({ disk, folder: ${JSON.stringify(folder)} });
    await opened.catch(({ code, message }) => console.log(code, message));`;
  const paths = pathsIn(join(folder, store), /\.ldb$/);
  const { printed } = await runFailing(script, { calls: "openat", paths, when: "1+" });
  expect(printed).toMatch(/^STORAGE_FAILED .* cannot be read: .*Input\/output error/);
});

test("a recovery says that its source is damaged, and leaves that as it is", async () => {
  const backup = join(import.meta.dirname, "../released/stored/level-8.snapshot");
  const { clusterId, clusterEpoch } = await snapshotFacts(disk, backup);
  const replicas = [{ nodeId: 1, raftAddress: "127.0.0.1:7100", apiAddress: "127.0.0.1:7400" }];
  const settingsOf = (epoch: number) =>
    managerSettings.parse({ clusterId, clusterEpoch: epoch, nodeId: 1, dataFolder: newFolder(), replicas });
  const [former, next] = [settingsOf(clusterEpoch + 1), settingsOf(clusterEpoch + 2)];
  await restoreReplica(disk, backup, former);
  const path = join(former.dataFolder, "log");
  const store = await disk.openStore(path);
  await store.put(TAIL_KEY, utf8("not a record"));
  await store.close();
  const files = () => pathsIn(path, /./).map((one) => [one, readFileSync(one, "hex")]);
  const before = files();
  const warnings: string[] = [];
  await succeedReplica({ disk, clock: nodeClock }, { former, next, warn: (line) => void warnings.push(line) });
  expect(warnings).toEqual([expect.stringContaining(`${former.dataFolder} is damaged, so changes may be missing`)]);
  expect(files()).toEqual(before);
});

test("an agent keeps a copy of the damaged records of held ranges that it drops", async () => {
  const folder = newFolder();
  const [path, key] = [join(folder, "held-ranges"), utf8("range/203.0.113.1/6/128")];
  const valueIn = async (store: string) => {
    const opened = await disk.openStore(store);
    return opened.get(key).finally(() => opened.close());
  };
  const store = await disk.openStore(path);
  await store.put(key, utf8("not a record"));
  await store.close();
  await (await HeldRanges.open(disk, folder, silentLog)).close();
  expect(await valueIn(path)).toBeUndefined();
  expect(String(await valueIn(pathsIn(path, /^damaged-/)[0]!))).toBe("not a record");
});

describe.runIf(process.platform === "linux")("a file that cannot be read is not taken for absent", () => {
  /** A plain file whose first page always gives EIO. */
  const UNREADABLE = "/proc/self/mem";
  function linked(path: string, target: string): string {
    mkdirSync(dirname(path), { recursive: true });
    symlinkSync(target, path);
    return path;
  }

  test("a server's list of Managers keeps its epoch, while a damaged list is replaced", async () => {
    const folder = newFolder();
    const path = linked(join(folder, "managers.json"), UNREADABLE);
    const older = { addresses: ["10.0.0.1:7400"], clusterEpoch: 1, index: 5 };
    await expect(server.rememberManagers(folder, older)).rejects.toThrow("EIO");
    expect(() => server.rememberedEpoch(folder)).toThrow("EIO");
    expect([readlinkSync(path), server.knownManagers(folder)]).toEqual([UNREADABLE, []]);
    rmSync(path);
    writeFileSync(path, "{");
    await server.rememberManagers(folder, older);
    expect(server.knownManagers(folder)).toEqual(older.addresses);
  });

  test("the folder of a role is not written anew", async () => {
    const folder = newFolder();
    const path = linked(join(server.roleFolderOf(folder, "mux"), "ca.crt"), UNREADABLE);
    const record = { roles: ["mux"], nodeId: 0 } as unknown as server.ServerRecord;
    const env = { clock: nodeClock, log: silentLog, random: createRandom(1) };
    await expect(syncFolders(env, folder, record)).rejects.toThrow(`cannot read ${path}: EIO`);
  });

  test("the sandbox does not found another site", () => {
    const folder = newFolder();
    const path = linked(join(folder, "site.json"), "site.json");
    expect(() => new DataFolder(folder).site(() => "another")).toThrow("ELOOP");
    expect(readlinkSync(path)).toBe("site.json");
  });

  test("a folder does not count as empty, which would let `ananta leave` remove it with its backups", async () => {
    const folder = newFolder();
    await expect(linuxServer().list(linked(join(folder, "data"), "data"))).rejects.toThrow("ELOOP");
    expect(await linuxServer().list(join(folder, "absent"))).toEqual([]);
  });
});
