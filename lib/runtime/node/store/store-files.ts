/** Names of the files in a LevelDB folder, and what LevelDB 1.20 reports about them in its info log, the file LOG. */
import { readFile } from "node:fs/promises";
import { join } from "node:path";

/** True for a write-ahead log. */
export const isLog = (name: string): boolean => /^\d+\.log$/.test(name);
/** True for a write-ahead log or a table. */
export const holdsRecords = (name: string): boolean => /^\d+\.(log|ldb|sst)$/.test(name);
/** True for a file that LevelDB needs to open the store. */
export const isPartOfStore = (name: string): boolean => holdsRecords(name) || /^(CURRENT|MANIFEST-\d+)$/.test(name);

/** Number of a log or table. Later files have higher ones. */
export const numberOf = (name: string): number => Number.parseInt(name, 10);
export const logName = (number: number): string => `${String(number).padStart(6, "0")}.log`;

/** What LevelDB did with the write-ahead logs when the store was last opened. */
export interface Replay {
  /** Numbers of the logs that LevelDB tried to read. */
  readonly logs: readonly number[];
  /** First failed system call that LevelDB ignored, or null. */
  readonly failure: string | null;
  /** First damaged record that LevelDB skipped, or null. */
  readonly damage: string | null;
}

/** Parses LevelDB's info log. If that file cannot be read, no write-ahead log counts as replayed. */
export async function readReplay(folder: string): Promise<Replay> {
  const text = await readFile(join(folder, "LOG"), "utf8").catch(() => "");
  const ignored = text.match(/(?<=\(ignoring error\) |Ignoring error ).*/g) ?? [];
  const named = [...text.matchAll(/Recovering log #(\d+)|Ignoring error .*\b(\d+)\.log: /g)];
  return {
    logs: named.map(([, read, notOpened]) => Number(read ?? notOpened)),
    failure: ignored.find((line) => line.includes("IO error: ")) ?? null,
    damage: ignored.find((line) => !line.includes("IO error: ")) ?? null,
  };
}
