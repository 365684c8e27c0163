/**
 * Health verdicts of this host's members, and the active member of each pool that has only one. A member of such a
 * pool has a *gate*, and gets packets only while it is open. A *term* is an epoch with its active member.
 *
 *     Managers --gate item--+                      +--> endpoints, open or closed
 *     MUXes ----term--------+--> gates, verdicts --+--> reports for MUXes
 *     Managers --lease------+          ^           +--> terms for Managers and the disk
 *                                health checks
 *
 * (G1) The later term wins. In a fenced pool only the Managers' term counts.
 * (G2) In a fenced pool the gate is open only during a lease for this very term.
 * (G3) With `onlyUp`, the gate closes when the member's health check fails, before any MUX knows that.
 * (G4) A gate that lacks only the next lease *holds* its connections: they get no data, and are not reset. Mostly the
 *      Managers are just busy or restarting, or this agent is, and the clients repeat their segments.
 * (G5) In a pool with commands the gate opens only for a promoted member (`agent/health/role-changes.ts`). A member
 *      that is active when its pool gets commands counts as promoted.
 */
import type { DipId, PoolId } from "../../../lib/core/brands.js";
import type { HostGateItem } from "../../../lib/dataplane/host-items.js";
import type { MemberReport } from "../../../lib/dataplane/host-probe.js";
import {
  type ActiveTerm,
  isLaterTerm,
  type PoolTerm,
  type HealthVerdict,
} from "../../../lib/dataplane/member-facts.js";
import { type ActiveMember, memberIdOf } from "../../../lib/dataplane/mux-items.js";

interface Member {
  readonly poolId: PoolId;
  readonly dipId: DipId;
}

export interface MemberVerdict extends Member {
  readonly verdict: HealthVerdict;
}

/** (G4) Time in ms after the end of a lease at which its connections are reset. */
export const HOLD_MS = 60_000;

const keyOf = (poolId: number, dipId: number): string => `${poolId}/${dipId}`;

export class MemberGates {
  /** Incremented with every change of a verdict, gate or term. */
  version = 0;
  /** Incremented with every lease. */
  leaseVersion = 0;
  readonly #gates = new Map<string, HostGateItem>();
  #verdicts: ReadonlyMap<string, MemberVerdict> = new Map();
  /** Terms from MUXes that are later than those of the Managers. */
  readonly #heard = new Map<number, PoolTerm>();
  readonly #leases = new Map<number, { readonly epoch: number; readonly untilMs: number }>();
  /** (G4) Terms that this process has had no lease for yet. */
  readonly #awaited = new Map<number, { readonly epoch: number; readonly sinceMs: number }>();
  /** Members that are promoted, by `keyOf` (G5). */
  readonly #promoted = new Set<string>();

