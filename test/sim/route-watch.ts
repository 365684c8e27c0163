/** Checks that the VIPs have a MUX as long as one runs that has served them, whatever happens to the Managers. */
import type { Mux } from "../../mux/mux.js";
import { STATUS_MS } from "../../mux/peers/staleness.js";
import type { SimSite } from "./site.js";
import { mustHold } from "./violation.js";

const LOOK_MS = 20;
/** Time in ms in which MUXes notice that a peer has died or hangs: its last status may come over a clogged link. */
const NOTICE_MS = STATUS_MS + 1_500;

export class RouteWatch {
  /** Processes that have announced a VIP. */
  private readonly served = new WeakSet<Mux>();
  private running: readonly Mux[] = [];
  private excusedUntilMs = 0;
  private nextMs = 0;

  look({ world, muxes }: SimSite): void {
    if (world.nowMs < this.nextMs) return;
    this.nextMs = world.nowMs + LOOK_MS;
    const running = muxes.flatMap(({ name, unit }) =>
      unit !== null && world.process(name).state === "running" ? [unit] : [],
    );
    const hasChanged = running.length !== this.running.length || running.some((mux) => !this.running.includes(mux));
    if (hasChanged) this.excusedUntilMs = world.nowMs + NOTICE_MS;
    this.running = running;
    const announcing = running.filter((mux) => mux.status().announced.length > 0);
    for (const mux of announcing) this.served.add(mux);
    mustHold(
      announcing.length > 0 || world.nowMs < this.excusedUntilMs || !running.some((mux) => this.served.has(mux)),
      "a VIP has a MUX while one lives",
      () => running.map((mux) => `${mux.status().name} is ${mux.status().membership}`).join(", "),
    );
  }
}
