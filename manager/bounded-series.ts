/**
 * [pure] Counters by set of labels, with a bound on the number of sets. A set stays in the table while it exists, so
 * that its series continue. In a full table, the busiest new sets evict sets that had no packet for an hour. The
 * traffic of all others goes to one set whose labels are empty, so that sums stay right.
 */
import { addCounts, type Counts, noCounts } from "../lib/dataplane/traffic-counts.js";

const IDLE_MS = 3_600_000;
const READINGS_PER_STEP = 256;

export interface Series<Facts> {
  readonly labels: Readonly<Record<string, string>>;
  /** Number of open flows; null: unknown. */
  readonly open: number | null;
  /** Counters: in a reading, the increase since the previous reading; in a stored series, the total. */
  readonly counts: Counts;
  /** Other values from the newest reading. Null in the overflow series, which sums the sets that did not fit. */
  readonly facts: Facts | null;
}

interface Kept<Facts> extends Series<Facts> {
  /** Time in ms of the last reading with packets or open flows. */
  readonly activeAtMs: number;
}

const packetsOf = ({ counts }: Series<unknown>): number => counts.packetsIn + counts.packetsOut;
const isActive = (series: Series<unknown>): boolean => packetsOf(series) > 0 || (series.open ?? 0) > 0;

export class BoundedSeries<Facts> {
  readonly #capacity: number;
  #kept = new Map<string, Kept<Facts>>();
  #others: Series<Facts> | null = null;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  all(): readonly Series<Facts>[] {
    return [...this.#kept.values(), ...(this.#others === null ? [] : [this.#others])];
  }

  /** Adds the readings in steps, one for each label set that exists. Sets without a reading are deleted. */
  *updating(readings: Iterable<Series<Facts>>, nowMs: number): Generator<void, void> {
    let count = 0;
    const kept = new Map<string, Kept<Facts>>();
    const keep = (reading: Series<Facts>, before?: Kept<Facts>): void => {
      const counts = before?.counts ?? noCounts();
      addCounts(counts, reading.counts);
      const activeAtMs = isActive(reading) ? nowMs : (before?.activeAtMs ?? -Infinity);
      kept.set(keyOf(reading), { ...reading, counts, activeAtMs });
    };
    const fresh: Series<Facts>[] = [];
    let hasOthers = false;
    let idleCount = 0;
    for (const reading of readings) {
      const before = this.#kept.get(keyOf(reading));
      if (before !== undefined) keep(reading, before);
      else if (isActive(reading) || idleCount++ <= this.#capacity) fresh.push(reading);
      if (++count % READINGS_PER_STEP === 0) yield;
    }
    const idle = [...kept].filter(([, { activeAtMs }]) => nowMs - activeAtMs >= IDLE_MS).map(([key]) => key);
    const counts = this.#others?.counts ?? noCounts();
    let open = 0;
    for (const reading of fresh.sort((a, b) => packetsOf(b) - packetsOf(a) || (b.open ?? 0) - (a.open ?? 0))) {
      if (kept.size === this.#capacity && isActive(reading) && idle.length > 0) kept.delete(idle.pop()!);
      if (kept.size < this.#capacity) keep(reading);
      else {
        hasOthers = true;
        open += reading.open ?? 0;
        addCounts(counts, reading.counts);
      }
    }
    this.#kept = kept;
    if (hasOthers || this.#others !== null) this.#others = { labels: {}, open, counts, facts: null };
  }
}

const keyOf = ({ labels }: Series<unknown>): string => Object.values(labels).join(" ");
