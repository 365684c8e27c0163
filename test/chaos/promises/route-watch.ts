/** Measures for how long the router has no route to the VIP although a MUX runs. */
import { DEMO_VIP } from "../../../sandbox/site.js";
import type { Timer } from "../../../lib/runtime/env.js";
import type { ChaosSite } from "../chaos-site.js";

const LOOK_MS = 50;
/** Working time in ms without a route that breaks the promise. The clock of working time has steps of 500 ms. */
const BROKEN_MS = 1_000;

export class RouteWatch {
  /** Total time in ms without a route. */
  withoutRouteMs = 0;
  readonly #chaos: ChaosSite;
  #lookedAtMs: number;
  #sinceMs: number | null = null;
  #timer: Timer;

  constructor(chaos: ChaosSite) {
    this.#chaos = chaos;
    this.#lookedAtMs = chaos.env.clock.nowMs();
    this.#timer = chaos.env.clock.setTimer(LOOK_MS, () => this.#look());
  }

  stop(): void {
    this.#timer.cancel();
    this.#routeIsBack(this.#chaos.env.clock.nowMs());
  }

  #look(): void {
    const { env, site, processes } = this.#chaos;
    const nowMs = env.clock.nowMs();
    const hasRoute = site.fabric.router.routes(nowMs).some(({ vips }) => vips.includes(DEMO_VIP));
    const muxRuns = site.plan.muxes.some(({ name }) => processes.runs(name));
    if (hasRoute || !muxRuns) this.#routeIsBack(nowMs);
    else {
      // After a pause of this process, announcements wait to be read.
      if (this.#sinceMs !== null) this.withoutRouteMs += nowMs - this.#lookedAtMs;
      this.#sinceMs ??= nowMs;
    }
    this.#lookedAtMs = nowMs;
    this.#timer = env.clock.setTimer(LOOK_MS, () => this.#look());
  }

  #routeIsBack(nowMs: number): void {
    const { work, promises } = this.#chaos;
    if (this.#sinceMs !== null && work.between(this.#sinceMs, nowMs) >= BROKEN_MS)
      promises.break("a VIP has a route while a MUX runs", `none for ${Math.round(nowMs - this.#sinceMs)} ms`);
    this.#sinceMs = null;
  }
}
