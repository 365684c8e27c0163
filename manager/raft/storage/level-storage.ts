/**
 * Log in a key-value store (LevelDB in production), with term and vote in their own file beside it.
 *
 * One synced batch per `persist` contains: deletions of truncated blocks, one block for all new entries, the copy of
 * term and vote, the switch to a received snapshot, and the tail (facts.ts). One block per batch instead of one record
 * per entry gives 2.5 x the throughput. In return, truncating inside a block rewrites its first part.
 *
 * `open-log.ts` decides what happens to the contents found by `open`; `records.ts` has the records and their checksums.
 *
 * (D1) Every important write is synced, including snapshot chunks: a later sync does not cover an older log file of
 * LevelDB.
 * (D2) Batches that change log or snapshot are written one after another, so that the tail's sequence is their order on
 * disk. The same holds for batches that change which sets of chunks are kept, and for the deletion of all other sets.
 * Otherwise a set begun meanwhile would be deleted too.
 * (D3) The log mark is written within MARK_DELAY_MS after a batch. A store that loses a synced batch later than that is
 * detected. If it loses the batch within that time, together with a crash of the process, it is not. Writing the mark
 * with every batch would prevent this, but add a second fsync to every commit.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import { assert } from "../../../lib/core/assert.js";
import { AnantaError, messageOf } from "../../../lib/core/errors.js";
import type { Clock, Disk, Store, Timer } from "../../../lib/runtime/env.js";
import type { Entry, HardState, SnapshotMeta } from "../core/types.js";
import { chunkSetOf, storedSnapshotOf, type Meta, type SnapshotRecord, type Tail } from "./facts.js";
import { HardStateFile, type StoredHardState } from "./hard-state-file.js";
import {
  blockKey,
  chunkKey,
  HARD_STATE_KEY,
  META_KEY,
  RECEIVING_KEY,
  SNAPSHOT_KEY,
  TAIL_KEY,
  type ChunkSet,
} from "./keys.js";
import type { BlockInfo } from "./open-blocks.js";
import { openLog, type FolderOptions, type FoundLog } from "./open-log.js";
import { decodeBlockRecord, encodeBlockRecord, isDamage, putFacts, seal, sealFacts } from "./records.js";
import { clearOtherChunks, readChunk, verifySnapshot, writeChunk } from "./snapshot-chunks.js";
import type { OpenedStorage, RaftStorage, StorageBatch, StoredSnapshot } from "./storage.js";
import { SYNCED } from "./synced.js";
import { WriteWatch } from "./write-watch.js";

export interface LevelStorageOptions extends FolderOptions {
  readonly disk: Disk;
  readonly clock: Clock;
  readonly folder: string;
}

/**
 * (D3) Delay in ms before the mark is written. Each mark costs three event-loop turns and a sync that delays those of
 * the log; 40 per second have no noticeable effect.
 */
const MARK_DELAY_MS = 25;
/**
 * Maximum number of blocks that one batch deletes. A snapshot may leave ten thousand, and their keys are built on the
 * event loop.
 */
const COMPACTED_AT_ONCE = 256;

type Operation =
  | { readonly type: "put"; readonly key: Uint8Array; readonly value: Uint8Array }
  | { readonly type: "del"; readonly key: Uint8Array };

interface Opened {
  readonly store: Store;
  readonly file: HardStateFile;
  meta: Meta;
  hardState: StoredHardState;
  /** Tail after the newest finished batch. */
  tail: Tail;
  snapshot: SnapshotRecord | null;
  receiving: SnapshotRecord | null;
  /** Set of chunks under which a snapshot of this node is being written. */
  taking: ChunkSet | null;
  /** Blocks of entries in the store, contiguous and ascending by index. */
  blocks: BlockInfo[];
}

export class LevelStorage implements RaftStorage {
  readonly #options: LevelStorageOptions;
  readonly #watch: WriteWatch;
  #opened: Opened | null = null;
  /** (D2) Settles when the last queued batch has ended. */
  #lastBatch: Promise<unknown> = Promise.resolve();
  #marking: Promise<void> = Promise.resolve();
  #markTimer: Timer | null = null;
  #failure: AnantaError | null = null;

  constructor(options: LevelStorageOptions) {
    this.#options = options;
    this.#watch = new WriteWatch(options.clock);
  }

  async open(): Promise<OpenedStorage> {
    const { disk, folder } = this.#options;
    await disk.makeFolder(folder);
    let opened!: OpenedStorage; // `openStore` resolves only after the check
    await disk.openStore(`${folder}/log`, async (store, keepCopy) => {
      opened = await this.#load(store, keepCopy);
    });
    return opened;
  }

