/**
 * Metrics of one process in the Prometheus format. Each process declares all of its metrics in one place
 * (`manager/metrics.ts`, `mux/metrics.ts`, `agent/metrics.ts`): name with unit, help, and how to read the value. Values
 * are read at each scrape, so that code on a hot path does not depend on metrics.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { collectDefaultMetrics, Counter, Gauge, Histogram, Registry } from "prom-client";

/** Value of a metric with its labels. */
export interface Sample {
  readonly labels?: Readonly<Record<string, string>>;
  readonly value: number;
}

/** Returns one sample per entry of `values`, with the entry's key as the value of `label`. */
export const samplesBy = (label: string, values: Readonly<Record<string, number>>): readonly Sample[] =>
  Object.entries(values).map(([key, value]) => ({ labels: { [label]: key }, value }));

export interface Metric {
  /** Name with its unit, such as "ananta_mux_packets_total". With "_total" it is a counter, otherwise a gauge. */
  readonly name: string;
  readonly help: string;
  readonly labels?: readonly string[];
  /** Fetches values from other processes before each scrape. Metrics with the same function share one call. */
  readonly prepare?: () => Promise<void>;
  readonly read: () => readonly Sample[];
}

/** A histogram. Unlike other metrics it is not read at scrape time: each value is recorded when it is measured. */
export interface Distribution extends Pick<Metric, "name" | "help" | "labels"> {
  /** Upper bounds, ascending. */
  readonly buckets: readonly number[];
  /** Called once, with the function that records a value. */
  readonly subscribe: (observe: (sample: Sample) => void) => void;
}

/**
 * Interval in ms of the timer that measures event-loop delays. It wakes an idle process. The minimum, mean and
 * percentiles of `nodejs_eventloop_lag` include the interval.
 */
const LAG_INTERVAL_MS = 250;
/** Characters after which a scrape yields to the event loop. A shorter page is a snapshot of one moment. */
const SLICE_CHARACTERS = 100_000;

/** Results of `oncePerScrape` for the scrape that is calling a metric's `read` now; null at all other times. */
let scrapeResults: Map<() => unknown, unknown> | null = null;

/** Returns a function that calls `read` once in each scrape, for a status that many metrics need. */
export const oncePerScrape =
  <Result>(read: () => Result) =>
  (): Result => {
    if (scrapeResults === null) return read();
    return scrapeResults.getOrInsertComputed(read, () => read()) as Result;
  };

export class Metrics {
  readonly #ofNode = new Registry();
  readonly #registry = new Registry();
  readonly #preparations: ReadonlySet<() => Promise<void>>;

  constructor(metrics: readonly (Metric | Distribution)[]) {
    collectDefaultMetrics({ register: this.#ofNode, eventLoopMonitoringPrecision: LAG_INTERVAL_MS });
    for (const metric of metrics) {
      if ("buckets" in metric) this.#declareHistogram(metric);
      else this.#declare(metric);
    }
    this.#preparations = new Set(metrics.flatMap((metric) => ("buckets" in metric ? [] : (metric.prepare ?? []))));
  }

  /** Text in the Prometheus exposition format. */
  async text(): Promise<string> {
    await Promise.all([...this.#preparations].map((prepare) => prepare()));
    let text = await this.#ofNode.metrics();
    let sliceEnd = SLICE_CHARACTERS;
    const results = new Map<() => unknown, unknown>();
    for (const { name } of this.#registry.getMetricsAsArray()) {
      scrapeResults = results;
      const lines = this.#registry.getSingleMetricAsString(name); // calls `read` before it returns
      scrapeResults = null;
      text += `\n${await lines}\n`;
      if (text.length < sliceEnd) continue;
      sliceEnd = text.length + SLICE_CHARACTERS;
      await nextTurn();
    }
    return text;
  }

  #declareHistogram({ name, help, labels = [], buckets, subscribe }: Distribution): void {
    const registers = [this.#registry];
    const histogram = new Histogram({ name, help, labelNames: [...labels], buckets: [...buckets], registers });
    subscribe((sample) => histogram.observe({ ...sample.labels }, sample.value));
  }

  #declare({ name, help, labels = [], read }: Metric): void {
    const options = { name, help, labelNames: [...labels], registers: [this.#registry] };
    if (!name.endsWith("_total")) {
      new Gauge({
        ...options,
        collect() {
          this.reset();
          for (const sample of read()) this.set({ ...sample.labels }, sample.value);
        },
      });
      return;
    }
    new Counter({
      ...options,
      collect() {
        this.reset(); // the component keeps the count; the counter only shows it
        for (const sample of read()) this.inc({ ...sample.labels }, sample.value);
      },
    });
  }
}
