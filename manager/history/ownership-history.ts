/**
 * History of the owners of SNAT ports: ended intervals of ownership, kept for weeks in a separate store beside the log.
 * Every replica writes its own from the entries that it applies. Current owners are in the replicated state.
 *
 *     applied entries --> buffer --200 ms--> store        who owned VIP:port at T? --> state (now), else store
 *
 * (O1) The store is complete up to the index under "through", except for recorded gaps. A replica that restarts applies
 * lost entries again and skips those that are stored.
 * (O2) Gaps are reported and never filled. They arise when a snapshot is installed or power is lost, because this
 * replica then does not see some entries.
 * (O3) The history never blocks the replica. If the store fails, the failure is reported and the replica continues
 * without it.
 */
import type { DipId, LogIndex } from "../../lib/core/brands.js";
import { given } from "../../lib/core/present.js";
import { nextTurn } from "../slices.js";
import type { Dip } from "../state/objects.js";
import type { AppliedBatch } from "../state/commands/results.js";
import type { EndedOwnership } from "../state/snat/allocator.js";
import { ConfirmedTime } from "./confirmed-time.js";
import {
  alignedBlocks,
  blockPrefix,
  blocksAround,
  bucketKey,
  bytes,
  endedKey,
  endedPrefix,
  endOf,
  gapKey,
  keysWith,
  markKey,
  numberIn,
  stockKey,
  THROUGH_KEY,
  type EndedRecord,
  type HistoryGap,
  type Space,
} from "./history-keys.js";
import { type HistoryRecord, putRecord, readRecord, readRecords } from "./records.js";
import { type HistoryOptions, StoredHistory, type OpenOptions, unreadable } from "./stored-history.js";

export interface HistorySettings {
  /** Age in ms at which intervals are removed. */
  readonly retentionMs: number;
  /** Maximum number of records of about 150 bytes each. The oldest are removed first. */
  readonly recordsMax: number;
}

export const HISTORY_SETTINGS: HistorySettings = { retentionMs: 30 * 86_400_000, recordsMax: 2_000_000 };

/**
 * Maximum number of writes per event-loop turn, some milliseconds of work. A host that returns without its ranges ends
 * thousands of intervals in one entry.
 */
const WRITES_PER_TURN = 256;
const MARK_MS = 1_000;
const BUCKET_MS = 3_600_000;
/** Minimum number of buckets. The oldest is deleted as a whole, so it must be a small part of the history. */
const BUCKETS_MIN = 16;

export interface PastOwner extends EndedRecord {
  readonly first: number;
  readonly count: number;
  readonly untilIndex: LogIndex;
}

interface Bucket {
  readonly id: number;
  readonly beganMs: number;
  readonly beganIndex: LogIndex;
  records: number;
}

export class OwnershipHistory extends StoredHistory {
  readonly #settings: HistorySettings;
  #buckets: Bucket[] = [];
  #gaps: HistoryGap[] = [];
  #pending: HistoryRecord[] = [];
  #through: LogIndex;
  #markedMs = -Infinity;
  /** Wall clock in ms before which samples and marks are removed. */
  #sweptMs = 0;
  /** Wall clock in ms of the newest entry seen; null: none since the start. */
  #wallMs: number | null = null;
  /** Time by which the age of records is judged, before they are deleted. */
  readonly #confirmed = new ConfirmedTime();

  private constructor(options: HistoryOptions & { readonly settings: HistorySettings; readonly through: LogIndex }) {
    super("ownership history", options);
    this.#settings = options.settings;
    this.#through = options.through;
  }

  /** Opens the store. Rejects with STORAGE_LOCKED, STORAGE_DAMAGED or STORAGE_FAILED. */
  static async open(options: OpenOptions<HistorySettings>): Promise<OwnershipHistory> {
    await options.disk.makeFolder(options.folder);
    const store = await options.disk.openStore(`${options.folder}/ownership`);
    try {
      const through = Number(await readRecord(store, options.log, THROUGH_KEY)) as LogIndex;
      const history = new OwnershipHistory({ ...options, store, through });
      for await (const [key, value] of readRecords(store, options.log, keysWith("bucket/"))) {
        history.#buckets.push({ ...(JSON.parse(value) as Omit<Bucket, "id">), id: numberIn(key) });
      }
      history.#wallMs = await history.#wallBefore(Number.MAX_SAFE_INTEGER as LogIndex);
      for await (const [, value] of readRecords(store, options.log, keysWith("gap/")))
        history.#gaps.push(JSON.parse(value) as HistoryGap);
      return history;
    } catch (cause) {
      await store.close();
      throw unreadable(`the ownership history in ${options.folder}`, cause);
    }
  }

