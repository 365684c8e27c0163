/** [pure] Decides whether the measures of a soak run are flat in its second half. */
const MIB = 2 ** 20;

/**
 * Growth of each measure that counts as flat, from the mean of the third quarter to that of the last. A leak of 20
 * bytes per request exceeds the heap's margin in a run of an hour. Each of a Manager's three LevelDB stores fills a
 * write buffer of 4 MiB before it compacts, and the two histories need about a quarter of an hour for that.
 */
export const MARGINS = { heapBytes: MIB, openFiles: 4, dataBytes: 6 * MIB, metricSeries: 8 } as const;

export type Measure = keyof typeof MARGINS;

/** Measures of one process at one time. Resident memory is not judged: allocators return it when they like. */
export interface Sample extends Readonly<Record<Measure, number>> {
  readonly second: number;
  readonly process: string;
  readonly residentBytes: number;
}

export interface Trend {
  readonly process: string;
  readonly measure: Measure;
  /** Mean of the third quarter. */
  readonly from: number;
  /** Mean of the last quarter. */
  readonly to: number;
  readonly isFlat: boolean;
}

const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;

/** `samples`: in order of time, at least two of each process. */
export function trendsOf(samples: readonly Sample[]): readonly Trend[] {
  return [...new Set(samples.map((sample) => sample.process))].flatMap((name) => {
    const own = samples.filter((sample) => sample.process === name);
    const quarter = Math.ceil(own.length / 4);
    return (Object.keys(MARGINS) as Measure[]).map((measure) => {
      const values = own.map((sample) => sample[measure]);
      const [from, to] = [mean(values.slice(-2 * quarter, -quarter)), mean(values.slice(-quarter))];
      return { process: name, measure, from, to, isFlat: to - from <= MARGINS[measure] };
    });
  });
}

export const amountText = (measure: Measure, value: number): string =>
  measure.endsWith("Bytes") ? `${(value / MIB).toFixed(1)} MiB` : value.toFixed(0);
