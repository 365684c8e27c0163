/**
 * Decides whether nodes get a health check at kube-proxy's health port. k3s binds that port to loopback, and
 * replacements of kube-proxy have none. If no node answers, the check is dropped until another replica becomes active.
 * The MUXes still detect dead nodes. Once the port has answered for `PROOF_MS`, the check stays: a closed port then
 * means that kube-proxy has failed.
 */
import type { EditableObject } from "../../lib/client/index.js";
import type { ControllerEnv } from "../pause.js";

/** Time in ms for which nodes must be up to confirm the port. A member may count as up before its first check. */
const PROOF_MS = 30_000;

export class NodeHealthCheck {
  readonly #env: ControllerEnv;
  #port: number | null;
  /** Time in ms since which some node has been up; Infinity: none is. */
  #upAtMs = Infinity;

  constructor(env: ControllerEnv, port: number | null) {
    this.#env = env;
    this.#port = port;
  }

  /** Port of the health check; null: nodes are not checked. */
  get port(): number | null {
    return this.#port;
  }

  /** Call with each pool status; pools with other health checks are ignored. Returns true if `port` has changed. */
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