  async #load(store: Store, keepCopy: (reason: string) => Promise<void>): Promise<OpenedStorage> {
    const { disk, folder } = this.#options;
    let file: HardStateFile | null = null;
    let found: FoundLog;
    let place: string;
    try {
      file = await HardStateFile.open(disk, `${folder}/hard-state`);
      found = await openLog(store, file, this.#options, keepCopy);
      place = await file.identity();
      if (found.meta.place === undefined) {
        found = { ...found, meta: { ...found.meta, place } };
        await store.put(META_KEY, sealFacts(found.meta), SYNCED);
      }
    } catch (error) {
      await file?.close();
      if (error instanceof AnantaError) throw error;
      throw writeFailure(`Cannot open the data folder ${folder}`, error);
    }
    const { meta, hardState, tail, snapshot, receiving, blocks } = found;
    this.#opened = { store, file, meta, hardState, tail, snapshot, receiving, taking: null, blocks: [...blocks] };
    return meta.place === place ? found.opened : { ...found.opened, isCopy: true };
  }

  async persist(batch: StorageBatch): Promise<void> {
    await this.#inOrder(async (opened) => {
      const operations: Operation[] = [];
      let { tail } = opened;
      if (batch.snapshot !== null) tail = switchToReceived(opened, operations, batch.snapshot);
      if (batch.entries.length > 0) tail = await appendBlock(opened, operations, tail, batch);
      if (tail !== opened.tail) operations.push(putFacts(TAIL_KEY, tail));
      const writes: Promise<unknown>[] = [];
      if (batch.hardState !== null) writes.push(writeHardState(opened, operations, batch.hardState));
      if (operations.length > 0) writes.push(opened.store.batch(operations, SYNCED));
      await Promise.all(writes);
      this.#durable(opened, tail);
      if (batch.snapshot !== null) await clearOtherChunks(opened.store, keptSets(opened));
    });
  }

  async writeSnapshotChunk(meta: SnapshotMeta, number: number, data: Uint8Array): Promise<void> {
    const { snapshot } = this.#present();
    assert(meta.index !== snapshot?.meta.index, "the present snapshot is never written to");
    const set: ChunkSet = { index: meta.index, origin: "own" };
    if (number === 0)
      await this.#inOrder((opened) => {
        opened.taking = set; // (D2)
        return writeChunk(opened.store, set, number, data);
      });
    else await this.#orFail((opened) => writeChunk(opened.store, set, number, data));
  }

  async completeSnapshot(snapshot: StoredSnapshot): Promise<boolean> {
    const record: SnapshotRecord = { ...snapshot, origin: "own" };
    // Counterpart of the check in `readSnapshotChunk`: a snapshot must be readable when it becomes the current one.
    if (!(await isWhole(this.#present().store, record))) return false;
    await this.#inOrder(async (opened) => {
      assert(snapshot.meta.index > (opened.snapshot?.meta.index ?? 0), "snapshots advance");
      const tail = { ...opened.tail, sequence: opened.tail.sequence + 1, snapshotIndex: snapshot.meta.index };
      opened.snapshot = record;
      opened.taking = null;
      const operations: Operation[] = [putFacts(SNAPSHOT_KEY, record), putFacts(TAIL_KEY, tail)];
      await opened.store.batch(operations, SYNCED);
      this.#durable(opened, tail);
      await clearOtherChunks(opened.store, keptSets(opened));
    });
    return true;
  }

  async receiveSnapshotChunk(snapshot: StoredSnapshot, number: number, data: Uint8Array): Promise<void> {
    if (number > 0) {
      await this.#orFail(async (opened) => {
        assert(opened.receiving?.digest === snapshot.digest, "chunks of one snapshot follow one another");
        await writeChunk(opened.store, chunkSetOf(opened.receiving), number, data);
      });
      return;
    }
    await this.#inOrder(async (opened) => {
      const record: SnapshotRecord = { ...storedSnapshotOf(snapshot), origin: "received" };
      opened.receiving = null;
      await clearOtherChunks(opened.store, keptSets(opened));
      const operations: Operation[] = [
        putFacts(RECEIVING_KEY, record),
        { type: "put", key: chunkKey(chunkSetOf(record), 0), value: seal(data) },
      ];
      opened.receiving = record;
      await opened.store.batch(operations, SYNCED);
    });
  }

  async verifyReceived(): Promise<boolean> {
    const { store, receiving } = this.#present();
    assert(receiving !== null, "a snapshot was received");
    if (await isWhole(store, receiving)) return true;
    await this.#inOrder(async (opened) => {
      opened.receiving = null;
      await opened.store.del(RECEIVING_KEY, SYNCED);
      await clearOtherChunks(opened.store, keptSets(opened));
    });
    return false;
  }

  async readSnapshotChunk(digest: string, number: number): Promise<Uint8Array | null> {
    const { store, snapshot } = this.#present();
    if (snapshot?.digest !== digest) return null;
    assert(number < snapshot.chunkCount, "the chunk exists");
    try {
      return await readChunk(store, chunkSetOf(snapshot), number);
    } catch (error) {
      if (this.#opened?.snapshot?.digest !== digest) return null; // another snapshot replaced it meanwhile
      throw error;
    }
  }

  async compactTo(index: LogIndex): Promise<void> {
    for (let isDone = false; !isDone;) {
      await this.#inOrder(async (opened) => {
        const kept = opened.blocks.slice(0, COMPACTED_AT_ONCE).findIndex(({ lastIndex }) => lastIndex > index);
        isDone = kept >= 0 || opened.blocks.length <= COMPACTED_AT_ONCE;
        const gone = opened.blocks.splice(0, kept >= 0 ? kept : COMPACTED_AT_ONCE);
        const operations = gone.map(({ firstIndex }): Operation => ({ type: "del", key: blockKey(firstIndex) }));
        // Not synced: if the deletion is lost, the blocks merely remain.
        if (operations.length > 0) await opened.store.batch(operations);
      });
    }
  }

  async markRepaired(): Promise<void> {
    await this.#inOrder(async (opened) => {
      opened.meta = { ...opened.meta, damage: null, place: await opened.file.identity() };
      await opened.store.put(META_KEY, sealFacts(opened.meta), SYNCED);
    });
  }

  freeBytes(): Promise<number> {
    return this.#options.disk.freeBytes(this.#options.folder);
  }

  async close(): Promise<void> {
    const opened = this.#opened;
    if (opened === null) return;
    this.#opened = null;
    this.#markTimer?.cancel();
    this.#markTimer = null;
    this.#watch.stop();
    if (this.#failure === null) {
      await this.#lastBatch;
      await this.#marking;
      await this.#writeMark(opened).catch(() => undefined); // an outdated mark does no harm
    }
    await opened.store.close();
    await opened.file.close();
  }

  #present(): Opened {
    assert(this.#opened !== null, "the storage is open");
    return this.#opened;
  }

  /** (D2) Runs `work` after all earlier batches. */
  #inOrder(work: (opened: Opened) => Promise<void>): Promise<void> {
    const done = this.#lastBatch.then(() => this.#orFail(work));
    this.#lastBatch = done.catch(() => undefined); // the next batch checks `#failure`
    return done;
  }

  /** (S3) Runs `work` unless an earlier write failed. Nothing is written after a failure. */
  async #orFail(work: (opened: Opened) => Promise<void>): Promise<void> {
    if (this.#failure !== null) throw this.#failure;
    const opened = this.#present();
    try {
      await this.#watch.watch(() => work(opened));
    } catch (cause) {
      this.#failure ??= writeFailure(`A write to ${this.#options.folder} failed; the process must end`, cause);
      throw this.#failure;
    }
  }

  #durable(opened: Opened, tail: Tail): void {
    if (tail === opened.tail) return;
    opened.tail = tail;
    if (this.#opened === null) return;
    this.#markTimer ??= this.#options.clock.setTimer(MARK_DELAY_MS, () => {
      this.#markTimer = null;
      // the next batch reports `#failure`
      this.#marking = this.#marking.then(() => this.#orFail((now) => this.#writeMark(now))).catch(() => undefined);
    });
  }

  async #writeMark(opened: Opened): Promise<void> {
    const { sequence, lastIndex } = opened.tail;
    if (sequence > (opened.file.mark?.sequence ?? 0)) await opened.file.writeMark({ sequence, lastIndex }); // (D3)
  }
}

