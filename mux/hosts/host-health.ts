/**
 * [pure] Collects what this MUX knows about hosts by itself: which of them answer its probes, and their reports on
 * their members. `dataplane/effective-pools.ts` uses it. Normally the Managers know the same first.
 *
 * (N1) While this MUX has Managers, a report that its host does not repeat expires. Without Managers it stays, because
 *      it is newer than their last view.
 * (N2) A silent host may have rebooted. Its members are pending until its next report.
 * (N3) Without Managers, a silent host is used again from its first answer. After that, and after a report of a later
 *      term, this MUX may be the one that was cut off. The other silent hosts then get time to answer, before this MUX
 *      replaces an active member on one of them.
 * (N4) Two MUXes that reach different hosts would replace each other's active member for ever. The wait of N3 therefore
 *      grows with each later term, for as long as the same hosts are silent.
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
/** `AVOID_MS` for the built-in network, whose agents share one machine's cores. The Managers wait 2 to 3 s there. */
export const SHARED_MACHINE_AVOID_MS = 4_000;
/** Time in ms after which a report expires (N1). Hosts repeat theirs every 1 to 2 s. */
const REPORT_MS = 3_500;
/** Times in ms (N3): a silent host counts as reachable after one answer; other silent hosts get to answer, too. */
const ANSWER_MS = 400;
const HEALING_MS = 600;
/** Factor by which `HEALING_MS` grows with each later term, and the maximum result in ms (N4). */
const BACKOFF = 4;
const BACKOFF_MAX_MS = 30_000;
/** Maximum number of member reports kept per host, to bound memory. The Managers accept as many in one report. */
const REPORTS_MAX = 16_384;

export interface HostHealthOptions {
  readonly silentAfterMs: number;
  /** Called with the host health whenever it changes. */
  readonly use: (health: HostHealth) => void;
  /** See `EffectivePools.termOf`. */
  readonly termOf: (poolId: number) => ActiveMember | null;
}

interface Report extends MemberReport {
  readonly atMs: number;
  /** Mark of the agent's process, and version of its report. Null: an older agent, which reports only failures. */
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
  /** Number of ticks in which a host has reported a later term, since the set of silent hosts changed (N4). */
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

  /** Returns the host's members for which it has reported an outdated term, each with its pool's current term. */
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
      for (const hostId of silentHosts) hosts.get(hostId)!.nextAtMs = nowMs; // `silentHosts` is a subset of `hosts`
    }
    for (const [hostId, reports] of this.#reports) {
      // (N2) also applies to a host that fell silent together with the Managers, before this MUX's lease ended.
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

  /** Stores a report. Without Managers, the last verdict holds until a restarted agent's first health check. */
  #put(hostId: number, heard: Report): void {
    const reports = this.#reports.getOrInsertComputed(hostId, () => new Map<string, Report>());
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
