/**
 * [pure] Collects what this MUX knows about hosts by itself: which of them answer its probes, and their reports on
 * their members. `dataplane/effective-pools.ts` uses it. Normally the Managers know the same first.
 *
 * (N1) While this MUX has Managers, a report that its host does not repeat expires. Without them it stays, because it
 * is
 *      newer than theirs.
 * (N2) A silent host may have booted. Its members wait for its next report.
 * (N3) Without Managers a silent host counts again with its first answer. After that, and after news of a later active
 *      member, this MUX may be the one that was cut off. The other silent hosts then get time to answer, before it
 *      replaces an active member of theirs.
 * (N4) Two MUXes that reach different hosts would take the active member from each other without end. That time
 *      therefore grows with each later active member, for as long as the same hosts are silent.
 */
import { isEqual } from "../../lib/core/equal.js";
import { hex } from "../../lib/core/hex.js";
import {
  type AgentState,
  type HostProbeMessage,
  type MemberReport,
  type PoolMember,
  TERM_WAITS,
} from "../../lib/dataplane/host-probe.js";
import { isLaterTerm } from "../../lib/dataplane/member-facts.js";
import type { ActiveMember } from "../../lib/dataplane/mux-items.js";
import { type HostHealth, memberKey, NO_FINDINGS } from "../dataplane/effective-pools.js";
import type { ProbedHost } from "./probed-host.js";

/** Time in ms from the first lost probe until a host is avoided. The Managers need about 1 s. */
export const AVOID_MS = 1_200;
/** The same in a built-in network, whose agents share the cores of one machine. The Managers wait 2 to 3 s there. */
export const SHARED_MACHINE_AVOID_MS = 4_000;
/** Time in ms after which a report expires (N1). Hosts repeat theirs every 1 to 2 s. */
const REPORT_MS = 3_500;
/** Time in ms for which an answer counts, and for which other hosts may follow one that has returned (N3). */
const ANSWER_MS = 400;
const HEALING_MS = 600;
/** Factor by which the latter grows, and its maximum in ms (N4). */
const BACKOFF = 4;
const BACKOFF_MAX_MS = 30_000;
/** Maximum number of reports of one host, so that none can fill the memory. The Managers take as many in a report. */
const REPORTS_MAX = 16_384;

export interface HostHealthOptions {
  readonly silentAfterMs: number;
  /** Gets the news when they change. */
  readonly use: (health: HostHealth) => void;
  /** See `EffectivePools.termOf`. */
  readonly termOf: (poolId: number) => ActiveMember | null;
}

interface Report extends MemberReport {
  readonly atMs: number;
  /** Process of the agent, and the version of its knowledge. Null: an agent that names only members that are down. */
  readonly source: { readonly mark: string; readonly version: number } | null;
}

export class HostHealthCollector {
  readonly #options: HostHealthOptions;
  readonly #reports = new Map<number, Map<string, Report>>();
  #health = NO_FINDINGS;
  #haveReportsChanged = false;
  #hasHeardLaterTerm = false;
  /** Time in ms since which the network counts as healing (N3). */
  #healingSinceMs = -Infinity;
  /** Number of later active members that this MUX has heard of since the silent hosts changed (N4). */
  #laterTerms = 0;

  constructor(options: HostHealthOptions) {
    this.#options = options;
  }

  membersHeard({ hostId, sequence: version, agentMark, members = [] }: HostProbeMessage, nowMs: number): void {
    const source = { mark: hex(agentMark), version };
    for (const member of members) this.#put(hostId, { ...member, atMs: nowMs, source });
  }

  memberIsDown(hostId: number, member: PoolMember, nowMs: number): void {
    this.#put(hostId, { ...member, verdict: "failing", term: null, atMs: nowMs, source: null });
  }

