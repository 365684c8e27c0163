/**
 * The histories in a snapshot file. Each frame is the deflated JSON of the name of a store and some of its records.
 *
 * (B1) A backup has no record of an entry beyond its state, because the restored cluster has lost that change.
 */
import { deflateRawSync, inflateRawSync } from "node:zlib";
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Disk, Store } from "../../lib/runtime/env.js";
import { SYNCED } from "../raft/index.js";
import { numberIn, THROUGH_KEY } from "./history-keys.js";
import { type HistoryRecord, putRecord } from "./records.js";

/** Folders of the stores within the folder of the histories. */
export const HISTORY_STORES = ["changes", "ownership"] as const;
export type HistoryStore = (typeof HISTORY_STORES)[number];

export const historyFolder = (dataFolder: string): string => `${dataFolder}/history`;

/** Characters in one frame: a few milliseconds of work. */
const FRAME_LENGTH = 128 * 1024;

/** Log index that a record belongs to; 0: none. */
function indexOf(key: string): number {
  if (key.startsWith("change/")) return Number(key.split("/")[1]);
  return /^(ended|gap|mark)\//.test(key) ? numberIn(key) : 0;
}

/** Frames with the records of one store, as of the entry `index` (B1). */
export async function* historyFrames(
  store: HistoryStore,
  records: AsyncIterable<HistoryRecord>,
  index: LogIndex,
): AsyncGenerator<Uint8Array, void> {
  let frame: HistoryRecord[] = [];
  let length = 0;
  const take = (): Uint8Array => {
    const json = JSON.stringify([store, frame]);
    [frame, length] = [[], 0];
    return deflateRawSync(json);
  };
  for await (const [key, value] of records) {
    if (indexOf(key) > index) continue;
    frame.push([key, key === THROUGH_KEY ? String(Math.min(Number(value), index)) : value]);
    length += key.length + value.length;
    if (length >= FRAME_LENGTH) yield take();
  }
  if (frame.length > 0) yield take();
}

/** Replaces the histories of a data folder by those in the frames. */
export async function restoreHistories(
  disk: Disk,
  dataFolder: string,
  frames: AsyncIterable<Uint8Array>,
): Promise<void> {
  const folder = historyFolder(dataFolder);
  await disk.remove(folder);
  await disk.makeFolder(folder);
  const stores = new Map<string, Store>();
  try {
    for (const name of HISTORY_STORES) stores.set(name, await disk.openStore(`${folder}/${name}`));
    for await (const frame of frames) {
      const [name, records] = JSON.parse(inflateRawSync(frame).toString()) as [string, readonly HistoryRecord[]];
      const store = stores.get(name);
      if (store === undefined)
        throw new AnantaError("UNIMPLEMENTED", `the snapshot file has an unknown history "${name}"`);
      await store.batch(records.map(putRecord), SYNCED);
    }
  } finally {
    for (const store of stores.values()) await store.close();
  }
}
