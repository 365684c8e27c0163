/**
 * Clients that watch the Vips. Each keeps a view, leaves its replica after a random time, and resumes at another one.
 * It lists again only when it is told to. `watch-stream.ts` judges the events.
 */
import type { AnantaError } from "../../lib/core/errors.js";
import { isTransient } from "../../lib/core/retry.js";
import { OPERATOR_WATCH } from "../../manager/api/methods.js";
import { Client, type ClientCounters } from "./clients.js";
import type { SimSite } from "./site.js";
import type { VipHistory } from "./vip-history.js";
import { mustHold } from "./violation.js";
import { type VipEvent, WatchStream } from "./watch-stream.js";

/** Maximum time in ms of a stream, for each watcher. */
const STREAM_MS = [500, 4_000] as const;
const PAUSE_MS = 200;

export interface WatchCounts {
  watchEvents: number;
  resumedWatches: number;
  /** Number of watches that were told to list again. */
  expiredWatches: number;
}

interface Watcher {
  readonly view: Map<string, number>;
  /** Index from which it resumes; 0: it must list. */
  index: number;
}

export class Watchers extends Client {
  readonly counts: WatchCounts = { watchEvents: 0, resumedWatches: 0, expiredWatches: 0 };
  readonly #history: VipHistory;
  readonly #watchers: Watcher[] = [];

  constructor(site: SimSite, counters: ClientCounters, history: VipHistory) {
    super(site, "watchers", counters);
    this.#history = history;
  }

  /** Starts the watches, which go on until the end of the world. */
  start(): void {
    for (const streamMs of STREAM_MS) {
      const watcher: Watcher = { view: new Map(), index: 0 };
      this.#watchers.push(watcher);
      this.loop(async () => {
        for (;;) {
          await this.#follow(watcher, streamMs * this.random.nextFloat());
          await this.pause(PAUSE_MS * this.random.nextFloat());
        }
      });
    }
  }

  /** True if each view is the site's. */
  get areInStep(): boolean {
    const { generations } = this.#history.newest;
    return this.#watchers.every(
      ({ view }) => view.size === generations.size && [...view].every(([name, one]) => generations.get(name) === one),
    );
  }

  /** Resolves when the stream has ended. Rejects with a violation. */
  async #follow(watcher: Watcher, forMs: number): Promise<void> {
    const channel = this.env.network.connect(this.anyAddress());
    const fromIndex = watcher.index;
    if (fromIndex === 0) watcher.view.clear();
    else this.counts.resumedWatches++;
    let judge = fromIndex === 0 ? null : WatchStream.resumed(this.#history, fromIndex);
    const take = (event: VipEvent): void => {
      this.counts.watchEvents++;
      if (event.type === "deleted") watcher.view.delete(event.name);
      else if (event.type !== "progress") watcher.view.set(event.name, event.generation);
      if (judge !== null) judge.event(event);
      else if (event.type === "progress") judge = WatchStream.listed(this.#history, watcher.view, event.index);
      watcher.index = event.index;
    };
    let isOpen = true;
    const error = await new Promise<AnantaError | null>((resolve, reject) => {
      this.env.clock.setTimer(forMs, () => resolve(null));
      channel.subscribe(OPERATOR_WATCH, { kind: "Vip", fromIndex }).listen({
        message: ({ type, object, index }) => {
          const { name, generation } = object?.metadata ?? {};
          try {
            if (isOpen) take({ type: type ?? "", name: name ?? "", generation: generation ?? 0, index: index ?? 0 });
          } catch (caught) {
            reject(caught);
          }
        },
        closed: resolve,
      });
    });
    isOpen = false;
    channel.close();
    if (error === null || isTransient(error.code)) return;
    mustHold(error.code === "FAILED_PRECONDITION", "a watch ends with a clear error", () => error.message);
    this.counts.expiredWatches++;
    watcher.index = 0;
  }
}