/** True when the chunks read back and match the digest. */
async function isWhole(store: Store, snapshot: SnapshotRecord): Promise<boolean> {
  try {
    await verifySnapshot(store, snapshot);
    return true;
  } catch (error) {
    if (isDamage(error)) return false;
    throw error;
  }
}

/** Sets of chunks that must not be deleted. */
const keptSets = ({ snapshot, receiving, taking }: Opened): ChunkSet[] => {
  const sets = [snapshot, receiving].flatMap((record) => (record === null ? [] : [chunkSetOf(record)]));
  return taking === null ? sets : [...sets, taking];
};

/** Writes term and vote to their file and, in the same batch as the entries, to the store. */
function writeHardState(opened: Opened, operations: Operation[], { term, votedFor }: HardState): Promise<void> {
  opened.hardState = { generation: opened.hardState.generation + 1, term, votedFor };
  operations.push(putFacts(HARD_STATE_KEY, opened.hardState));
  return opened.file.write(opened.hardState);
}

function switchToReceived(opened: Opened, operations: Operation[], snapshot: StoredSnapshot): Tail {
  const record = opened.receiving;
  assert(record !== null && record.digest === snapshot.digest, "the snapshot was received and verified");
  assert(record.meta.index > (opened.snapshot?.meta.index ?? 0), "snapshots advance");
  operations.push(putFacts(SNAPSHOT_KEY, record), { type: "del", key: RECEIVING_KEY });
  for (const block of opened.blocks) operations.push({ type: "del", key: blockKey(block.firstIndex) });
  opened.blocks = [];
  opened.snapshot = record;
  opened.receiving = null;
  const { index } = record.meta;
  return { ...opened.tail, sequence: opened.tail.sequence + 1, lastIndex: index, snapshotIndex: index };
}

