/**
 * Computes *effective pools*: applies `serving-members.ts` to the Managers' pools and to the host health that this MUX
 * collects itself (`mux/hosts/host-health.ts`), because the Managers may be slow or gone. The result is the pool that
 * the Managers would send with the same information. MUXes with the same host health therefore have the same Maglev
 * table, and it does not change again when the Managers catch up.
 *
 * (V1) A host's report on its own members replaces the verdicts of the Managers, in both directions.
 * (V2) While this MUX has Managers, they decide which hosts are silent: failed host probes reset no flow, and never
 *      leave a pool without a member. Without Managers the host probes decide, unless no host of the pool answers: the
 *      fault may then be this MUX's.
 * (V3) The later term of an active member wins, whoever has begun it. This MUX begins one only without Managers, and
 *      never in a fenced pool. A member that has begun to serve without them goes on while it passes its check.
 * (V4) A host whose agent is stalled or missing keeps its flows. It gets no new ones while an equally healthy member
 *      has a working agent.
 */
import { isEqual } from "../../lib/core/equal.js";
import { given } from "../../lib/core/present.js";
import { type AgentState, isAbsent, type MemberReport } from "../../lib/dataplane/host-probe.js";
import { type ActiveTerm, isLaterTerm } from "../../lib/dataplane/member-facts.js";
import {
  type ActiveMember,
  MEMBER_DOWN,
  memberIdOf,
  type MuxPoolItem,
  type MuxPoolMember,
} from "../../lib/dataplane/mux-items.js";
import {
  bestMembers,
  failsOpen,
  lacksFacts,
  servingMembers,
  successorIn,
  withStates,
} from "../../lib/dataplane/serving-members.js";

export interface HostHealth {
  readonly hasManagers: boolean;
  /** True while silent hosts may be about to answer, because a divided network has just healed. */
  readonly isHealing: boolean;
  readonly silentHosts: ReadonlySet<number>;
  /** Hosts that answer this MUX. Empty while it has Managers. */
  readonly answeringHosts: ReadonlySet<number>;
  /** States of the agents that do not work, by host. */
  readonly lateAgents: ReadonlyMap<number, AgentState>;
  /** Member reports by host id, then by `memberKey`. A host can thus report only on its own backends. */
  readonly reports: ReadonlyMap<number, ReadonlyMap<string, MemberReport>>;
}

export const NO_FINDINGS: HostHealth = {
  hasManagers: true,
  isHealing: false,
  silentHosts: new Set(),
  answeringHosts: new Set(),
  lateAgents: new Map(),
  reports: new Map(),
};

export const memberKey = (poolId: number, dipId: number): string => `${poolId} ${dipId}`;

/** Pools that this MUX cannot serve, although a MUX with other network paths to the hosts might. */
export interface CutOff {
  /** Pools with a silent host and no member that is both healthy and reachable; fenced pools without Managers. */
  readonly pools: ReadonlySet<number>;
  /** Subset of `pools` in which no member would get a new flow from this MUX, not even by failing open. */
  readonly dead: ReadonlySet<number>;
  /** True if this MUX has no Managers, and more hosts are silent than answer. */
  readonly isInMinority: boolean;
}

export class EffectivePools {
  health = NO_FINDINGS;
  #cutOff: (CutOff & { readonly health: HostHealth }) | null = null;
  readonly #hostOf: (dipId: number) => number;
  /** Each pool as the Managers sent it (`sent`), and as the effective pool in this MUX's tables (`stored`). */
  readonly #pools = new Map<number, { readonly sent: MuxPoolItem; readonly stored: MuxPoolItem }>();
  /** The last term of each pool that this MUX has stored without Managers. */
  readonly #termsAlone = new Map<number, ActiveMember | undefined>();

  constructor(hostOf: (dipId: number) => number) {
    this.#hostOf = hostOf;
  }

  get hasFindings(): boolean {
    const { hasManagers, silentHosts, lateAgents, reports } = this.health;
    return !hasManagers || silentHosts.size + lateAgents.size + reports.size > 0;
  }