  get all(): readonly HostGateItem[] {
    return [...this.#gates.values()];
  }

  get size(): number {
    return this.#gates.size;
  }

  put(gate: HostGateItem): void {
    const { poolId, dipId, active, commands } = gate;
    this.#gates.set(keyOf(poolId, dipId), gate);
    if (commands === undefined) this.setPromoted(poolId, dipId, active.dipId === memberIdOf(gate) && !active.waiting);
    this.version++;
  }

  remove({ poolId, dipId }: HostGateItem): void {
    this.#gates.delete(keyOf(poolId, dipId));
    this.version++;
  }

  /** Forgets terms and leases that no gate needs. Call it after a change of the gates. */
  prune(): void {
    const pools = new Map([...this.#gates.values()].map(({ poolId, active }) => [poolId as number, active]));
    for (const [poolId, term] of this.#heard) {
      const active = pools.get(poolId);
      if (active === undefined || active.fenced || !isLaterTerm(term, active)) this.#heard.delete(poolId);
    }
    for (const byPool of [this.#leases, this.#awaited])
      for (const [poolId, { epoch }] of byPool) if (pools.get(poolId)?.epoch !== epoch) byPool.delete(poolId);
    for (const key of this.#promoted) if (!this.#gates.has(key)) this.#promoted.delete(key);
  }

  isPromoted(poolId: number, dipId: number): boolean {
    return this.#promoted.has(keyOf(poolId, dipId));
  }

  setPromoted(poolId: number, dipId: number, isPromoted: boolean): void {
    if (isPromoted === this.isPromoted(poolId, dipId)) return;
    this.#promoted[isPromoted ? "add" : "delete"](keyOf(poolId, dipId));
    this.version++;
  }

  setVerdicts(verdicts: readonly MemberVerdict[]): void {
    this.#verdicts = new Map(verdicts.map((member) => [keyOf(member.poolId, member.dipId), member]));
    this.version++;
  }

  /**
   * Adopts a later term that a MUX has sent, or that an earlier process of this agent has stored (G1). An adopted term
   * is reported as begun, so a term that still waits for the predecessor's `demote` command is ignored.
   */
  hear(poolId: number, { epoch, dipId }: ActiveTerm, isWaiting = false): void {
    const gate = [...this.#gates.values()].find((one) => one.poolId === poolId);
    if (gate === undefined || gate.active.fenced || !isLaterTerm({ epoch, dipId }, this.termOf(gate))) return;
    if (isWaiting && gate.commands !== undefined) return;
    this.#heard.set(poolId, { poolId: gate.poolId, epoch, dipId });
    this.version++;
  }

  /** Begins a waiting term without the Managers. The term keeps its epoch, so that it overrides no later term. */
  endWait({ poolId, active: { epoch, dipId } }: HostGateItem): void {
    this.#heard.set(poolId, { poolId, epoch, dipId });
    this.version++;
  }

  /** Terms that the Managers do not know yet. */
  get heardTerms(): readonly PoolTerm[] {
    return [...this.#heard.values()];
  }

  /** Latest term that this host knows for each pool that has had an active member. */
  get terms(): readonly PoolTerm[] {
    const byPool = new Map([...this.#gates.values()].map((gate) => [gate.poolId, this.termOf(gate)]));
    return [...byPool].flatMap(([poolId, { epoch, dipId }]) => (epoch === 0 ? [] : { poolId, epoch, dipId }));
  }

  /** Terms of this host's active members in fenced pools. */
  wantedLeases(): readonly PoolTerm[] {
    return [...this.#gates.values()].flatMap(({ poolId, dipId, active }) =>
      active.fenced && !active.waiting && active.dipId === dipId ? { poolId, dipId, epoch: active.epoch } : [],
    );
  }

  grant({ poolId, dipId, epoch }: PoolTerm, untilMs: number): void {
    const gate = this.#gates.get(keyOf(poolId, dipId));
    if (gate?.active.epoch !== epoch || (this.#leases.get(poolId)?.untilMs ?? -Infinity) >= untilMs) return;
    this.#leases.set(poolId, { epoch, untilMs });
    this.leaseVersion++;
  }

  hasHandover(): boolean {
    return [...this.#gates.values()].some(({ active, commands }) => active.waiting === true && commands !== undefined);
  }

  hasFenced(): boolean {
    return [...this.#gates.values()].some(({ active }) => active.fenced === true);
  }

  isFenced(poolId: number, dipId: number): boolean {
    return this.#gates.get(keyOf(poolId, dipId))?.active.fenced === true;
  }

  /** Time in ms until which the gate is open. Infinity: it needs no lease. -Infinity: it is closed. */
  openUntilMs(poolId: number, dipId: number): number {
    const gate = this.#gateOfActive(poolId, dipId);
    if (gate === undefined) return -Infinity;
    return gate.active.fenced ? this.leaseEndMs(poolId) : Infinity; // (G2)
  }

  /** (G4) Time in ms until which the gate holds its connections. The wait for a first lease begins with this call. */
  holdUntilMs(poolId: number, dipId: number, nowMs: number): number {
    const active = this.#gateOfActive(poolId, dipId)?.active;
    if (active === undefined || active.waiting) return -Infinity;
    if (!active.fenced || this.#leases.has(poolId)) return this.openUntilMs(poolId, dipId) + HOLD_MS;
    return this.#awaited.getOrInsert(poolId, { epoch: active.epoch, sinceMs: nowMs }).sinceMs + HOLD_MS;
  }

  /** Returns the member's gate if it is open, or lacks only a lease. */
  #gateOfActive(poolId: number, dipId: number): HostGateItem | undefined {
    const key = keyOf(poolId, dipId);
    const gate = this.#gates.get(key);
    if (gate === undefined || this.termOf(gate).dipId !== memberIdOf(gate)) return undefined;
    if (gate.onlyUp && (this.#verdicts.get(key)?.verdict ?? "passing") !== "passing") return undefined; // (G3)
    return gate.commands === undefined || this.#promoted.has(key) ? gate : undefined; // (G5)
  }

  leaseEndMs(poolId: number): number {
    return this.#leases.get(poolId)?.untilMs ?? -Infinity;
  }

  /** Reports on the members that have a gate, and with `ofAll` on all that have a verdict. */
  reports(ofAll: boolean): readonly MemberReport[] {
    const gated = [...this.#gates].map(([key, gate]): MemberReport => {
      const { poolId, dipId, active } = gate;
      const verdict = this.#verdicts.get(key)?.verdict ?? null;
      const term = this.termOf(gate);
      // A report cannot mark a term as waiting, so such a term is omitted: its member must not be promoted yet.
      const isWithheld = active.fenced ?? (gate.commands !== undefined && term.waiting);
      return { poolId, dipId, verdict, term: isWithheld ? null : term };
    });
    const others = ofAll ? [...this.#verdicts].filter(([key]) => !this.#gates.has(key)) : [];
    return [...gated, ...others.map(([, { poolId, dipId, verdict }]) => ({ poolId, dipId, verdict, term: null }))];
  }

  termOf({ poolId, active }: HostGateItem): ActiveMember {
    return this.#heard.get(poolId) ?? active;
  }
}
