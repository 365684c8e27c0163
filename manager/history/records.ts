/**
 * Records of the histories: a key and a JSON text, with a CRC-32 of both. The checksum follows the text as 16
 * characters of white space, two bits each, so that builds without checksums still read the record. Records that those
 * builds wrote end without white space, and are accepted unchecked.
 */
import { crc32 } from "node:zlib";
import type { Log, Store } from "../../lib/runtime/env.js";
import { bytes, text } from "./history-keys.js";

export type HistoryRecord = readonly [key: string, value: string];

const DIGITS = " \t\n\r";
const CHECKSUM_LENGTH = 16;

function checksumOf(key: string, value: string): string {
  const crc = crc32(value, crc32(key));
  return Array.from({ length: CHECKSUM_LENGTH }, (_, at) => DIGITS[(crc >>> (2 * at)) & 3]).join("");
}

/** Operation of a batch that stores the record. */
export const putRecord = ([key, value]: HistoryRecord) =>
  ({ type: "put", key: bytes(key), value: bytes(value + checksumOf(key, value)) }) as const;

/** Returns the text without its checksum; null: it is damaged. */
function checked(key: string, stored: string): string | null {
  if (!/[ \t\n\r]/.test(stored.slice(-2))) return stored;
  const value = stored.slice(0, -CHECKSUM_LENGTH);
  return stored.slice(-CHECKSUM_LENGTH) === checksumOf(key, value) ? value : null;
}

export interface KeyRange {
  readonly gte?: Uint8Array;
  readonly lt?: Uint8Array;
  readonly lte?: Uint8Array;
  readonly reverse?: boolean;
}

/** Keys of the damaged records of each open store that have been logged. */
const reported = new WeakMap<Store, Set<string>>();

/** Reads records. A damaged record is logged and skipped, and stays in the store for an operator to examine. */
export async function* readRecords(
  store: Store,
  log: Pick<Log, "error">,
  range: KeyRange,
): AsyncGenerator<HistoryRecord, void> {
  for await (const [key, stored] of store.iterator(range)) {
    const value = checked(text(key), text(stored));
    if (value !== null) yield [text(key), value];
    else report(store, log, text(key));
  }
}

function report(store: Store, log: Pick<Log, "error">, key: string): void {
  const keys = reported.get(store) ?? new Set();
  if (!keys.has(key)) log.error("a record of a history is damaged, and is skipped", { key });
  reported.set(store, keys.add(key));
}

/** Value of one record; null: there is none, or it is damaged. */
export async function readRecord(store: Store, log: Pick<Log, "error">, key: string): Promise<string | null> {
  for await (const [, value] of readRecords(store, log, { gte: bytes(key), lte: bytes(key) })) return value;
  return null;
}
