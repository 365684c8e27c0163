/**
 * Opens a LevelDB store without losing what cannot be read (decision 203).
 *
 * LevelDB replays its write-ahead logs into a table, and then deletes them. Without `paranoid_checks`, which its
 * binding does not offer, it also deletes logs that it failed to list, open or read, and reports that only in its info
 * log. If it does not find the file CURRENT, it creates an empty store and deletes all tables.
 *
 *     read the logs -> hard-link a copy -> LevelDB opens -> read its info log -> owner checks -> discard the copy
 *
 * (L1) A folder with records never becomes an empty store.
 * (L2) After a failed system call the logs are put back, and the store is not used. The next attempt replays them
 *      again. That is harmless, because records keep their sequence numbers and nothing was written in between.
 * (L3) Damage is permanent, so the store is used without the damaged records, and the copy is kept.
 * (L4) LevelDB does not notice all damage, such as a truncated file. The copy therefore stays until the owner's
 *      `StoreCheck` has completed, in a later attempt if necessary.
 */
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { AnantaError, messageOf } from "../../../core/errors.js";
import type { Log, Store, StoreCheck } from "../../env.js";
import { ifAbsent, storageFailure, systemCode } from "../file-errors.js";
import { StoreCopy } from "./store-copy.js";
import { holdsRecords, isLog, logName, numberOf, readReplay, type Replay } from "./store-files.js";

/** Gap between existing file numbers and those of restored logs. LevelDB truncates a log if it reuses its number. */
const NUMBER_GAP = 100;

export type DamageLog = Pick<Log, "error">;
type Keep = (copies: readonly StoreCopy[], reason: string) => Promise<void>;

/** The folder must exist. Rejects with STORAGE_LOCKED, STORAGE_DAMAGED or STORAGE_FAILED. */
export async function openStore(folder: string, log: DamageLog | undefined, check?: StoreCheck): Promise<Store> {
  const keep: Keep = async (copies, reason) => {
    for (const copy of copies)
      if (await copy.keep()) log?.error("a store is damaged; its former files are kept", { copy: copy.path, reason });
  };
  let store: Store | null = null;
  try {
    await finishInterrupted(folder, keep);
    const names = await readdir(folder);
    const logs = logsOf(names);
    const hasLogged = (await readAll(folder, logs)) > 0;
    const left = StoreCopy.leftIn(folder, names);
    const copy = await StoreCopy.make(folder, names);
    const isNew = !hasLogged && names.filter(holdsRecords).every(isLog); // (L1)
    store = await openLevel(folder, isNew).catch(async (caught: unknown) => {
      await copy.discard(); // LevelDB deletes nothing when it fails
      throw openFailure(folder, names, caught);
    });
    const replay = await readReplay(folder);
    const failure = hasLogged ? failureOf(replay, logs) : null;
    if (failure !== null) {
      await putLogsBack(folder, copy, logs, replay); // (L2), while this process has the lock
      await copy.discard();
      throw storageFailure("read the store in", folder, failure);
    }
    // (L4) The oldest copy has every record that interrupted attempts dropped. Newer copies would only pile up.
    for (const one of left.slice(1)) await one.discard();
    const copies = [...left.slice(0, 1), copy];
    if (replay.damage !== null) await keep(copies, replay.damage); // (L3)
    await check?.(store, (reason) => keep(copies, reason));
    for (const one of copies) await one.discard();
    return store;
  } catch (caught) {
    await store?.close();
    throw storageFailure("open the store in", folder, caught);
  }
}

const logsOf = (names: readonly string[]): readonly string[] =>
  names.filter(isLog).sort((a, b) => numberOf(a) - numberOf(b));

/** Finishes the work of an interrupted attempt (L2, L3). LevelDB's info log still describes that attempt. */
async function finishInterrupted(folder: string, keep: Keep): Promise<void> {
  const names = await readdir(folder);
  const left = StoreCopy.leftIn(folder, names);
  const copy = left.at(-1);
  if (copy === undefined) return;
  const replay = await readReplay(folder);
  const logs = logsOf(await readdir(copy.path));
  if (replay.logs.length === 0) {
    if (logs.some((name) => !names.includes(name))) await keep(left, "LevelDB does not report what it has read");
  } else if (replay.failure !== null) await putLogsBack(folder, copy, logs, replay);
  else if (replay.damage !== null) await keep(left, replay.damage);
}

/** Reads all logs and returns their total size. A persistent read error thus fails before LevelDB changes anything. */
async function readAll(folder: string, logs: readonly string[]): Promise<number> {
  let byteCount = 0;
  for (const path of logs.map((name) => join(folder, name))) {
    const bytes = await readFile(path)
      .catch(ifAbsent(null))
      .catch((caught: unknown) => Promise.reject(storageFailure("read", path, caught)));
    byteCount += bytes?.length ?? 0;
  }
  return byteCount;
}

async function openLevel(folder: string, createIfMissing: boolean): Promise<Store> {
  const { Level } = await import("level"); // most commands need no store
  const options = { keyEncoding: "view", valueEncoding: "view", createIfMissing };
  const level = new Level<Uint8Array, Uint8Array>(folder, options);
  await level.open();
  return level;
}

/** Returns why the replay failed, or null. A missed newest log counts: LevelDB ignores errors of directory reads. */
function failureOf({ logs: replayed, failure }: Replay, logs: readonly string[]): string | null {
  const newest = logs.at(-1)!; // the caller found a non-empty log
  return failure ?? (replayed.includes(numberOf(newest)) ? null : `LevelDB does not report that it has read ${newest}`);
}

/**
 * Restores the logs under higher numbers, because LevelDB skips numbers that it has finished. An old record that is
 * replayed later would hide a newer one. So the logs keep their order, the newest is restored first, and logs older
 * than the first replayed one are left out.
 */
async function putLogsBack(folder: string, copy: StoreCopy, logs: readonly string[], replay: Replay): Promise<void> {
  const first = replay.logs[0] ?? 0;
  const base = Math.max(...(await readdir(folder)).filter(holdsRecords).map(numberOf)) + NUMBER_GAP;
  for (const [at, name] of [...logs.entries()].reverse())
    if (numberOf(name) >= first) await copy.putBack(name, logName(base + at));
}

function openFailure(folder: string, names: readonly string[], caught: unknown): AnantaError {
  const cause = caught instanceof Error && caught.cause !== undefined ? caught.cause : caught;
  const told = messageOf(cause);
  const code = systemCode(cause);
  if (code === "LEVEL_LOCKED") {
    const message = `the store in ${folder} is in use by another process`;
    return new AnantaError("STORAGE_LOCKED", message, { folder }, { cause });
  }
  const lacksCurrent = told.includes("create_if_missing is false");
  const reason = lacksCurrent ? "LevelDB does not find its file CURRENT" : told;
  // A missing file of the store is damage. Missing permission, or a disk that does not answer, is not.
  const isFailure = lacksCurrent
    ? names.includes("CURRENT")
    : code === "LEVEL_IO_ERROR" && !told.includes("No such file");
  return isFailure
    ? new AnantaError("STORAGE_FAILED", `cannot open the store in ${folder}: ${reason}`, { folder }, { cause })
    : new AnantaError("STORAGE_DAMAGED", `the store in ${folder} cannot be opened: ${reason}`, { folder }, { cause });
}