  gaps(): readonly HistoryGap[] {
    return this.#gaps;
  }

  /** Wall clock in ms since which ended intervals are known; null: none are known yet. */
  get sinceMs(): number | null {
    return this.#buckets[0]?.beganMs ?? null;
  }

  /** Records an applied entry. `dip` returns the current DIP of an id. */
  applied(batch: Pick<AppliedBatch, "index" | "ended">, wallMs: number, dip: (id: DipId) => Dip | null): void {
    if (batch.index <= this.#through) return; // (O1) written before a restart
    this.#wallMs = wallMs;
    this.#confirmed.note(wallMs, this.clock.nowMs());
    this.#through = batch.index;
    if (Math.abs(wallMs - this.#markedMs) >= MARK_MS) {
      this.#markedMs = wallMs;
      this.#put(markKey(batch.index), String(wallMs));
    }
    for (const ended of batch.ended) this.#end(ended, batch.index, wallMs, dip(ended.dip));
  }

  /**
   * Records that a snapshot replaced the state. The entries in between are a gap (O2), unless they were seen before.
   */
  restored(index: LogIndex): void {
    if (index <= this.#through) return;
    const untilMs = this.clock.wallMs();
    const gap: HistoryGap = { fromIndex: this.#through, untilIndex: index, fromMs: this.#wallMs, untilMs };
    this.log.warn("ownership history has a gap", { from: gap.fromIndex, until: index });
    this.#through = index;
    this.#gaps.push(gap);
    this.#put(gapKey(index), JSON.stringify(gap));
  }

  /** Records the port usage at `wallMs`. */
  recordStock(wallMs: number, sample: string): void {
    this.#put(stockKey(wallMs), sample);
  }

  /** Samples from `sinceMs` on, the oldest first. */
  async stockSince(sinceMs: number): Promise<readonly { readonly atMs: number; readonly sample: string }[]> {
    await this.flush();
    const found = [];
    const range = { gte: bytes(stockKey(Math.max(0, Math.floor(sinceMs)))), lt: bytes(endOf("stock/")) };
    for await (const [key, value] of readRecords(this.store, this.log, range))
      found.push({ atMs: numberIn(key), sample: value });
    return found;
  }

  /** Wall clock in ms of the entry, up to a second early; null: before the start of the history. */
  async wallOf(index: LogIndex): Promise<number | null> {
    await this.flush();
    return this.#wallBefore(index);
  }

  /** Ended intervals that contain the range, the newest first. Searches all buckets. */
  async ownersOf(space: Space, range: number): Promise<readonly PastOwner[]> {
    await this.flush();
    const found: PastOwner[] = [];
    for (const { id } of this.#buckets) {
      for (const block of blocksAround(range)) {
        const keys = keysWith(blockPrefix(id, space, block));
        for await (const [key, value] of readRecords(this.store, this.log, keys)) {
          const record = JSON.parse(value) as EndedRecord;
          found.push({ ...record, first: block.first, count: 1 << block.size, untilIndex: numberIn(key) as LogIndex });
        }
      }
    }
    return found.sort((a, b) => b.untilIndex - a.untilIndex);
  }

  #end(ended: EndedOwnership, untilIndex: LogIndex, untilMs: number, dip: Dip | null): void {
    const blocks = alignedBlocks(ended.range, ended.count);
    const bucket = this.#bucket({ wallMs: untilMs, index: untilIndex }, blocks.length);
    const { grantedIndex } = ended;
    // The time of the grant is added when the record is written, because the marks are in the store.
    const backend = given({ name: dip?.name, identity: dip?.identity });
    const record = { tenant: dip?.tenant ?? "", dip: dip?.address ?? "", ...backend, fromIndex: grantedIndex, untilMs };
    for (const block of blocks) this.#put(endedKey(bucket.id, ended, block, untilIndex), JSON.stringify(record));
  }

  #bucket({ wallMs, index }: { readonly wallMs: number; readonly index: LogIndex }, more: number): Bucket {
    let newest = this.#buckets.at(-1);
    if (
      newest === undefined ||
      wallMs - newest.beganMs >= BUCKET_MS ||
      newest.records + more > this.#settings.recordsMax / BUCKETS_MIN
    ) {
      newest = {
        id: (newest?.id ?? 0) + 1,
        beganMs: Math.max(wallMs, newest?.beganMs ?? 0),
        beganIndex: index,
        records: 0,
      };
      this.#buckets.push(newest);
    }
    newest.records += more;
    this.#put(bucketKey(newest.id), JSON.stringify(newest));
    return newest;
  }

  #put(key: string, value: string): void {
    if (this.failure !== null) return;
    this.#pending.push([key, value]);
    this.schedule();
  }

  protected async write(): Promise<void> {
    const last = new Map(this.#pending);
    this.#pending = [];
    last.set(THROUGH_KEY, String(this.#through));
    await this.#addStarts(last);
    await this.store.batch(await this.#encoded(last));
    await this.#forget();
  }

  async #encoded(writes: ReadonlyMap<string, string>) {
    const puts: { readonly type: "put"; readonly key: Uint8Array; readonly value: Uint8Array }[] = [];
    for (const [key, value] of writes) {
      puts.push(putRecord([key, value]));
      if (puts.length % WRITES_PER_TURN === 0) await nextTurn(this.clock);
    }
    return puts;
  }

  /** Adds the wall clock of its grant to every record of an interval. */
  async #addStarts(writes: Map<string, string>): Promise<void> {
    const marks = [...writes]
      .filter(([key]) => key.startsWith("mark/"))
      .map(([key, wall]) => ({ index: numberIn(key), wallMs: Number(wall) }));
    const known = new Map<LogIndex, number | null>();
    let count = 0;
    for (const [key, value] of writes) {
      if (!key.startsWith("ended/")) continue;
      if (++count % WRITES_PER_TURN === 0) await nextTurn(this.clock);
      const record = JSON.parse(value) as Omit<EndedRecord, "fromMs">;
      const { fromIndex } = record;
      if (!known.has(fromIndex)) {
        const fresh = marks.findLast(({ index }) => index <= fromIndex);
        known.set(fromIndex, fresh?.wallMs ?? (await this.#wallBefore(fromIndex)));
      }
      writes.set(key, JSON.stringify({ ...record, fromMs: known.get(fromIndex) ?? null }));
    }
  }

  async #wallBefore(index: LogIndex): Promise<number | null> {
    const marks = { gte: bytes("mark/"), lte: bytes(markKey(index)), reverse: true };
    for await (const [, value] of readRecords(this.store, this.log, marks)) return Number(value);
    return null;
  }

  /** Removes samples and marks before `cutoffMs`. */
  async #forgetSamples(cutoffMs: number): Promise<void> {
    this.#sweptMs = cutoffMs;
    await this.store.clear({ gte: bytes(stockKey(0)), lt: bytes(stockKey(Math.floor(cutoffMs))) });
    const marks = { gte: bytes(markKey(0)), lt: bytes(endOf("mark/")) };
    let last: string | null = null;
    for await (const [key, value] of readRecords(this.store, this.log, marks)) {
      if (Number(value) >= cutoffMs) break;
      last = key;
    }
    if (last !== null) await this.store.clear({ gte: marks.gte, lte: bytes(last) });
  }

  async #forget(): Promise<void> {
    const cutoffMs = (this.#confirmed.wallMs ?? -Infinity) - this.#settings.retentionMs;
    // Marks and samples expire separately, because a site without ended intervals has no old bucket to delete.
    if (cutoffMs >= this.#sweptMs + BUCKET_MS) await this.#forgetSamples(cutoffMs);
    let records = this.#buckets.reduce((sum, bucket) => sum + bucket.records, 0);
    while (this.#buckets.length > 1) {
      const [oldest, next] = this.#buckets;
      if (oldest === undefined || next === undefined) return;
      if (next.beganMs > cutoffMs && records <= this.#settings.recordsMax) return;
      this.#buckets = this.#buckets.slice(1);
      records -= oldest.records;
      await this.store.clear(keysWith(endedPrefix(oldest.id)));
      await this.store.clear({ gte: bytes(markKey(0)), lt: bytes(markKey(next.beganIndex)) });
      await this.store.clear({ gte: bytes(stockKey(0)), lt: bytes(stockKey(next.beganMs)) });
      await this.store.del(bytes(bucketKey(oldest.id)));
      const kept = this.#gaps.filter(({ untilMs }) => untilMs >= next.beganMs);
      for (const gap of this.#gaps) if (!kept.includes(gap)) await this.store.del(bytes(gapKey(gap.untilIndex)));
      this.#gaps = kept;
    }
  }
}
