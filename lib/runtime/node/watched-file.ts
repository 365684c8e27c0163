/** Reads a file, and reloads it whenever it changes. If the file is unusable, the last good content stays in effect. */
import { type FSWatcher, readFileSync, statSync, watch } from "node:fs";
import { dirname } from "node:path";
import { AnantaError } from "../../core/errors.js";
import type { Clock, Log, Timer } from "../env.js";
import { untilNext } from "../periodic.js";

/** Interval in ms of polling the file, in case its folder appears later or cannot be watched. */
const CHECK_MS = 1_000;

export interface WatchedFileOptions<Content> {
  readonly env: { readonly clock: Clock; readonly log: Log };
  readonly path: string;
  /** Throws if the text cannot be used. */
  readonly parse: (text: string) => Content;
}

export class WatchedFile<Content> {
  /** Last usable content; null: none has been read yet. */
  content: Content | null = null;
  /** Reason why the present file is unusable; null: the file is usable. */
  problem: string | null = null;
  readonly #options: WatchedFileOptions<Content>;
  /** Inode, time and size of the file that `content` comes from. */
  #version = "";
  #watcher: FSWatcher | null = null;
  #timer: Timer | null = null;

  constructor(options: WatchedFileOptions<Content>) {
    this.#options = options;
    this.#read();
  }

  /** Calls `changed` with each new content, until `stop`. */
  follow(changed: (content: Content) => void): void {
    const { env, path } = this.#options;
    const check = (): void => {
      const content = this.#read();
      if (content !== null) changed(content);
    };
    this.#timer = env.clock.setTimer(untilNext(env.clock, CHECK_MS), () => this.follow(changed));
    if (this.problem !== null) this.#unwatch(); // the watched folder may have been replaced
    try {
      this.#watcher ??= watch(dirname(path), check).on("error", () => this.#unwatch());
    } catch {
      // the timer tries again
    }
    check();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#unwatch();
  }

  #unwatch(): void {
    this.#watcher?.close();
    this.#watcher = null;
  }

  /** Returns the content if it is new. */
  #read(): Content | null {
    const { env, path, parse } = this.#options;
    try {
      const { ino, ctimeNs, size } = statSync(path, { bigint: true });
      const version = [ino, ctimeNs, size].join();
      if (version === this.#version && this.problem === null) return null;
      this.content = parse(readFileSync(path, "utf8"));
      this.#version = version;
      this.problem = null;
      return this.content;
    } catch (caught) {
      const reason = AnantaError.from(caught).message;
      if (reason !== this.problem) env.log.warn("a file cannot be used", { file: path, reason });
      this.problem = reason;
      return null;
    }
  }
}
