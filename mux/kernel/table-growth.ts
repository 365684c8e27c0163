/**
 * Makes the tables of a MUX in the kernel follow their use (`mux/dataplane/table-sizes.ts`). A change takes a few turns
 * of the event loop, because the kernel verifies each program again:
 *
 *     new arrays -> one program after another -> copy the tables -> replace the programs -> catch up with the old ones
 *
 * Meanwhile the pipeline forwards what the old arrays have no room for, and new flows stay pending in the kernel.
 */
import { isEqual } from "../../lib/core/equal.js";
import type { BpfObject } from "../../lib/linux/bpf/bpf.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { ResizableTables } from "../dataplane/mux-dataplane.js";
import {
  type ArraySizes,
  canResize,
  fittingSizes,
  flowsMax,
  type SizeLimits,
  totalBytes,
} from "../dataplane/table-sizes.js";
import type { MuxProgram, Resized } from "./mux-program.js";

const MIB = 2 ** 20;
/** Delays in ms: from a resize until tables may shrink, and from a failed resize until the next attempt. */
const SHRINK_AFTER_MS = 10_000;
const RETRY_MS = 10_000;

/** The attached eBPF programs that read the tables, and must be replaced when these are resized. */
export interface Balancers {
  /** Names of the programs. */
  readonly balancers: readonly string[];
  use(object: BpfObject): void;
}

export interface GrowthOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly program: MuxProgram;
  readonly tables: ResizableTables;
  /** Null: the MUX has no interface at present. */
  readonly attached: () => Balancers | null;
  /** Maximum size of all tables in bytes. */
  readonly bytesMax: number;
}

export class TableGrowth {
  readonly #options: GrowthOptions;
  readonly #limits: SizeLimits;
  #next: { readonly resized: Resized; readonly timer: Timer } | null = null;
  /** Table usage at the last check that needed no resize. The check is skipped while the usage stays the same. */
  #fitting: ArraySizes | null = null;
  #changedAtMs = -Infinity;
  /** Why the last attempt has failed; null: it has not. */
  #refusal: string | null = null;

  constructor(options: GrowthOptions) {
    const { program, bytesMax } = options;
    this.#options = options;
    this.#limits = { largest: program.largest, queueCount: program.queueCount, bytesMax };
  }

  /** Size of all tables in bytes. */
  get bytes(): number {
    return totalBytes(this.#options.program.sizes, this.#limits.queueCount);
  }

  /** Number of trusted flows that the flow table can grow to. */
  get trustedFlowsMax(): number {
    return this.#options.tables.trustedFlowsIn(flowsMax(this.#options.program.sizes, this.#limits));
  }

  /** Warnings for the operator: a resize has failed, or the flow table is full and cannot grow. */
  get warnings(): readonly string[] {
    const { program, tables, bytesMax } = this.#options;
    if (this.#refusal !== null) return [`its tables cannot get another size: ${this.#refusal}`];
    if (!tables.isFull() || program.sizes.flows < flowsMax(program.sizes, this.#limits)) return [];
    const isCapped = program.sizes.flows < program.largest.flows;
    const remedy = isCapped ? `raise tableMegabytes, which is ${Math.floor(bytesMax / MIB)}` : "add a MUX";
    return [
      `its flow table is full with ${tables.used().flows} flows: further ones may move when a pool changes; ${remedy}`,
    ];
  }

  /** Starts a resize if the usage of the tables needs one. Call it with every tick. */
  look(): void {
    const { clock, program } = this.#options;
    if (this.#next !== null) return;
    const used = this.#used();
    if (isEqual(used, this.#fitting)) return;
    const sizes = fittingSizes(program.sizes, used, this.#limits);
    this.#fitting = isEqual(sizes, program.sizes) ? used : null;
    if (this.#fitting !== null) {
      this.#refusal = null;
      return;
    }
    const grows = Object.entries(sizes).some(([table, size]) => size > program.sizes[table as keyof ArraySizes]);
    const pauseMs = this.#refusal === null ? (grows ? 0 : SHRINK_AFTER_MS) : RETRY_MS;
    if (clock.nowMs() - this.#changedAtMs >= pauseMs) this.#attempt(() => this.#goOn(program.resized(sizes), []));
  }

  /** Resizes the tables synchronously. Blocks the event loop, so call it only before the MUX announces VIPs. */
  fitNow(): void {
    const { attached } = this.#options;
    this.stop();
    this.look();
    const next = this.#next;
    if (next === null) return;
    next.timer.cancel();
    this.#attempt(() => attached()?.balancers.forEach((name) => next.resized.object.program(name)));
    if (this.#next !== null) this.#finish(next.resized);
  }

  stop(): void {
    this.#next?.timer.cancel();
    this.#next?.resized.object.close();
    this.#next = null;
  }

  #used(): ArraySizes {
    const { program, tables } = this.#options;
    return { ...tables.used(), routes: program.hops.end, pendingBuckets: program.sizes.pendingBuckets / 2 };
  }

  /** Loads the next program in a later event-loop turn. `loaded`: names of the programs loaded so far. */
  #goOn(resized: Resized, loaded: readonly string[]): void {
    const step = (): void => {
      const name = this.#options.attached()?.balancers.find((each) => !loaded.includes(each));
      if (name === undefined) this.#finish(resized);
      else
        this.#attempt(() => {
          resized.object.program(name);
          this.#goOn(resized, [...loaded, name]);
        });
    };
    this.#next = { resized, timer: this.#options.clock.setTimer(0, step) };
  }

  #attempt(step: () => void): void {
    try {
      step();
    } catch (caught) {
      this.stop();
      this.#changedAtMs = this.#options.clock.nowMs();
      this.#refusal = caught instanceof Error ? caught.message : String(caught);
      this.#options.log.warn("the tables cannot get another size", { reason: this.#refusal });
    }
  }

  /** Switches to the new arrays. A failure ends the process, which would no longer share tables with its programs. */
  #finish(resized: Resized): void {
    const { clock, log, program, tables, attached } = this.#options;
    if (!canResize(program.sizes, resized.sizes, this.#used())) {
      this.stop();
      return;
    }
    const former = program.mapAgain("flow_entries");
    tables.resize(resized.sizes, () => program.take(resized));
    attached()?.use(resized.object);
    tables.catchUp(former.bytes);
    former.free();
    this.#next = this.#refusal = null;
    this.#changedAtMs = clock.nowMs();
    log.info("the tables have another size", {
      megabytes: Math.ceil(this.bytes / MIB),
      changed: resized.changed.join(),
    });
  }
}
