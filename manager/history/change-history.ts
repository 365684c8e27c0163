/**
 * History of changes by operators (audit log), in a separate store beside the log. Every replica writes its own from
 * the entries that it applies:
 *
 *     change/<index>/<position>   one change
 *     gap/<until index>           entries that this replica did not see one by one
 *     through                     the newest entry that is included
 *
 * (H1) A replica that restarts applies lost entries again, and skips those that are stored.
 * (H2) A replica that received a snapshot has a gap. `api/history-gaps.ts` fills it from the other replicas, so that
 * the history survives when all replicas are replaced one after the other.
 * (H3) The history never blocks the replica. If the store fails, the replica continues without it.
 * (H4) A full history evicts the oldest changes of the account that has the most (`audit-shares.ts`).
 */
import type { LogIndex } from "../../lib/core/brands.js";
import { nextTurn } from "../slices.js";
import type { SubmittedCommand } from "../state/commands/commands.js";
import type { AppliedBatch } from "../state/commands/results.js";
import { AuditShares, type ChangeId } from "./audit-shares.js";
import { changesOf, type Change, type StateAfter } from "./changes.js";
import { ConfirmedTime } from "./confirmed-time.js";
import { bytes, gapKey, THROUGH_KEY, type HistoryGap, keysWith } from "./history-keys.js";
import { putRecord, readRecord, readRecords } from "./records.js";
import { type HistoryOptions, StoredHistory, type OpenOptions, unreadable } from "./stored-history.js";

export interface AuditSettings {
  /** Age in ms at which changes are removed. */
  readonly retentionMs: number;
  /** Maximum number of changes. Each has about 200 bytes, and up to 1,000 more for its fields. */
  readonly recordsMax: number;
}

export const AUDIT_SETTINGS: AuditSettings = { retentionMs: 365 * 86_400_000, recordsMax: 200_000 };

/** Maximum number of records that are read or removed in one event-loop turn. */
const RECORDS_PER_TURN = 256;
/** Maximum number of records that one page examines, so that a rare match does not take seconds. */
const EXAMINED_MAX = 20_000;

/** Selects changes; absent fields select all. */
export interface ChangeFilter {
  readonly kind?: string;
  readonly tenant?: string;
  readonly name?: string;
  readonly actor?: string;
  readonly fromMs?: number;
  readonly untilMs?: number;
}

export interface ChangePage {
  /** Newest first. All selected changes of an entry are in one page. */
  readonly changes: readonly Change[];
  /** Every selected change at or after this index is in this page or an earlier one; null: there are no others. */
  readonly next: LogIndex | null;
}

const pad = (value: number, digits: number): string => String(value).padStart(digits, "0");
const PREFIX = "change/";
const entryKey = (index: LogIndex): string => `${PREFIX}${pad(index, 16)}/`;
const keyOf = ({ index, position }: ChangeId): string => `${entryKey(index)}${pad(position, 6)}`;
const ALL = keysWith(PREFIX);

export class ChangeHistory extends StoredHistory {
  readonly #settings: AuditSettings;
  /** Number of stored changes. */
  #count: number;
  #gaps: readonly HistoryGap[];
  #storedGaps: readonly HistoryGap[];
  #pending: Change[] = [];
  /** Stored changes by account; null until the history is full. */
  #shares: AuditShares | null = null;
  #through: LogIndex;
  /** Wall clock in ms of the newest entry; null: none since the start. */
  #wallMs: number | null = null;
  readonly #confirmed = new ConfirmedTime();

  private constructor(
    options: HistoryOptions & { readonly settings: AuditSettings },
    stored: { readonly through: LogIndex; readonly count: number; readonly gaps: readonly HistoryGap[] },
  ) {
    super("history of changes", options);
    this.#settings = options.settings;
    this.#through = stored.through;
    this.#count = stored.count;
    this.#gaps = stored.gaps;
    this.#storedGaps = stored.gaps;
  }

  /** Opens the store. Rejects with STORAGE_LOCKED, STORAGE_DAMAGED or STORAGE_FAILED. */
  static async open(options: OpenOptions<AuditSettings>): Promise<ChangeHistory> {
    await options.disk.makeFolder(options.folder);
    const store = await options.disk.openStore(`${options.folder}/changes`);
    try {
      const through = Number(await readRecord(store, options.log, THROUGH_KEY)) as LogIndex;
      let count = 0;
      for await (const _key of store.keys(ALL)) count++;
      const gaps: HistoryGap[] = [];
      for await (const [, value] of readRecords(store, options.log, keysWith("gap/")))
        gaps.push(JSON.parse(value) as HistoryGap);
      return new ChangeHistory({ ...options, store }, { through, count, gaps });
    } catch (cause) {
      await store.close();
      throw unreadable(`the history of changes in ${options.folder}`, cause);
    }
  }

  /** Entries whose changes may be missing, in order. */
  gaps(): readonly HistoryGap[] {
    return this.#gaps;
  }

