/** Chunks of snapshots in the store: writing, reading, verifying the digest, and deleting. */
import { AnantaError } from "../../../lib/core/errors.js";
import type { Store } from "../../../lib/runtime/env.js";
import { SnapshotDigest } from "../snapshot-digest.js";
import { chunkSetOf, type SnapshotRecord } from "./facts.js";
import { CHUNK_RANGE, chunkKey, chunkRangeOf, type ChunkSet } from "./keys.js";
import { seal, unseal } from "./records.js";
import { SYNCED } from "./synced.js";

/** Writes one chunk, synced: a later sync of another write does not cover an older log file of LevelDB. */
export async function writeChunk(store: Store, set: ChunkSet, number: number, data: Uint8Array): Promise<void> {
  await store.put(chunkKey(set, number), seal(data), SYNCED);
}

/** Throws STORAGE_DAMAGED when the chunk is missing or changed. */
export async function readChunk(store: Store, set: ChunkSet, number: number): Promise<Uint8Array> {
  const record = await store.get(chunkKey(set, number));
  if (record === undefined) throw new AnantaError("STORAGE_DAMAGED", `Snapshot chunk ${number} is missing.`);
  return unseal(record);
}

/** Reads all chunks. Throws STORAGE_DAMAGED when they do not match the digest. */
export async function verifySnapshot(store: Store, snapshot: SnapshotRecord): Promise<void> {
  const digest = new SnapshotDigest();
  for (let number = 0; number < snapshot.chunkCount; number++)
    digest.add(await readChunk(store, chunkSetOf(snapshot), number));
  const { byteCount } = digest;
  if (byteCount !== snapshot.byteCount || digest.finish() !== snapshot.digest)
    throw new AnantaError("STORAGE_DAMAGED", "The snapshot's chunks do not have its digest.");
}

/** Counts the intact chunks from the first one on, and reports whether the next one exists but is damaged. */
export async function countWholeChunks(
  store: Store,
  snapshot: SnapshotRecord,
): Promise<{ readonly whole: number; readonly damaged: boolean }> {
  for (let number = 0; number < snapshot.chunkCount; number++) {
    const record = await store.get(chunkKey(chunkSetOf(snapshot), number));
    if (record === undefined) return { whole: number, damaged: false };
    try {
      unseal(record);
    } catch {
      return { whole: number, damaged: true };
    }
  }
  return { whole: snapshot.chunkCount, damaged: false };
}

/** Deletes every chunk that belongs to none of `kept`. Not synced: if the deletion is lost, it is repeated later. */
export async function clearOtherChunks(store: Store, kept: readonly ChunkSet[]): Promise<void> {
  let from = CHUNK_RANGE.gte;
  const ranges = kept.map((set) => chunkRangeOf(set)).sort((a, b) => Buffer.compare(a.gte, b.gte));
  for (const { gte, lt } of ranges) {
    await store.clear({ gte: from, lt: gte });
    from = lt;
  }
  await store.clear({ gte: from, lt: CHUNK_RANGE.lt });
}
