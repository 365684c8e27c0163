/** A real LevelDB store is opened while system calls fail, or with damaged files. Nothing that was stored may vanish. */
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, describe, expect, test } from "vitest";
import type { LogFields } from "../../lib/runtime/env.js";
import { createNodeDisk } from "../../lib/runtime/node/disk.js";
import { built, CAN_FAIL_CALLS, type FailingCall, runFailing } from "../kit/failing-calls.js";

const scratch = mkdtempSync(join(tmpdir(), "ananta-store-"));
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

const disk = createNodeDisk(scratch);
/** Each round replaces some records of the round before, and removes one. It fills two blocks of LevelDB's log. */
const ROUND = 20;
const VALUE_BYTES = 2_000;

/** Opens the store once for each round, so that all rounds but the last are in tables. */
async function filled(rounds: number, folder = mkdtempSync(join(scratch, "store-"))) {
  const records = new Map<number, number>();
  for (let round = 0; round < rounds; round++) {
    const store = await disk.openStore(folder);
    for (let at = 0; at < ROUND; at++) {
      const key = round * 5 + (at % 15);
      records.set(key, round * ROUND + at);
      await store.put(Uint8Array.of(key), new Uint8Array(VALUE_BYTES).fill(round * ROUND + at));
    }
    records.delete(round * 5 + 1);
    await store.del(Uint8Array.of(round * 5 + 1));
    await store.close();
  }
  return { folder, records };
}

async function recordsIn(folder: string, on = disk): Promise<Map<number, number>> {
  const store = await on.openStore(folder);
  const all = await store.iterator().all();
  await store.close();
  return new Map(all.map(([key, value]) => [key[0]!, value[0]!]));
}

const pathsIn = (folder: string, name: RegExp): string[] =>
  readdirSync(folder)
    .filter((one) => name.test(one))
    .map((one) => join(folder, one));
const filesOf = (folder: string) => pathsIn(folder, /^(\d|CURRENT|MANIFEST)/).map((path) => [path, readFileSync(path)]);
const copiesIn = (folder: string): string[] => pathsIn(folder, /^(opening|damaged)-/);
const LOG = /\.log$/;

const openFailing = (folder: string, failing: FailingCall) =>
  runFailing(
    `const { createNodeDisk } = ${built("lib/runtime/node/disk")};
     const opened = createNodeDisk("").openStore(${JSON.stringify(folder)});
     console.log(await opened.then((store) => store.close().then(() => "opened"), ({ code }) => code));`,
    failing,
  );

