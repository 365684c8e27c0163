/** Reads the roster, and again whenever its file is replaced. A file that cannot be used leaves the last roster. */
import { type FSWatcher, readFileSync, statSync, watch } from "node:fs";
import { dirname } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import { untilNext } from "../../lib/runtime/periodic.js";
import { type Roster, rosterSchema } from "./roster.js";

/** Interval in ms of a look at the file, for a folder that appears later or cannot be watched. */
const CHECK_MS = 1_000;

export class RosterFile {
  /** Null: none has been read yet. */
  roster: Roster | null = null;
  /** Sentence about why the file cannot be used; null: it can. */
  problem: string | null = null;
  readonly #path: string;
  readonly #env: { readonly clock: Clock; readonly log: Log };
  /** Inode, time and size of the file that was read last. */
  #version = "";
  #watcher: FSWatcher | null = null;
  #timer: Timer | null = null;

  constructor(path: string, env: { readonly clock: Clock; readonly log: Log }) {
    this.#path = path;
    this.#env = env;
    this.#read();
  }

  /** Calls `changed` with each new roster, until `stop`. */
  follow(changed: (roster: Roster) => void): void {
    const check = (): void => {
      const roster = this.#read();
      if (roster !== null) changed(roster);
    };
    const { clock } = this.#env;
    this.#timer = clock.setTimer(untilNext(clock, CHECK_MS), () => this.follow(changed));
    if (this.problem !== null) this.#unwatch(); // the folder may be another one by now
    try {
      this.#watcher ??= watch(dirname(this.#path), check).on("error", () => this.#unwatch());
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

  /** Returns the roster if it is new. */
  #read(): Roster | null {
    try {
      const { ino, ctimeNs, size } = statSync(this.#path, { bigint: true });
      const version = `${ino} ${ctimeNs} ${size}`;
      if (version === this.#version && this.problem === null) return null;
      const parsed = rosterSchema.safeParse(JSON.parse(readFileSync(this.#path, "utf8")));
      const [issue] = parsed.error?.issues ?? [];
      if (!parsed.success) return this.#fail(`${issue?.path.join(".")}: ${issue?.message}`);
      this.#version = version;
      this.problem = null;
      return (this.roster = parsed.data);
    } catch (caught) {
      return this.#fail(AnantaError.from(caught).message);
    }
  }

  #fail(reason: string): null {
    const stays = this.roster === null ? "" : ", and the last one stays in force";
    const problem = `the roster ${this.#path} cannot be used${stays}: ${reason}`;
    if (problem !== this.problem) this.#env.log.warn("the roster cannot be used", { file: this.#path, reason });
    this.problem = problem;
    return null;
  }
}
