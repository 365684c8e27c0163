/**
 * Gives each pool the active member that it had before a restore (`state/restored-pools.ts`). The leader processes the
 * terms (epoch and active member of a pool) that hosts declare, one at a time:
 *
 *     hello with terms --> adopt-term --> this stage --> the member is active --> register-host --> view, leases
 *
 * (T1) The latest declared term wins. It is compared with the state as this leader found it, because the restored
 *      Managers may meanwhile have begun terms of their own, with the same epochs.
 * (T2) The snapshot may say that this member is down, as a standby is. The term is newer than that, so the member
 *      counts as up until its own host reports.
 * (T3) No member has served in a fenced pool that waits. The declared member therefore becomes active again with the
 *      hello of its own host, even if that host was considered dead before.
 * (T4) Below `LEVEL_OF.restoredTerms` a fenced pool adopts no term, and is switched instead. Its epoch then rises only
 *      by one, and it fails over while it waits. The declared term is only in this leader's memory.
 */
import type { DipId, HostId, PoolId } from "../../lib/core/brands.js";
import { type ActiveTerm, isLaterTerm } from "../../lib/dataplane/member-facts.js";
import type { Log } from "../../lib/runtime/env.js";
import type { Command, CommandOf } from "../state/commands/commands.js";
import type { CommandResult } from "../state/commands/results.js";
import type { RestoredPool } from "../state/restored-pools.js";
import type { StateMachine } from "../state/state-machine.js";

type Declaration = CommandOf<"adopt-term">;
type Failure = CommandResult & { readonly ok: false };

const NO_TERM: ActiveTerm = { epoch: 0, dipId: 0 as DipId };
/** Codes with which the restored configuration refuses a member, for example one that it drains. */
const UNFIT: ReadonlySet<string> = new Set(["FAILED_PRECONDITION", "NOT_FOUND"]);

export interface RestoredTermsOptions {
  readonly log: Log;
  readonly state: Pick<
    StateMachine,
    "activeMember" | "activeMembers" | "appliedIndex" | "dip" | "has" | "host" | "memberHealth" | "restoredPool"
  >;
  /** Resolves when the command is applied here, or refused. */
  readonly commit: (command: Command) => Promise<CommandResult>;
}

export class RestoredTerms {
  readonly #options: RestoredTermsOptions;
  /** Latest known term of each pool from before the restore (T1). */
  #latest = new Map<PoolId, ActiveTerm>();
  /** Promise of each pool's last pending declaration. A host has at most one for each pool and stream. */
  readonly #last = new Map<PoolId, Promise<unknown>>();

  constructor(options: RestoredTermsOptions) {
    this.#options = options;
  }

  startLeading(): void {
    this.#latest = new Map(this.#options.state.activeMembers().map((active) => [active.poolId, active]));
  }

  /** True if the term comes from a host's hello after a restore. Hosts report other terms only once registered. */
  isDeclaration({ hostId, poolId }: Declaration): boolean {
    return this.#options.state.restoredPool(poolId)?.missing.includes(hostId) === true;
  }

  /** Adopts the declared term if needed, after the pool's earlier ones. After a failure the host declares it again. */
  async declare(declaration: Declaration): Promise<CommandResult> {
    const { poolId } = declaration;
    const followed = (this.#last.get(poolId) ?? Promise.resolve()).then(() => this.#follow(declaration));
    this.#last.set(poolId, followed);
    const failure = await followed;
    if (this.#last.get(poolId) === followed) this.#last.delete(poolId);
    return failure ?? { ok: true, value: { kind: "none" }, index: this.#options.state.appliedIndex };
  }

  async #follow(declaration: Declaration): Promise<Failure | null> {
    const { state, log, commit } = this.#options;
    const { hostId, poolId } = declaration;
    const pool = state.restoredPool(poolId);
    if (pool === null || !pool.missing.includes(hostId)) return null;
    const known = this.#latest.get(poolId) ?? NO_TERM;
    const active = state.activeMember(poolId) ?? NO_TERM;
    // In an available pool, members chosen since the restore have served clients, so their higher epoch wins.
    const isOutdated = !pool.isFenced && declaration.epoch < active.epoch;
    const isLater = !isOutdated && isLaterTerm(declaration, known); // (T1)
    const isBack = pool.isFenced && pool.hostOf.get(known.dipId) === hostId; // (T3)
    if (!isLater && !isBack) return null;
    const term = isLater ? declaration : known;
    for (const command of this.#steps(pool, { ...declaration, epoch: term.epoch, dipId: term.dipId })) {
      const result = await commit(command);
      if (!result.ok && !UNFIT.has(result.code)) return result;
    }
    if (!isLater) return null;
    this.#latest.set(poolId, term);
    log.info("a host knows a pool's active member from before the restore", {
      pool: `${pool.ref.tenant}/${pool.ref.name}`,
      host: state.host(hostId)?.name ?? "",
      dip: state.dip(term.dipId)?.address ?? "",
      epoch: term.epoch,
    });
    return null;
  }

  /** Yields the commands that make the member active. Each is computed when the one before is applied. */
  *#steps({ ref, isFenced, hostOf, missing }: RestoredPool, term: Declaration): Generator<Command> {
    const { state } = this.#options;
    const { poolId, dipId } = term;
    const dip = state.dip(dipId);
    const hostId = hostOf.get(dipId);
    if (hostId !== undefined && missing.includes(hostId)) yield* this.#assumeUp(hostId, term);
    const active = state.activeMember(poolId) ?? NO_TERM;
    if (active.dipId === dipId && active.epoch >= term.epoch) return;
    if (!isFenced || state.has("restoredTerms"))
      yield { ...term, epoch: Math.max(term.epoch, active.epoch + Number(active.dipId !== dipId)) };
    else if (dip !== null && active.dipId !== dipId)
      yield { kind: "switch-pool", tenant: ref.tenant, name: ref.name, dip: dip.address }; // (T4)
  }

  /** (T2) Yields the commands that mark the member's host as alive and the member as healthy. */
  *#assumeUp(hostId: HostId, { poolId, dipId }: Declaration): Generator<Command> {
    const { state } = this.#options;
    const host = state.host(hostId);
    if (host === null) return;
    const { incarnation, isExpired } = host;
    if (isExpired) yield { kind: "renew-hosts", hosts: [{ hostId, incarnation }] };
    if (state.memberHealth(poolId, dipId) !== null)
      yield { kind: "report-health", hostId, incarnation, transitions: [{ poolId, dipId, healthy: true, reason: "" }] };
  }
}