  /** Members of the host, each with the term of its pool, where the host knows an earlier one. */
  termsFor(hostId: number): readonly MemberReport[] {
    if (this.#health.silentHosts.has(hostId)) return [];
    return [...(this.#reports.get(hostId)?.values() ?? [])].flatMap(({ poolId, dipId, term: known }) => {
      const term = this.#options.termOf(poolId);
      const isLater = term !== null && term.epoch > 0 && (known === null || isLaterTerm(term, known));
      return isLater ? { poolId, dipId, verdict: term.waiting ? TERM_WAITS : null, term } : [];
    });
  }

  /** Hosts that have sent reports. */
  get reporters(): Iterable<number> {
    return this.#reports.keys();
  }

  tick(hosts: ReadonlyMap<number, ProbedHost>, hasManagers: boolean, nowMs: number): void {
    const before = this.#health;
    const silentHosts = new Set<number>();
    const answeringHosts = new Set<number>();
    const lateAgents = new Map<number, AgentState>();
    for (const { hostId, isKnown, verdict, agent, unansweredSinceMs, heardAtMs } of hosts.values()) {
      if (agent !== "working") lateAgents.set(hostId, agent);
      // An agent that has never answered may be of a build without probes. Only the Managers know that.
      if (!isKnown && hasManagers) continue;
      const isSilent = verdict === "silent" && nowMs - unansweredSinceMs >= this.#options.silentAfterMs;
      const answers = verdict === "good" || (!hasManagers && verdict === "silent" && nowMs - heardAtMs < ANSWER_MS);
      if (isSilent || (before.silentHosts.has(hostId) && !answers)) silentHosts.add(hostId);
      else if (!hasManagers && isKnown && answers) answeringHosts.add(hostId);
    }
    const areSameSilent = isSameSet(silentHosts, before.silentHosts);
    this.#laterTerms = areSameSilent ? this.#laterTerms + Number(this.#hasHeardLaterTerm) : 0;
    if (this.#hasHeardLaterTerm || [...before.silentHosts].some((hostId) => answeringHosts.has(hostId))) {
      this.#hasHeardLaterTerm = false;
      this.#healingSinceMs = nowMs; // (N3)
      for (const hostId of silentHosts) hosts.get(hostId)!.nextAtMs = nowMs; // it is one of `hosts`
    }
    for (const [hostId, reports] of this.#reports) {
      // If the host takes the Managers with it, it falls silent first: the lease of this MUX lasts longer.
      const wasSilent = !before.hasManagers && before.silentHosts.has(hostId);
      const fellSilent = !hasManagers && silentHosts.has(hostId) && !wasSilent;
      for (const [key, report] of reports) {
        const hasExpired = nowMs - report.atMs >= REPORT_MS && (hasManagers || report.source === null); // (N1)
        if (hasExpired || !hosts.has(hostId)) this.#haveReportsChanged = reports.delete(key);
        else if (fellSilent && report.verdict !== null) this.#put(hostId, { ...report, verdict: "pending" }); // (N2)
      }
      if (reports.size === 0) this.#reports.delete(hostId);
    }
    const isSame =
      areSameSilent &&
      isSameSet(answeringHosts, before.answeringHosts) &&
      isEqual([...lateAgents], [...before.lateAgents]);
    const healingMs = Math.min(HEALING_MS * BACKOFF ** Math.max(0, this.#laterTerms - 1), BACKOFF_MAX_MS); // (N4)
    const isHealing = nowMs - this.#healingSinceMs < healingMs;
    if (isSame && hasManagers === before.hasManagers && isHealing === before.isHealing && !this.#haveReportsChanged)
      return;
    this.#haveReportsChanged = false;
    const reports = new Map([...this.#reports].map(([hostId, ofHost]) => [hostId, new Map(ofHost)]));
    this.#health = { hasManagers, isHealing, silentHosts, answeringHosts, lateAgents, reports };
    this.#options.use(this.#health);
  }

  /** A restarted agent has no verdict before its first probe. The last one holds until then. */
  #put(hostId: number, heard: Report): void {
    const reports = this.#reports.get(hostId) ?? new Map<string, Report>();
    this.#reports.set(hostId, reports);
    const key = memberKey(heard.poolId, heard.dipId);
    const before = reports.get(key);
    if (before === undefined && reports.size >= REPORTS_MAX) return;
    const { source } = heard;
    if (source !== null && source.mark === before?.source?.mark && source.version < before.source.version) return;
    const keeps = heard.verdict === null && before !== undefined && !this.#health.hasManagers;
    const report = keeps ? { ...heard, verdict: before.verdict } : heard;
    this.#haveReportsChanged ||= report.verdict !== before?.verdict || !isEqual(report.term, before.term);
    const known = report.term === null || this.#health.hasManagers ? null : this.#options.termOf(report.poolId);
    this.#hasHeardLaterTerm ||= report.term !== null && known !== null && isLaterTerm(report.term, known);
    reports.set(key, report);
  }
}

const isSameSet = (a: ReadonlySet<number>, b: ReadonlySet<number>): boolean =>
  a.size === b.size && [...a].every((one) => b.has(one));
