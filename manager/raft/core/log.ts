/**
 * The log in memory: all entries after the compaction point, and the indexes that divide it (Raft §5.3, §7).
 *
 *     base          applied   commit     stable    handed     last
 * ----|---------------|--------|-----------|---------|---------|
 * compacted             (commit may also lie beyond stable)
 *
 * - `base`: index and term of the entry just before the first one kept;
 * - `stable`: durable here; `handed`: passed to storage, perhaps still being written (one batch at a time);
 * - a leader sends only entries that it has passed to its own storage, so batches on the wire and on disk are the same.
 *
 * (I3) base <= applied <= commit <= last, and stable <= handed <= last; commit and applied never decrease.
 * (I4) Committed entries are never replaced (State Machine Safety).
 */
import { assert } from "../../../lib/core/assert.js";
import type { LogIndex, Term } from "../../../lib/core/brands.js";
import { entryBytes, type Entry } from "./types.js";

const asIndex = (value: number): LogIndex => value as LogIndex;

export class RaftLog {
  #baseIndex: LogIndex;
  #baseTerm: Term;
  #entries: Entry[] = [];
  #commit: LogIndex;
  #applied: LogIndex;
  #handed: LogIndex;
  #stable: LogIndex;
  /** Last index of the batch being written whose content is still valid; null: no batch is being written. */
  #inFlight: LogIndex | null = null;
  #memo: { readonly from: number; readonly to: number; readonly entries: readonly Entry[] } | null = null;

  /** `entries` follow the base and are already durable. */
  constructor(base: { readonly index: LogIndex; readonly term: Term }, entries: readonly Entry[]) {
    this.#baseIndex = base.index;
    this.#baseTerm = base.term;
    this.#commit = base.index;
    this.#applied = base.index;
    this.#handed = base.index;
    this.#stable = base.index;
    this.append(entries);
    this.#handed = this.lastIndex;
    this.#stable = this.lastIndex;
  }

