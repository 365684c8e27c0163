/**
 * Decides which packets a new process leaves to the tc filters that its killed predecessor left (`lasting-filters.ts`).
 * Those filters have the connections from before the restart, but their tables are frozen.
 *
 *     all  --VIPs are announced-->  segments of unknown connections  --own lasting filters attached-->  nothing
 */
import type { MuxProgram } from "./mux-program.js";

/** Maximum time in ms in each state above. The first one counts from the first packet left to the former filters. */
const STEP_MS = 15_000;

export class Deferral {
  readonly #program: Pick<MuxProgram, "defers" | "hasDeferred">;
  #what: MuxProgram["defers"] = "DEFERS_NOTHING";
  #untilMs = Infinity;

  constructor(program: Pick<MuxProgram, "defers" | "hasDeferred">) {
    this.#program = program;
  }

  /** True while only segments of connections unknown to this process are left to the former process's filters. */
  get isOfUnknown(): boolean {
    return this.#what === "DEFERS_UNKNOWN";
  }

  begin(): void {
    this.#set("DEFERS_ALL", Infinity);
  }

  /** Lets this process handle new connections. Ends the deferral if the former filters have had no traffic. */
  takeOver(nowMs: number): void {
    if (this.#what !== "DEFERS_ALL") return;
    if (this.#program.hasDeferred) this.#set("DEFERS_UNKNOWN", nowMs + STEP_MS);
    else this.end();
  }

  /** Advances to the next step after `STEP_MS`. Ends the deferral if the former filters are gone. */
  look(nowMs: number, hasFilters: () => boolean): void {
    if (this.#what === "DEFERS_NOTHING") return;
    if (this.#program.hasDeferred) this.#untilMs = Math.min(this.#untilMs, nowMs + STEP_MS);
    if (!hasFilters() || (nowMs >= this.#untilMs && this.isOfUnknown)) this.end();
    else if (nowMs >= this.#untilMs) this.takeOver(nowMs);
  }

  end(): void {
    this.#set("DEFERS_NOTHING", Infinity);
  }

  #set(what: MuxProgram["defers"], untilMs: number): void {
    this.#program.defers = this.#what = what;
    this.#untilMs = untilMs;
  }
}
