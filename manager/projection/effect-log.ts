/**
 * Keeps the changes that the newest log entries made to the projections, in memory. A receiver that was up to date a
 * moment ago, for example with another replica, then gets deltas instead of a whole view. The size is limited: a
 * receiver further behind gets a whole view.
 */
import { assert } from "../../lib/core/assert.js";
import { bisect } from "../../lib/core/bisect.js";
import type { HostId, LogIndex } from "../../lib/core/brands.js";
import { Fifo } from "../../lib/core/fifo.js";
import type { HostChange } from "../../lib/dataplane/host-items.js";
import type { MuxChange } from "../../lib/dataplane/mux-items.js";
import type { AppliedBatch } from "../state/commands/results.js";

/** Consecutive changes. They are complete up to index `upTo`. */
export interface Part<Change> {
  readonly changes: readonly Change[];
  readonly upTo: LogIndex;
}

const NO_CHANGES: readonly never[] = [];

/** Parts of an applied entry that are kept. Its results are not, because they may be large. */
type Effects = Pick<AppliedBatch, "index" | "muxChanges" | "hostChanges">;

/** Default number of entries kept. At 1,000 entries/s this covers 16 s, well beyond the switch to another replica. */
export const DELTA_ENTRIES = 16_384;
/** Maximum number of changes kept over all entries, about 100 MB. One entry, such as a large VIP, may have 100,000. */
const CHANGES_MAX = 500_000;

export class EffectLog {
  readonly #entriesMax: number;
  #entries = new Fifo<Effects>();
  #changes = 0;
  /** Index after which the effects of all entries are kept. */
  #after: LogIndex;

  constructor(after: LogIndex, entriesMax = DELTA_ENTRIES) {
    this.#entriesMax = entriesMax;
    this.#after = after;
  }

  /** Forgets everything, because a restore has replaced the state. */
  reset(after: LogIndex): void {
    this.#entries = new Fifo();
    this.#changes = 0;
    this.#after = after;
  }

  append(batch: AppliedBatch): void {
    const last = this.#entries.at(this.#entries.length - 1);
    assert(batch.index > Math.max(last?.index ?? 0, this.#after), "effects are appended in log order");
    if (batch.muxChanges.length === 0 && batch.hostChanges.size === 0) return;
    const { index, muxChanges, hostChanges } = batch;
    this.#entries.push({ index, muxChanges, hostChanges });
    this.#changes += changesOf(batch);
    while (this.#entries.length > this.#entriesMax || this.#changes > CHANGES_MAX) this.#evictOldest();
  }

  #evictOldest(): void {
    const oldest = this.#entries.shift();
    assert(oldest !== undefined, "what is counted is kept");
    this.#after = oldest.index;
    this.#changes -= changesOf(oldest);
  }

  /** True when all effects after `index` are here. */
  covers(index: LogIndex): boolean {
    return index >= this.#after;
  }

  /**
   * Returns changes of the MUX view in (after, upTo], always of whole entries: at most `most`, unless the first entry
   * alone has more.
   */
  muxChanges(after: LogIndex, upTo: LogIndex, most: number): Part<MuxChange> {
    return this.#part({ after, upTo, most }, ({ muxChanges }) => muxChanges);
  }

  /** Returns changes of one host's view, with the same limits. */
  hostChanges(host: HostId, after: LogIndex, upTo: LogIndex, most: number): Part<HostChange> {
    return this.#part({ after, upTo, most }, ({ hostChanges }) => hostChanges.get(host) ?? NO_CHANGES);
  }

  #part<Change>(
    { after, upTo, most }: { readonly after: LogIndex; readonly upTo: LogIndex; readonly most: number },
    of: (batch: Effects) => readonly Change[],
  ): Part<Change> {
    const changes: Change[] = [];
    let through = after;
    for (const batch of this.#between(after, upTo)) {
      const more = of(batch);
      if (changes.length > 0 && changes.length + more.length > most) return { changes, upTo: through };
      for (const change of more) changes.push(change);
      through = batch.index;
    }
    return { changes, upTo };
  }

  /** Returns the hosts whose view changed in (after, upTo]. */
  hostsChanged(after: LogIndex, upTo: LogIndex): Set<HostId> {
    return new Set(Iterator.from(this.#between(after, upTo)).flatMap((batch) => batch.hostChanges.keys()));
  }

  *#between(after: LogIndex, upTo: LogIndex): Iterable<Effects> {
    assert(this.covers(after), "deltas are asked for only where they are kept");
    for (let position = this.#firstAfter(after); position < this.#entries.length; position++) {
      const batch = this.#entries.at(position);
      if (batch === undefined || batch.index > upTo) return;
      yield batch;
    }
  }

  /** Binary search: position of the first entry beyond `index`. */
  #firstAfter(index: LogIndex): number {
    return bisect(0, this.#entries.length, (at) => (this.#entries.at(at)?.index ?? 0) <= index);
  }
}

function changesOf({ muxChanges, hostChanges }: Effects): number {
  return hostChanges.values().reduce((sum, changes) => sum + changes.length, muxChanges.length);
}