  applied(
    batch: Pick<AppliedBatch, "index" | "results">,
    commands: readonly SubmittedCommand[],
    wallMs: number,
    state: StateAfter,
  ): void {
    if (batch.index <= this.#through) return; // (H1)
    this.#through = batch.index;
    this.#wallMs = wallMs;
    this.#confirmed.note(wallMs, this.clock.nowMs());
    const changes = changesOf(batch, commands, wallMs, state);
    if (changes.length === 0 || this.failure !== null) return;
    this.#pending.push(...changes);
    this.schedule();
  }

  /** Records that a snapshot replaced the state, which leaves a gap (H2), unless its entries were seen before. */
  restored(index: LogIndex): void {
    if (index <= this.#through) return;
    const gap = { fromIndex: this.#through, untilIndex: index, fromMs: this.#wallMs, untilMs: this.clock.wallMs() };
    this.#through = index;
    this.#gaps = [...this.#gaps, gap];
    this.schedule();
  }

  /** Returns one page of about `most` changes before the entry `before`; null: the newest ones. */
  async find(filter: ChangeFilter, before: LogIndex | null, most: number): Promise<ChangePage> {
    await this.flush();
    if (this.failure !== null) throw this.failure;
    const changes: Change[] = [];
    let examined = 0;
    let index: LogIndex | null = null;
    const range = { ...ALL, ...(before === null ? {} : { lt: bytes(entryKey(before)) }), reverse: true };
    for await (const [, value] of readRecords(this.store, this.log, range)) {
      const change = JSON.parse(value) as Change;
      const isFull = examined >= EXAMINED_MAX || changes.length >= most;
      if (isFull && index !== null && change.index < index) return { changes, next: index };
      index = change.index;
      if (matches(change, filter)) changes.push(change);
      if (++examined % RECORDS_PER_TURN === 0) await nextTurn(this.clock);
    }
    return { changes, next: null };
  }

  /** Adds changes in a gap, which another replica has returned (H2). `left` are the parts that are still unknown. */
  async fill(gap: HistoryGap, changes: readonly Change[], left: readonly HistoryGap[]): Promise<void> {
    this.#pending.push(...changes);
    this.#gaps = this.#gaps.flatMap((other) => (other.untilIndex === gap.untilIndex ? left : other));
    await this.flush();
  }

  protected async write(): Promise<void> {
    const changes = this.#pending;
    const gaps = this.#gaps;
    const through = this.#through;
    this.#pending = [];
    const put = (key: string, value: unknown) => putRecord([key, JSON.stringify(value)]);
    await this.store.batch([
      ...this.#storedGaps.map(({ untilIndex }) => ({ type: "del", key: bytes(gapKey(untilIndex)) }) as const),
      ...changes.map((change) => put(keyOf(change), change)),
      ...gaps.map((gap) => put(gapKey(gap.untilIndex), gap)),
      put(THROUGH_KEY, through),
    ]);
    this.#storedGaps = gaps;
    for (const change of changes) if (this.#shares?.add(change) ?? true) this.#count++;
    await this.#forgetOld();
    await this.#forgetExcess();
  }

  async #forgetOld(): Promise<void> {
    const cutoffMs = (this.#confirmed.wallMs ?? -Infinity) - this.#settings.retentionMs;
    for (;;) {
      const old: Change[] = [];
      for await (const change of this.#changes())
        if (change.atMs >= cutoffMs || old.push(change) === RECORDS_PER_TURN) break;
      const newest = old.at(-1);
      if (newest === undefined) return;
      this.#shares?.removeThrough(newest);
      await this.#remove(old);
      if (old.length < RECORDS_PER_TURN) return;
      await nextTurn(this.clock);
    }
  }

  async #forgetExcess(): Promise<void> {
    const excess = (): number => this.#count - this.#settings.recordsMax;
    if (excess() <= 0) return;
    const shares = (this.#shares ??= await this.#readShares());
    while (excess() > 0) {
      await this.#remove(shares.evict(Math.min(excess(), RECORDS_PER_TURN))); // (H4)
      if (excess() > 0) await nextTurn(this.clock);
    }
  }

  /** Reads all changes, and counts them again: damaged ones do not count. */
  async #readShares(): Promise<AuditShares> {
    const shares = new AuditShares();
    this.#count = 0;
    for await (const change of this.#changes()) {
      shares.add(change);
      if (++this.#count % RECORDS_PER_TURN === 0) await nextTurn(this.clock);
    }
    return shares;
  }

  /** Deletes changes, and the gaps that precede both the newest deleted change and the oldest remaining one. */
  async #remove(gone: readonly ChangeId[]): Promise<void> {
    await this.store.batch(gone.map((id) => ({ type: "del", key: bytes(keyOf(id)) })));
    this.#count -= gone.length;
    if (this.#gaps.length === 0) return;
    let until = Math.max(...gone.map(({ index }) => index));
    for await (const { index } of this.#changes()) {
      until = Math.min(until, index);
      break;
    }
    this.#gaps = this.#gaps.filter(({ untilIndex }) => untilIndex > until);
  }

  /** The stored changes, the oldest first. */
  async *#changes(): AsyncGenerator<Change, void> {
    for await (const [, value] of readRecords(this.store, this.log, ALL)) yield JSON.parse(value) as Change;
  }
}

const matches = (change: Change, { kind, tenant, name, actor, fromMs, untilMs }: ChangeFilter): boolean =>
  (kind === undefined || change.kind === kind) &&
  (tenant === undefined || change.tenant === tenant) &&
  (name === undefined || change.name === name) &&
  (actor === undefined || change.actor === actor) &&
  (fromMs === undefined || change.atMs >= fromMs) &&
  (untilMs === undefined || change.atMs <= untilMs);
