/**
 * Decides whether nodes are probed at kube-proxy's health port. k3s binds that port to loopback, and replacements of
 * kube-proxy have none. If no node answers there, the probe is left out until another replica becomes active. The MUXes
 * still notice dead nodes. A port that has answered for some time is kept: when that one closes, kube-proxy has failed.
 */
import type { EditableObject } from "../../lib/client/index.js";
import type { ControllerEnv } from "../pause.js";

/** Time in ms for which a member must be up to prove the port. Members may be up before their first probes. */
const PROOF_MS = 30_000;

export class NodeHealthCheck {
  readonly #env: ControllerEnv;
  #port: number | null;
  /** Time in ms at which a node was first up. */
  #upAtMs = Infinity;

  constructor(env: ControllerEnv, port: number | null) {
    this.#env = env;
    this.#port = port;
  }

  /** Null: no probe. */
  get port(): number | null {
    return this.#port;
  }

  /** Takes the status of any pool. Returns true if `port` has changed. */
  observe({ backendPool, status }: EditableObject): boolean {
    const nowMs = this.#env.clock.nowMs();
    if (this.#port === null || backendPool?.probe?.port !== this.#port || nowMs - this.#upAtMs >= PROOF_MS)
      return false;
    const checked = (status?.members ?? []).filter(({ health }) => ["up", "down", "pending"].includes(health));
    this.#upAtMs = checked.some(({ health }) => health === "up") ? Math.min(this.#upAtMs, nowMs) : Infinity;
    if (checked.length === 0 || !checked.every(({ verdict }) => ["closed", "unanswered"].includes(verdict)))
      return false;
    this.#env.log.info("no node answers at the health port of kube-proxy, so it is not probed", { port: this.#port });
    this.#port = null;
    return true;
  }
}
