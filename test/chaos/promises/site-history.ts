/** Events of a chaos run that may end connections according to the docs. */

export interface AgentAbsence {
  readonly host: string;
  /** "frozen": its process does not run, but has not ended. */
  readonly because: "killed" | "ended" | "frozen";
  readonly fromMs: number;
  /** Time in ms at which the host served again; Infinity: it does not yet. */
  toMs: number;
}

/** Time in ms within which a host that serves again is in the pools of all MUXes. */
const RETURNED_MS = 2_000;

/** Change of the members that get new connections. */
export interface MemberChange {
  readonly atMs: number;
  /** True if no fault and no edit caused it: a host was too slow to answer. */
  readonly isStall: boolean;
}

export class SiteHistory {
  readonly memberChanges: MemberChange[] = [];
  readonly absences: AgentAbsence[] = [];
  #silent: readonly string[] = [];

  /** Notes which hosts do not answer. Returns true if they are others than before. */
  hostsSilent(silent: readonly string[], nowMs: number): boolean {
    const changed = [...this.#silent, ...silent].filter(
      (host) => !(this.#silent.includes(host) && silent.includes(host)),
    );
    if (changed.length === 0) return false;
    const isAway = (host: string): boolean =>
      this.absences.some((absence) => absence.host === host && absence.toMs > nowMs - RETURNED_MS);
    this.memberChanges.push({ atMs: nowMs, isStall: !changed.every(isAway) });
    this.#silent = silent;
    return true;
  }

  agentAway(host: string, because: AgentAbsence["because"], nowMs: number): void {
    // A starved agent is frozen again and again. It is one absence.
    const isOpen = this.absences.some((absence) => absence.host === host && absence.toMs === Infinity);
    if (because === "frozen" && isOpen) return;
    this.absences.push({ host, because, fromMs: nowMs, toMs: Infinity });
  }

  /** All hosts serve. */
  allServe(nowMs: number): void {
    for (const absence of this.absences) absence.toMs = Math.min(absence.toMs, nowMs);
  }
}
