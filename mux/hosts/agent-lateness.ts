/**
 * [pure] State of a host's agent, from the probe answers that its kernel sends (`agent/kernel/bpf/host-probes.h`).
 *
 * Agents often stall or die together. Each is "late" for a while before it counts as absent and after it returns, so
 * that traffic does not move to the agent that happens to fail last or return first.
 */
import type { AgentState } from "../../lib/dataplane/host-probe.js";

const LATE_MS = 1_000;
const STALLED_MS = 5_000;
/** Time in ms for which an agent without a process is only late: two rounds of probes. */
const MISSING_MS = 400;
/** Time in ms for which an agent stays late after it has answered again. */
const RETURN_MS = 700;

export class AgentLateness {
  /** Lateness in ms in the last answer; 0: the agent itself answered; Infinity: it has no process. */
  #lateMs = 0;
  /** Times in ms at which the agent was first reported missing, and at which it stopped being late. */
  #missingSinceMs = 0;
  #returnedAtMs = -Infinity;

  /** `lateMs`: see `latenessOf`. */
  answered(lateMs: number | null, nowMs: number): void {
    if (lateMs === Infinity && this.#lateMs !== Infinity) this.#missingSinceMs = nowMs;
    if ((lateMs ?? 0) < LATE_MS && this.#lateMs >= LATE_MS) this.#returnedAtMs = nowMs;
    this.#lateMs = lateMs ?? 0;
  }

  state(nowMs: number): AgentState {
    if (this.#lateMs === Infinity) return nowMs - this.#missingSinceMs >= MISSING_MS ? "missing" : "late";
    if (this.#lateMs >= STALLED_MS) return "stalled";
    return this.#lateMs >= LATE_MS || nowMs - this.#returnedAtMs < RETURN_MS ? "late" : "working";
  }
}
