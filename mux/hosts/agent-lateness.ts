/**
 * [pure] State of a host's agent, from the answers that its kernel gives for it (`agent/kernel/bpf/host-probes.h`).
 *
 * Agents often stall or die together. Each is "late" before any of them is absent, and stays so until all have returned,
 * so that no traffic moves to the one that happens to be last or first.
 */
import type { AgentState } from "../../lib/dataplane/host-probe.js";

const LATE_MS = 1_000;
const STALLED_MS = 5_000;
/** Time in ms for which an agent without a process is only late: two rounds of probes. */
const MISSING_MS = 400;
/** Time in ms for which an agent stays late after it has answered again. */
const RETURN_MS = 700;

export class AgentLateness {
  /** As in the last answer; 0 if that was the agent's own. */
  #lateMs = 0;
  /** Times in ms of the first answer for a missing agent, and of the first own answer of one that was late. */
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
