/** The samples of a run, by load and way. A figure without samples is NaN, which `RESULT` shows as null. */
import { spreadOf, sumOf, type Spread } from "../measure/statistics.js";
import type { Costs } from "./costs.js";
import type { LoadName } from "./loads.js";
import type { VariantName } from "./site.js";
import type { Work } from "./tools.js";

export type Sample = Work & Costs;

/** The samples of one load on one way. */
export class Series {
  readonly samples: Sample[] = [];

  spread(value: (sample: Sample) => number | undefined): Spread {
    return spreadOf(this.samples.map((sample) => value(sample) ?? Number.NaN));
  }

  median(field: keyof Sample): number {
    return this.spread((sample) => sample[field]).median;
  }

  sum(field: keyof Sample): number {
    return sumOf(this.samples.map((sample) => sample[field] ?? Number.NaN));
  }

  /** Quotient of two sums. A median would hide a bad round. */
  share(part: keyof Sample, whole: keyof Sample): number {
    return this.sum(part) / this.sum(whole);
  }

  /** Processor seconds of the whole computer for a request or a GB. */
  get cpuPerUnit(): number {
    return this.spread(({ allCpu, units }) => allCpu / units).median;
  }

  /** Its figures in `RESULT`, by the ends of their keys. Times are in us for a request or a GB. */
  get figures(): Readonly<Record<string, number>> {
    const { median, min, max } = this.spread(({ perSecond }) => perSecond);
    return {
      perSecond: median,
      perSecondMin: min,
      perSecondMax: max,
      failed: this.sum("failed"),
      cpuMicros: 1e6 * this.cpuPerUnit,
      muxMicros: 1e6 * this.share("muxCpu", "units"),
      agentMicros: 1e6 * this.share("agentCpu", "units"),
      processPercent: 100 * Math.max(this.share("toMux", "atMux"), this.share("toAgent", "atHost")),
    };
  }
}

export class Samples {
  readonly #series = new Map<string, Series>();

  of(load: LoadName, variant: VariantName): Series {
    const key = `${load} ${variant}`;
    const series = this.#series.get(key) ?? new Series();
    this.#series.set(key, series);
    return series;
  }
}