describe.runIf(CAN_FAIL_CALLS)("a system call fails while a store is opened", () => {
  // `when` skips the calls with which the product itself reads the log and lists the folder, before LevelDB does.
  test.each([
    { what: "the first block of the log cannot be read", rounds: 2, calls: "read", name: LOG, when: "2" },
    { what: "the second block of the log cannot be read", rounds: 2, calls: "read", name: LOG, when: "3" },
    { what: "the log cannot be opened", rounds: 2, calls: "openat", name: LOG, when: "2" },
    { what: "the folder cannot be listed", rounds: 1, calls: "getdents64", name: null, when: "5" },
    { what: "CURRENT cannot be looked up", rounds: 2, calls: "/access", name: /^CURRENT$/, when: "1" },
    { what: "the manifest cannot be read", rounds: 2, calls: "read", name: /^MANIFEST/, when: "1" },
    { what: "LevelDB's report cannot be read", rounds: 2, calls: "read", name: /^LOG$/, when: "1" },
  ])("$what: the attempt fails, and the next one has every record", async ({ rounds, calls, name, when }) => {
    const { folder, records } = await filled(rounds);
    const paths = name === null ? [folder] : pathsIn(folder, name);
    expect(await openFailing(folder, { calls, paths, when })).toEqual({ printed: "STORAGE_FAILED", failed: 1 });
    expect(await recordsIn(folder)).toEqual(records);
    expect(copiesIn(folder)).toEqual([]);
  });

  test("records that are replayed twice hide no later write, also after compactions", async () => {
    const { folder } = await filled(3);
    expect((await openFailing(folder, { calls: "read", paths: pathsIn(folder, LOG), when: "3" })).failed).toBe(1);
    const { records } = await filled(8, folder);
    expect(await recordsIn(folder)).toEqual(records);
  });

  test("of two logs the older cannot be read: the newer one's records still win", async () => {
    const { folder, records } = await filled(1);
    const later = await filled(2);
    writeFileSync(join(folder, "000004.log"), readFileSync(pathsIn(later.folder, LOG)[0]!));
    const paths = [join(folder, "000003.log")];
    expect(await openFailing(folder, { calls: "read", paths, when: "3" })).toEqual({
      printed: "STORAGE_FAILED",
      failed: 1,
    });
    expect(later.records).not.toEqual(records);
    expect(await recordsIn(folder)).toEqual(later.records);
  });

  test("a log that can never be read changes no file", async () => {
    const { folder } = await filled(2);
    const before = filesOf(folder);
    const { printed } = await openFailing(folder, { calls: "read", paths: pathsIn(folder, LOG), when: "1+" });
    expect(printed).toBe("STORAGE_FAILED");
    expect(filesOf(folder)).toEqual(before);
  });

  /** Opens the store in a process that ends where it would put the log back. */
  async function openInterrupted(folder: string, failing: FailingCall): Promise<void> {
    const script = `
      const fs = (await import("node:fs")).promises;
      const { link } = fs;
      fs.link = (from, to) => (from.includes("/opening-") ? process.exit() : link(from, to));
      (await import("node:module")).syncBuiltinESMExports();
      await (${built("lib/runtime/node/disk")}).createNodeDisk("").openStore(${JSON.stringify(folder)});`;
    expect(await runFailing(script, failing)).toEqual({ printed: "", failed: 1 });
  }

  test("if the process ends before the log is put back, the next attempt has every record", async () => {
    const { folder, records } = await filled(2);
    await openInterrupted(folder, { calls: "read", paths: pathsIn(folder, LOG), when: "2" });
    expect(await recordsIn(folder)).toEqual(records);
    expect(copiesIn(folder)).toEqual([]);
  });

  test("if LevelDB's report of that attempt is gone, too, the copy with the log is kept", async () => {
    const { folder, records } = await filled(2);
    await openInterrupted(folder, { calls: "read", paths: pathsIn(folder, LOG), when: "2" });
    rmSync(join(folder, "LOG"));
    expect(await recordsIn(folder)).not.toEqual(records);
    expect(await Promise.all(pathsIn(folder, /^damaged-/).map((copy) => recordsIn(copy)))).toEqual([records]);
  });

  test("a file system without hard links gets real copies", async () => {
    const { folder, records } = await filled(2);
    const paths = pathsIn(folder, /^(\d|CURRENT|MANIFEST)/);
    const result = await openFailing(folder, { calls: "/^link", paths, when: "1+", effect: "error=EPERM" });
    expect(result).toEqual({ printed: "opened", failed: paths.length });
    expect(await recordsIn(folder)).toEqual(records);
  });
});

test("a store without its file CURRENT is refused, and keeps its tables", async () => {
  const { folder } = await filled(2);
  rmSync(join(folder, "CURRENT"));
  const before = filesOf(folder);
  await expect(disk.openStore(folder)).rejects.toMatchObject({ code: "STORAGE_DAMAGED" });
  expect(filesOf(folder)).toEqual(before);
});

test("a store with a damaged log opens, and one copy of its former files is kept and reported", async () => {
  const { folder, records } = await filled(2);
  const flip = (within: string): void => {
    const path = pathsIn(within, LOG)[0]!;
    const bytes = readFileSync(path);
    bytes[5_000]! ^= 1;
    writeFileSync(path, bytes);
  };
  flip(folder);
  const reported: (LogFields | undefined)[] = [];
  const reporting = createNodeDisk(scratch, { error: (_, fields) => void reported.push(fields) });
  for (let start = 0; start < 2; start++) expect(await recordsIn(folder, reporting)).not.toEqual(records);
  const [copy = "", ...others] = copiesIn(folder);
  expect(others).toEqual([]);
  expect(reported).toEqual([{ copy, reason: expect.stringContaining("checksum mismatch") as string }]);
  flip(copy);
  expect(await recordsIn(copy)).toEqual(records);
});

test("no copy remains of a sound store, also after an interrupted start or a refused second one", async () => {
  const { folder, records } = await filled(2);
  cpSync((await filled(1)).folder, join(folder, "opening-20260101T000000.000Z-0000"), { recursive: true });
  const store = await disk.openStore(folder);
  await expect(disk.openStore(folder)).rejects.toMatchObject({ code: "STORAGE_LOCKED" });
  expect(copiesIn(folder)).toEqual([]);
  await store.close();
  expect(await recordsIn(folder)).toEqual(records);
});
