/**
 * Thread that measures two builds, or two variants of one, alternately. See `compare-builds.ts`. Replies with the ns
 * per packet of each.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { parentPort, workerData } from "node:worker_threads";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { percentile } from "./statistics.js";

export interface Variant {
  /** Folder of the compiled code. */
  readonly dist: string;
  /** Function of the module that creates the traffic. */
  readonly make: string;
}

export interface Slices {
  readonly variants: readonly Variant[];
  readonly module: string;
  readonly flows: number;
  readonly seconds: number;
}

interface Dataplane {
  process(batch: PacketBatch, nowMs: number, out: PacketBatch): void;
  tick(nowMs: number, out: PacketBatch): void;
}

interface Traffic {
  readonly mux?: Dataplane;
  readonly agent?: Dataplane;
  next(): PacketBatch;
  /** Throws if the data plane does not forward every packet. */
  check(nowMs: number): void;
}

/** Length of a slice in ms: long enough that the caches hold the data of this build for most of it. */
const SLICE_MS = 50;
const WARM_UP_SLICES = 20;
/** Batches between two readings of the clock, about 0.6 ms. Most of these are not interrupted by other processes. */
const BATCHES = 8;
/** Readings at the beginning of a slice that do not count, because the caches hold data of the other build. */
const COLD_READINGS = 3;
/** A slice is longer than `SLICE_MS` if it has fewer readings, because other processes have used the core. */
const READINGS_MIN = 10;
const SHARE = 0.05;

class Build {
  readonly #traffic: Traffic;
  readonly #dataplane: Dataplane;
  readonly #out: PacketBatch;
  readonly #nsPerPacket: number[] = [];
  /** The flows began at time 0 of the data plane. */
  readonly #startMs = performance.now();

  constructor(traffic: Traffic, out: PacketBatch) {
    this.#traffic = traffic;
    this.#dataplane = (traffic.mux ?? traffic.agent)!; // each kind has one
    this.#out = out;
  }

  static async load({ dist, make }: Variant, { module, flows }: Slices): Promise<Build> {
    // Builds up to release 0.2.0 have the folders of lib/ and test/bench/ at their top.
    const own = (path: string): string => (existsSync(join(dist, "lib")) ? path : path.replace(/^(lib|test)\//, ""));
    const load = (path: string): Promise<unknown> => import(pathToFileURL(join(dist, own(path))).href);
    const { PacketBatch: Batch } = (await load("lib/dataplane/packet-batch.js")) as { PacketBatch: typeof PacketBatch };
    const makers = (await load(module)) as Record<string, (flows: number) => Traffic>;
    return new Build(makers[make]!(flows), new Batch());
  }

  slice(isCounted: boolean): void {
    const begunMs = performance.now();
    for (let reading = 0, fromMs = begunMs; reading < READINGS_MIN || fromMs - begunMs < SLICE_MS; reading++) {
      const nowMs = Math.floor(fromMs - this.#startMs);
      let packets = 0;
      for (let i = 0; i < BATCHES; i++) packets += this.#turn(nowMs);
      const toMs = performance.now();
      if (isCounted && reading >= COLD_READINGS) this.#nsPerPacket.push(((toMs - fromMs) * 1e6) / packets);
      fromMs = toMs;
    }
    this.#out.clear();
    this.#dataplane.tick(Math.floor(performance.now() - this.#startMs), this.#out);
  }

  #turn(nowMs: number): number {
    const batch = this.#traffic.next();
    this.#out.clear();
    this.#dataplane.process(batch, nowMs, this.#out);
    return batch.count;
  }

  finish(): number {
    this.#traffic.check(performance.now() - this.#startMs);
    return percentile(this.#nsPerPacket, SHARE);
  }
}

const slices = workerData as Slices;
const builds: Build[] = [];
for (const variant of slices.variants) builds.push(await Build.load(variant, slices));
for (let i = 0; i < WARM_UP_SLICES; i++) for (const build of builds) build.slice(false);
const endMs = performance.now() + slices.seconds * 1_000;
while (performance.now() < endMs) for (const build of builds) build.slice(true);
parentPort!.postMessage(builds.map((build) => build.finish())); // this file runs only as a thread