  /** Returns the pool in the form in which it is to be stored. */
  put(sent: MuxPoolItem): MuxPoolItem {
    const stored = this.#effective(sent);
    this.#cutOff = null;
    this.#pools.set(sent.poolId, { sent, stored });
    if (!this.health.hasManagers) this.#termsAlone.set(sent.poolId, stored.active);
    return stored;
  }

  remove(poolId: number): void {
    this.#cutOff = null;
    for (const byPool of [this.#pools, this.#termsAlone]) byPool.delete(poolId);
  }

  /** Cached: returns the same object until a pool or the host health changes. */
  get cutOff(): CutOff {
    const { health } = this;
    if (this.#cutOff?.health === health) return this.#cutOff;
    const { hasManagers, silentHosts, answeringHosts } = health;
    const isSilent = ({ silent, dipId }: MuxPoolMember): boolean =>
      silent === true || silentHosts.has(this.#hostOf(dipId));
    const isInMinority = !hasManagers && silentHosts.size > answeringHosts.size;
    const [pools, dead] = [new Set<number>(), new Set<number>()];
    for (const [poolId, { sent, stored }] of this.#pools) {
      const isFencedOut = stored.active?.fenced === true && !hasManagers;
      if (!isFencedOut && !stored.members.some(isSilent)) continue;
      const reached = servingMembers(stored).filter((member) => !isSilent(member));
      if (!isFencedOut && reached.some(({ verdict }) => verdict === undefined)) continue;
      pools.add(poolId);
      // A MUX in the minority does not count on failing open, unless the Managers' pool fails open, too: otherwise the
      // health checks fail because of the partition, not because they are faulty.
      if (reached.length === 0 || (isInMinority && (isFencedOut || !failsOpen(sent)))) dead.add(poolId);
    }
    this.#cutOff = { health, pools, dead, isInMinority };
    return this.#cutOff;
  }

  /** Returns the pool's active member and term, to send to hosts with an earlier term. Null: none, or fenced. */
  termOf(poolId: number): ActiveMember | null {
    const active = this.#pools.get(poolId)?.stored.active;
    return active === undefined || active.fenced ? null : active;
  }

  /** Returns the pools that must be stored again, as the Managers sent them. */
  outdated(): readonly MuxPoolItem[] {
    return [...this.#pools.values()].flatMap(({ sent, stored }) =>
      isEqual(this.#effective(sent), stored) ? [] : sent,
    );
  }

  #effective(sent: MuxPoolItem): MuxPoolItem {
    if (!this.hasFindings && sent.active === undefined) return sent;
    const { hasManagers, silentHosts } = this.health;
    const isHealthChecked = sent.members.some((member) => member.verdict ?? this.#reportOn(sent, member)?.verdict);
    const withFacts = (heedsSilence: boolean): MuxPoolItem => {
      const members = sent.members.map((member) => this.#member(sent, member, heedsSilence, isHealthChecked));
      return members.every((member, at) => member === sent.members[at]) ? sent : { ...sent, members };
    };
    let pool = withFacts(sent.members.some(({ dipId }) => !silentHosts.has(this.#hostOf(dipId)))); // (V2)
    if (hasManagers && !bestMembers(pool).some((member) => !member.silent)) pool = withFacts(false); // (V2)
    pool = pool.active === undefined ? this.#withoutAbsent(pool) : this.#withTerm(pool);
    return pool === sent ? sent : withStates(pool);
  }

  #member(pool: MuxPoolItem, sent: MuxPoolMember, heedsSilence: boolean, isHealthChecked: boolean): MuxPoolMember {
    const { hasManagers, silentHosts, answeringHosts } = this.health;
    const hostId = this.#hostOf(sent.dipId);
    const isSuspect = heedsSilence && silentHosts.has(hostId);
    const heard = hasManagers && sent.silent ? null : this.#reportOn(pool, sent)?.verdict; // (V2)
    // Like the Managers, treat the health-checked members of a silent host as pending: its reports may still arrive
    // while no packet reaches it.
    const reported = isSuspect && isHealthChecked && !hasManagers ? "pending" : (heard ?? null);
    const isBack = sent.silent === true && answeringHosts.has(hostId);
    if (reported === null && !isSuspect && !isBack) return sent;
    // Older Managers send only a state, and may have taken the member out for another reason than its health check.
    if (lacksFacts(sent))
      return isSuspect && sent.state === MEMBER_DOWN ? { ...sent, verdict: "failing", silent: true } : sent;
    const { state: _, verdict: stored, order, silent, ...member } = sent;
    const verdict = reported === null || order === "up" || order === "down" ? stored : reported; // (V1)
    const mustNotReset = isSuspect && hasManagers && pool.resetOnProbeDown === true && silent === undefined; // (V2)
    return {
      ...member,
      ...given({
        verdict: verdict === "passing" ? undefined : verdict,
        order: mustNotReset && (order ?? "up") === "up" ? "drain" : order,
        silent: (isSuspect && !mustNotReset) || (silent && !isBack) || undefined,
      }),
    };
  }

  #reportOn({ poolId }: MuxPoolItem, { dipId }: MuxPoolMember): MemberReport | undefined {
    return this.health.reports.get(this.#hostOf(dipId))?.get(memberKey(poolId, dipId));
  }

  /** Drains the members whose agents are stalled or missing, if an equally healthy one has a working agent (V4). */
  #withoutAbsent(pool: MuxPoolItem): MuxPoolItem {
    const { lateAgents } = this.health;
    const agentOf = ({ dipId }: MuxPoolMember): AgentState | undefined => lateAgents.get(this.#hostOf(dipId));
    const best = lateAgents.size === 0 ? [] : bestMembers(pool);
    const absent = new Set(best.filter((member) => isAbsent(agentOf(member))));
    // An active member stays pending until its agent reports a health check, which an absent agent never does.
    for (const member of best.length === 0 ? [] : pool.members)
      if (memberIdOf(member) === pool.active?.dipId && member.verdict === "pending" && isAbsent(agentOf(member)))
        absent.add(member);
    if (absent.size === 0 || best.every(agentOf)) return pool;
    const drained = (member: MuxPoolMember): MuxPoolMember => ({ ...member, order: "drain" });
    return { ...pool, members: pool.members.map((member) => (absent.has(member) ? drained(member) : member)) };
  }

  /** Applies the latest known term. Without Managers, elects a successor if the active member cannot serve (V3). */
  #withTerm(pool: MuxPoolItem): MuxPoolItem {
    const { poolId, active, members } = pool;
    if (active === undefined || active.fenced) return pool;
    const { hasManagers, isHealing } = this.health;
    const heard = members.map((member) => this.#reportOn(pool, member)?.term);
    let term: ActiveTerm = active;
    for (const other of [this.termOf(poolId), ...heard]) if (other && isLaterTerm(other, term)) term = other;
    if (hasManagers && term === active && !this.#servesAlready(pool, active)) return pool;
    // Drop `waiting`: the Managers do not know this term, are gone, or have not yet learnt that the wait is over.
    const known = { ...pool, active: { epoch: term.epoch, dipId: term.dipId } };
    const mayReturn = isHealing && members.some((member) => member.silent && memberIdOf(member) === term.dipId);
    const dipId = hasManagers || mayReturn ? null : successorIn(this.#withoutAbsent(known));
    return dipId === null ? known : { ...pool, active: { epoch: term.epoch + 1, dipId } };
  }

  /** True if the member of a term that the Managers still call waiting has begun to serve while they were gone. */
  #servesAlready(pool: MuxPoolItem, { waiting, ...term }: ActiveMember): boolean {
    if (waiting !== true || !isEqual(this.#termsAlone.get(pool.poolId), term)) return false;
    const reports = pool.members.map((member) => memberIdOf(member) === term.dipId && this.#reportOn(pool, member));
    return reports.some((report) => report && report.verdict === "passing" && !isLaterTerm(term, report.term ?? term));
  }
}
