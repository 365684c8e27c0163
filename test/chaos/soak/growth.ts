/** [pure] Decides whether the measures of a soak run are flat in its second half. */
const MIB = 2 ** 20;

/**
 * Growth of each measure that counts as flat, from its level in the third quarter to that in the last. A leak of 20
 * bytes per request exceeds the heap's margin in a run of an hour. Each of a Manager's three LevelDB stores fills a
 * write buffer of 4 MiB before it compacts, and the two histories need about a quarter of an hour for that.
 */
export const MARGINS = { heapBytes: MIB, openFiles: 4, dataBytes: 6 * MIB, metricSeries: 8 } as const;

export type Measure = keyof typeof MARGINS;

/** Memory of a process after a full collection. */
export interface Memory {
  /** Live objects and buffers, without code. */
  readonly heapBytes: number;
  /** Not judged: V8 compiles a function once it has run often enough, which takes an hour for rare ones. */
  readonly codeBytes: number;
  /** Not judged: allocators return memory when they like. */
  readonly residentBytes: number;
}

/** Measures of one process at one time. */
export interface Sample extends Memory, Readonly<Record<Measure, number>> {
  readonly second: number;
  readonly process: string;
}

export interface Trend {
  readonly process: string;
  readonly measure: Measure;
  /** Level in the third quarter. */
  readonly from: number;
  /** Level in the last quarter. */
  readonly to: number;
  readonly isFlat: boolean;
}

const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;

/**
 * The level of the heap is its lowest sample. The log since the last snapshot, a snapshot that is being written and
 * open requests only add to it for a while, but a leak raises every sample.
 */
const levelOf = (measure: Measure, values: readonly number[]): number =>
  measure === "heapBytes" ? Math.min(...values) : mean(values);

const isOfManager = ({ process }: Sample): boolean => process.startsWith("manager");

/** Most series are the leader's, and move with an election. So each Manager is judged by the series of all together. */
function valueOf(sample: Sample, measure: Measure, all: readonly Sample[]): number {
  if (measure !== "metricSeries" || !isOfManager(sample)) return sample[measure];
  const ofManagers = all.filter((other) => other.second === sample.second && isOfManager(other));
  return ofManagers.reduce((sum, other) => sum + other.metricSeries, 0);
}

/** `samples`: in order of time, at least two of each process. */
export function trendsOf(samples: readonly Sample[]): readonly Trend[] {
  return [...new Set(samples.map((sample) => sample.process))].flatMap((name) => {
    const own = samples.filter((sample) => sample.process === name);
    const quarter = Math.ceil(own.length / 4);
    return (Object.keys(MARGINS) as Measure[]).map((measure) => {
      const values = own.map((sample) => valueOf(sample, measure, samples));
      const [from, to] = [
        levelOf(measure, values.slice(-2 * quarter, -quarter)),
        levelOf(measure, values.slice(-quarter)),
      ];
      return { process: name, measure, from, to, isFlat: to - from <= MARGINS[measure] };
    });
  });
}

export const amountText = (measure: Measure, value: number): string =>
  measure.endsWith("Bytes") ? `${(value / MIB).toFixed(1)} MiB` : value.toFixed(0);
