/** BFD sessions with routers. A separate thread runs them (thread.ts), and this event loop sends heartbeats to it. */
import { isDeepStrictEqual } from "node:util";
import { Worker } from "node:worker_threads";
import { STOP, type BfdNeighbour, type BfdEvent, type BfdThreadData } from "./messages.js";
import { scavengeWithoutHelpers } from "./priority.js";

/** Interval of heartbeats in ms. The thread assumes that this event loop hangs after 8 missing ones. */
const HEARTBEAT_MS = 250;
/** Maximum time in ms for sending the last packets at an orderly end. */
const STOP_MS = 500;

export interface BfdMonitorOptions {
  readonly intervalMs: number;
  readonly multiplier: number;
  readonly onEvent: (event: BfdEvent) => void;
}

export class BfdMonitor {
  readonly #thread: Worker;
  readonly #feeding: NodeJS.Timeout;
  #neighbours: readonly BfdNeighbour[] = [];

  constructor({ intervalMs, multiplier, onEvent }: BfdMonitorOptions) {
    const heartbeat = new Int32Array(new SharedArrayBuffer(4));
    const workerData: BfdThreadData = { intervalMs, multiplier, heartbeat };
    scavengeWithoutHelpers();
    this.#thread = new Worker(new URL("thread.js", import.meta.url), { workerData });
    this.#thread.on("message", onEvent);
    this.#thread.on("error", ({ message }: Error) => {
      for (const { router } of this.#neighbours) onEvent({ router, obstacle: "silent", socketProblem: message });
    });
    this.#feeding = setInterval(() => Atomics.add(heartbeat, 0, 1), HEARTBEAT_MS);
  }

  /** Replaces the routers with which BFD runs. An unchanged list has no effect. */
  setNeighbours(neighbours: readonly BfdNeighbour[]): void {
    if (!isDeepStrictEqual(neighbours, this.#neighbours)) this.#thread.postMessage(neighbours);
    this.#neighbours = neighbours;
  }

  /** Signals admin-down to the routers, and ends the thread. */
  stop(): void {
    clearInterval(this.#feeding);
    this.#thread.postMessage(STOP);
    const giveUp = setTimeout(() => void this.#thread.terminate(), STOP_MS);
    this.#thread.once("exit", () => clearTimeout(giveUp));
  }
}
