/** Keeps the outcome of each measurement in a folder, so that a report can be made in several runs. */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Name } from "./measurements.js";

/** The JSON of a line `RESULT`. */
export type Result = Readonly<Record<string, number | null>>;

/** All figures of a report have the same one. */
export interface Origin {
  readonly commit: string;
  /** Hardware, kernel and Node.js. */
  readonly machine: string;
  readonly isQuick: boolean;
}

export interface Outcome {
  /** A lab prints its figures after a failed check, too. */
  readonly result: Result | null;
  /** Null: it has succeeded. */
  readonly failure: string | null;
  readonly seconds: number;
  /** Processor time that a hypervisor has withheld meanwhile. */
  readonly stolenSeconds: number;
}

export interface MeasurementRecord extends Outcome {
  /** Number of times that it has run to its end. The figures are those of the last time. */
  readonly attempts: number;
}

export class Records {
  readonly folder: string;

  /** Each commit has a folder below `parent`. Throws if that has figures of another machine. */
  constructor(parent: string, { commit, machine, isQuick }: Origin) {
    this.folder = join(parent, isQuick ? `${commit}-quick` : commit);
    mkdirSync(this.folder, { recursive: true });
    const former = this.#read<string>("machine");
    if (former === null) this.#write("machine", machine);
    else if (former !== machine)
      throw new Error(`${this.folder} is from ${former}, but this is ${machine}; remove that folder to begin again`);
  }

  get(name: Name): MeasurementRecord | null {
    return this.#read(name);
  }

  /** Each attempt has a log of its own, so that the reason of a failure stays. */
  logOf(name: Name, attempt: number): string {
    return join(this.folder, `${name}.${attempt}.log`);
  }

  /**
   * Runs these measurements in turn, also after a failure. Those that have succeeded before are left out, unless
   * `again` is true. If `measure` throws, the run ends, and that measurement does not count.
   */
  async complete(
    names: readonly Name[],
    measure: (name: Name, log: string) => Promise<Outcome>,
    again = false,
  ): Promise<void> {
    for (const name of names) {
      const former = this.get(name);
      if (former?.failure === null && !again) continue;
      const attempts = (former?.attempts ?? 0) + 1;
      this.#write(name, { ...(await measure(name, this.logOf(name, attempts))), attempts });
    }
  }

  #read<Value>(name: string): Value | null {
    const file = join(this.folder, `${name}.json`);
    return existsSync(file) ? (JSON.parse(readFileSync(file, "utf8")) as Value) : null;
  }

  /** An interruption leaves the former file or the new one. */
  #write(name: string, value: unknown): void {
    const file = join(this.folder, `${name}.json`);
    writeFileSync(`${file}.new`, `${JSON.stringify(value)}\n`, { flush: true });
    renameSync(`${file}.new`, file);
  }
}