  get firstIndex(): LogIndex {
    return asIndex(this.#baseIndex + 1);
  }

  get lastIndex(): LogIndex {
    return asIndex(this.#baseIndex + this.#entries.length);
  }

  get lastTerm(): Term {
    return this.#entries.length === 0 ? this.#baseTerm : this.#entries[this.#entries.length - 1]!.term; // not empty
  }

  get commitIndex(): LogIndex {
    return this.#commit;
  }

  get appliedIndex(): LogIndex {
    return this.#applied;
  }

  get handedIndex(): LogIndex {
    return this.#handed;
  }

  get stableIndex(): LogIndex {
    return this.#stable;
  }

  /** Term of the entry at `index`; null when it is compacted away or beyond the end. Index 0 has term 0. */
  termAt(index: number): Term | null {
    if (index === this.#baseIndex) return this.#baseTerm;
    return this.#entries[index - this.#baseIndex - 1]?.term ?? null;
  }

  entryAt(index: number): Entry | undefined {
    return this.#entries[index - this.#baseIndex - 1];
  }

  /** True if a log that ends with this index and term is at least as up to date as this one (Raft §5.4.1). */
  isUpToDate(lastIndex: LogIndex, lastTerm: Term): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);
  }

  append(entries: readonly Entry[]): void {
    let next = this.lastIndex + 1;
    let term = this.lastTerm;
    for (const entry of entries) {
      // The message is built only on failure, because this runs once per entry.
      if (entry.index !== next) assert(false, `entries are contiguous: ${entry.index} follows ${next - 1}`);
      assert(entry.term >= term, "terms never fall along the log");
      this.#entries.push(entry);
      term = entry.term;
      next++;
    }
  }

  /** Removes the entry at `index` and all after it. */
  truncateFrom(index: LogIndex): void {
    assert(index > this.#commit, `a committed entry is never replaced: ${index} <= ${this.#commit}`); // (I4)
    assert(index <= this.lastIndex, "what is cut off exists");
    this.#entries.length = index - this.#baseIndex - 1;
    const last = this.lastIndex;
    if (this.#handed > last) this.#handed = last;
    if (this.#stable > last) this.#stable = last;
    // The batch being written may still have the old content. Its completion must not mark the new content as stable.
    if (this.#inFlight !== null && this.#inFlight > last) this.#inFlight = last;
    this.#memo = null;
  }

  /**
   * Entries from `from` (within the log) up to `to` and about `bytesMax`, at least one if `from <= to`. The same range
   * returns the same array, so that one encoding serves the disk and all followers.
   */
  slice(from: number, to: number, bytesMax: number): readonly Entry[] {
    if (from > to) return [];
    if (this.#memo !== null && this.#memo.from === from && this.#memo.to === to + 1) return this.#memo.entries;
    assert(from > this.#baseIndex && to <= this.lastIndex, "the range lies in the log");
    let end = from;
    let bytes = 0;
    while (end <= to) {
      const size = entryBytes(this.#entries[end - this.#baseIndex - 1]!); // end is within (base, last]
      if (end > from && bytes + size > bytesMax) break;
      bytes += size;
      end++;
    }
    if (this.#memo !== null && this.#memo.from === from && this.#memo.to === end) return this.#memo.entries;
    const entries = this.#entries.slice(from - this.#baseIndex - 1, end - this.#baseIndex - 1);
    this.#memo = { from, to: end, entries };
    return entries;
  }

  /**
   * Last index <= `index` whose term is <= `term`: the highest one at which two logs may agree. Stops at the compaction
   * point.
   */
  lastIndexWithTermAtMost(index: LogIndex, term: Term): LogIndex {
    let at: number = Math.min(index, this.lastIndex);
    // the index is within [base, last], so the term is known
    while (at > this.#baseIndex && this.termAt(at)! > term) at--;
    return asIndex(at);
  }

  /** Advances the commit index. Returns true when it changed. */
  commitTo(index: LogIndex): boolean {
    if (index <= this.#commit) return false;
    assert(index <= this.lastIndex, "the commit index lies within the log");
    this.#commit = index;
    return true;
  }

  /** Returns the next committed entries for the caller to apply: up to `bytesMax`, but at least one if there is any. */
  takeCommitted(bytesMax: number): readonly Entry[] {
    const first = this.#applied - this.#baseIndex;
    const end = this.#commit - this.#baseIndex;
    let at = first;
    for (let bytes = 0; at < end; at++) {
      bytes += entryBytes(this.#entries[at]!); // below the commit index
      if (bytes > bytesMax && at > first) break;
    }
    this.#applied = Math.max(this.#applied, this.#baseIndex + at) as LogIndex;
    return this.#entries.slice(first, at);
  }

  /** Sets the applied index at start, after the state machine was restored. */
  appliedUpTo(index: LogIndex): void {
    assert(index >= this.#applied && index <= this.#commit, "what a snapshot holds is committed");
    this.#applied = index;
  }

  /** Records that everything up to `to` is being written. */
  handOver(to: LogIndex): void {
    assert(this.#inFlight === null, "one batch is under way at a time");
    this.#handed = to;
    this.#inFlight = to;
  }

  /** Records that the batch being written is durable. */
  handedOverIsStable(): void {
    assert(this.#inFlight !== null, "a batch was under way");
    if (this.#inFlight > this.#stable) this.#stable = this.#inFlight;
    this.#inFlight = null;
  }

  /** Drops entries up to and including `index`. They are applied and included in a durable snapshot. */
  compactTo(index: LogIndex): void {
    if (index <= this.#baseIndex) return;
    assert(index <= this.#applied && index <= this.#stable, "only what is applied and durable is compacted");
    const term = this.termAt(index)!; // base < index <= applied <= last
    this.#entries = this.#entries.slice(index - this.#baseIndex);
    this.#baseIndex = index;
    this.#baseTerm = term;
    this.#memo = null;
  }

  /** Replaces the whole log by a snapshot beyond its end (Raft §7). */
  restore(index: LogIndex, term: Term): void {
    assert(index > this.#commit, "a snapshot never takes the state back");
    this.#entries = [];
    this.#memo = null;
    this.#baseIndex = index;
    this.#baseTerm = term;
    this.#commit = index;
    this.#applied = index;
    this.#handed = index;
    // The snapshot becomes durable with its storage batch. A batch of the old log that is still being written must not
    // change the stable index.
    this.#stable = index;
    if (this.#inFlight !== null) this.#inFlight = index;
  }
}
