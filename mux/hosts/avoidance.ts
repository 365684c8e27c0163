/**
 * [pure] Decides which hosts and members this MUX avoids by itself (`dataplane/avoided-members.ts`). Normally the
 * Managers take a silent host out first. Without them, every MUX comes to the same result from its own probes.
 */
import { type Avoided, memberKey } from "../dataplane/avoided-members.js";
import type { ProbedHost } from "./probed-host.js";

/** Time in ms from the first lost probe until a host is avoided. The Managers need about 1 s. */
export const AVOID_MS = 1_200;
/** The same in a built-in network, whose agents share the cores of one machine. The Managers wait 2 to 3 s there. */
export const SHARED_MACHINE_AVOID_MS = 4_000;
/** Time in ms for which an agent's report on a member counts. It repeats it every 1 to 2 s. */
const DOWN_MS = 3_500;
/** Maximum number of reported members, so that no host can fill the memory. */
const DOWN_MEMBERS_MAX = 65_536;

export interface AvoidanceOptions {
  readonly afterMs: number;
  /** Gets the members to avoid when they change. */
  readonly use: (avoided: Avoided) => void;
}

export class Avoidance {
  readonly #options: AvoidanceOptions;
  /** Time in ms of the last report on each member. */
  readonly #reportedAtMs = new Map<string, number>();
  #silentHosts: ReadonlySet<number> = new Set();
  #haveMembersChanged = false;

  constructor(options: AvoidanceOptions) {
    this.#options = options;
  }

  memberIsDown(hostId: number, poolId: number, dipId: number, nowMs: number): void {
    const key = memberKey(hostId, poolId, dipId);
    const isNew = !this.#reportedAtMs.has(key);
    if (isNew && this.#reportedAtMs.size >= DOWN_MEMBERS_MAX) return;
    this.#haveMembersChanged ||= isNew;
    this.#reportedAtMs.set(key, nowMs);
  }

  tick(hosts: Iterable<ProbedHost>, hasManagers: boolean, nowMs: number): void {
    for (const [key, atMs] of this.#reportedAtMs) {
      if (nowMs - atMs < DOWN_MS) continue;
      this.#reportedAtMs.delete(key);
      this.#haveMembersChanged = true;
    }
    const before = this.#silentHosts;
    const silentHosts = new Set<number>();
    for (const { hostId, isKnown, verdict, unansweredSinceMs } of hosts) {
      // An agent that has never answered may be of a build without probes. Only the Managers know that.
      if (!isKnown && hasManagers) continue;
      const isSilent = verdict === "silent" && nowMs - unansweredSinceMs >= this.#options.afterMs;
      if (isSilent || (before.has(hostId) && verdict !== "good")) silentHosts.add(hostId);
    }
    const isSame = silentHosts.size === before.size && [...silentHosts].every((hostId) => before.has(hostId));
    if (isSame && !this.#haveMembersChanged) return;
    this.#silentHosts = silentHosts;
    this.#haveMembersChanged = false;
    this.#options.use({ silentHosts, downMembers: new Set(this.#reportedAtMs.keys()) });
  }
}