async function appendBlock(
  opened: Opened,
  operations: Operation[],
  tail: Tail,
  { entries, commitIndex }: StorageBatch,
): Promise<Tail> {
  const first = entries[0]!; // the caller has checked that there are entries
  const chainBefore = await cutFrom(opened, operations, first.index, commitIndex);
  const lastBlock = opened.blocks.at(-1);
  const expected = lastBlock !== undefined ? lastBlock.lastIndex + 1 : (opened.snapshot?.meta.index ?? 0) + 1;
  assert(
    first.index === expected || (lastBlock === undefined && first.index <= expected),
    "stored entries are contiguous",
  );
  // Compacted blocks may reappear (their deletion is not synced), so the chain continues from them.
  const previousChain = lastBlock?.chain ?? chainBefore ?? tail.chain;
  const { record, chain } = encodeBlockRecord(entries, { previousChain, commitIndex });
  operations.push({ type: "put", key: blockKey(first.index), value: record });
  const lastIndex = (first.index + entries.length - 1) as LogIndex;
  opened.blocks.push({ firstIndex: first.index, lastIndex, previousChain, chain });
  return { ...tail, sequence: opened.tail.sequence + 1, lastIndex, chain };
}

/**
 * Removes `index` and everything after it. A block that begins before `index` keeps its first part. Returns the chain
 * value before the first block that was removed completely; null: none was.
 */
async function cutFrom(
  opened: Opened,
  operations: Operation[],
  index: LogIndex,
  commitIndex: LogIndex,
): Promise<number | null> {
  const { blocks, store } = opened;
  let chainBefore: number | null = null;
  for (let last = blocks.at(-1); last !== undefined && last.lastIndex >= index; last = blocks.at(-1)) {
    blocks.pop();
    if (last.firstIndex >= index) {
      operations.push({ type: "del", key: blockKey(last.firstIndex) });
      chainBefore = last.previousChain;
      continue;
    }
    const record = await store.get(blockKey(last.firstIndex));
    if (record === undefined) throw new AnantaError("STORAGE_DAMAGED", `The block at ${last.firstIndex} is missing.`);
    const block = decodeBlockRecord(record);
    const head: readonly Entry[] = block.entries.slice(0, index - last.firstIndex);
    const rewritten = encodeBlockRecord(head, { previousChain: block.previousChain, commitIndex });
    operations.push({ type: "put", key: blockKey(last.firstIndex), value: rewritten.record });
    const { firstIndex, previousChain } = last;
    blocks.push({ firstIndex, lastIndex: (index - 1) as LogIndex, previousChain, chain: rewritten.chain });
  }
  return chainBefore;
}

const NO_SPACE = /ENOSPC|no space left/i;

/** Error message for a failed write. It names a cause on which an operator can act, above all a full disk. */
function writeFailure(what: string, cause: unknown): AnantaError {
  const reason = reasonOf(cause);
  const full = NO_SPACE.test(reason);
  const advice = full ? " The file system is full; make room and start the process again." : "";
  return new AnantaError(
    "STORAGE_FAILED",
    `${what}: ${reason}${/[.!]$/.test(reason) ? "" : "."}${advice}`,
    { full },
    { cause },
  );
}

/** Returns the message of the innermost cause, which is LevelDB's own error. */
function reasonOf(cause: unknown): string {
  let error: unknown = cause;
  while (error instanceof Error && error.cause instanceof Error) error = error.cause;
  return messageOf(error);
}
