/** Checks that a VIP has a MUX as long as one runs that has served it, whatever happens to the Managers. */
import { DEMO_VIP } from "../../sandbox/site.js";
import type { Mux } from "../../mux/mux.js";
import { STATUS_MS } from "../../mux/peers/staleness.js";
import type { SimSite } from "./site.js";
import { mustHold } from "./violation.js";

const LOOK_MS = 20;
/** Time in ms in which MUXes notice that a peer has died or hangs: its last status may come over a clogged link. */
const NOTICE_MS = STATUS_MS + 1_500;

export class RouteWatch {
  /** Processes that have announced the VIP. */
  readonly #served = new WeakSet<Mux>();
  /** Processes that run, with the time in ms since which they have run without a pause. */
  #runningSinceMs: ReadonlyMap<Mux, number> = new Map();
  /** Time in ms at which a MUX last died or began to hang. */
  #lossMs = Number.NEGATIVE_INFINITY;
  #nextMs = 0;

  look({ world, muxes }: SimSite): void {
    const { nowMs } = world;
    if (nowMs < this.#nextMs) return;
    this.#nextMs = nowMs + LOOK_MS;
    const running = muxes.flatMap(({ name, unit }) =>
      unit !== null && world.process(name).state === "running" ? [unit] : [],
    );
    const before = this.#runningSinceMs;
    if ([...before.keys()].some((mux) => !running.includes(mux))) this.#lossMs = nowMs;
    this.#runningSinceMs = new Map(running.map((mux) => [mux, before.get(mux) ?? nowMs]));
    for (const mux of running) if (!this.#served.has(mux) && announces(mux)) this.#served.add(mux);
    // A MUX that has hung finds old statuses of its peers in its socket, and needs the same time.
    const isDue = ([mux, sinceMs]: readonly [Mux, number]): boolean =>
      this.#served.has(mux) && nowMs - Math.max(sinceMs, this.#lossMs) >= NOTICE_MS;
    mustHold(![...this.#runningSinceMs].some(isDue) || running.some(announces), "a VIP has a MUX while one lives", () =>
      running.map((mux) => `${mux.status().name} is ${mux.status().membership}`).join(", "),
    );
  }
}

const announces = (mux: Mux): boolean => mux.status().announced.includes(DEMO_VIP);
