/**
 * Shares of the site's limits. The operator of a tenant may add to the tenant only as long as it then holds no
 * more than remains free, times its weight (dynamic thresholds, Choudhury and Hahne 1998). One tenant alone gets half,
 * two get a third each, and something always remains for the next. Operators of the site are bound only by the limits.
 *
 * Each replica checks its own requests before they enter the log, so requests at several replicas at the same moment
 * can exceed a share together.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { type ApplyObject, KINDS, type ObjectKind, type ObjectSpec } from "../../../lib/objects/kinds.js";
import type { RequestProblem } from "../../../lib/objects/problems.js";
import type { Clock } from "../../../lib/runtime/env.js";
import type { SharedResource } from "../../state/kinds/behaviour.js";
import { behaviourOf } from "../../state/kinds/index.js";
import type { AnyStoredObject } from "../../state/objects.js";
import { SESSION_IDLE_MS } from "../../state/sessions.js";
import type { StateMachine } from "../../state/state-machine.js";
import { type AddressFacts, addressStocks } from "./address-shares.js";
import { configurationAfter, MEMBER_RESOURCES, usageOf } from "./member-shares.js";

type Facts = AddressFacts &
  Pick<StateMachine, "dipAt" | "drainsOf" | "hasSession" | "host" | "muxes" | "object" | "objects" | "tenantWeight">;
type Resource = SharedResource<AnyStoredObject> & { readonly kind: ObjectKind };

const RESOURCES = KINDS.flatMap((kind) => behaviourOf(kind).shared.map((shared): Resource => ({ ...shared, kind })));

/**
 * Maximum number of sessions that tenants may use at one replica within `SESSION_IDLE_MS`. A session takes memory in
 * the replicated state. Once expired, it takes one of the limited tombstones that protect the retries of all clients.
 * With this limit, a tombstone is kept for four hours.
 */
export const TENANT_SESSIONS_MAX = 4_096;
/** Number of sessions that a tenant gets even if others have used all, so that it can still change its objects. */
const SESSIONS_MIN = 8;

/** A request of a tenant that this replica has admitted and not yet answered. */
interface Claim {
  readonly tenant: string;
  readonly objects: readonly ApplyObject[];
}

export class TenantShares {
  readonly #state: Facts;
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #claims = new Set<Claim>();
  /** Sessions of tenants with the time in ms of their last use here, the oldest first. */
  readonly #sessions = new Map<string | symbol, { readonly tenant: string; readonly usedMs: number }>();

  constructor(state: Facts, clock: Pick<Clock, "nowMs">) {
    this.#state = state;
    this.#clock = clock;
  }

  /** Returns a problem for each share that the request would exceed, together with the requests in progress. */
  problems(claim: Claim): RequestProblem[] {
    return [
      ...RESOURCES.flatMap((shared) => this.#objectProblems(shared, claim)),
      ...this.#memberProblems(claim),
      ...this.#addressProblems(claim),
    ];
  }

  /** Counts the request until `work` is done. */
  async during<Result>(claim: Claim, work: () => Promise<Result>): Promise<Result> {
    this.#claims.add(claim);
    try {
      return await work();
    } finally {
      this.#claims.delete(claim);
    }
  }

  /**
   * Counts the session of a request that is about to enter the log. A symbol denotes a session that the replica opens
   * on the tenant's behalf. Throws FAILED_PRECONDITION for a new session beyond the share. An existing session always
   * passes, because the request may be a retry.
   */
  useSession(tenant: string, session: string | symbol): void {
    const nowMs = this.#clock.nowMs();
    for (const [id, { usedMs }] of this.#sessions) {
      if (usedMs + SESSION_IDLE_MS > nowMs) break;
      this.#sessions.delete(id);
    }
    const exists = this.#sessions.delete(session) || (typeof session === "string" && this.#state.hasSession(session));
    if (!exists) {
      let own = 0;
      for (const used of this.#sessions.values()) if (used.tenant === tenant) own++;
      const share = Math.max(SESSIONS_MIN, this.#shareOf(tenant, TENANT_SESSIONS_MAX, this.#sessions.size - own));
      if (own >= share) {
        const message = `tenant ${tenant} has used ${own} sessions within 10 minutes, and its share is ${share}; wait, or send more changes with one client`;
        throw new AnantaError("FAILED_PRECONDITION", message);
      }
    }
    this.#sessions.set(session, { tenant, usedMs: nowMs });
  }

  #objectProblems(shared: Resource, claim: Claim): RequestProblem[] {
    const { tenant, objects } = claim;
    if (this.#growth(shared, objects) <= 0) return [];
    const stored = this.#state.objects(shared.kind, null);
    const held = [
      ...stored.map((object) => ({ tenant: object.ref.tenant, amount: this.#amount(shared, object.spec, object) })),
      ...[...this.#claims, claim].map((one) => ({ ...one, amount: Math.max(0, this.#growth(shared, one.objects)) })),
    ];
    const own = sum(held.map((one) => (one.tenant === tenant ? one.amount : 0)));
    const limit = typeof shared.limit === "number" ? shared.limit : shared.limit(this.#state.muxes());
    const share = this.#shareOf(tenant, limit, sum(held.map(({ amount }) => amount)) - own);
    if (own <= share) return [];
    const object = objects.findLastIndex((wanted) => this.#growth(shared, [wanted]) > 0);
    return [exceeded(object, tenant, `${own} ${shared.noun}`, "the site", share)];
  }

  /** Checks `MEMBER_RESOURCES` where the tenant's usage would grow, and reports the first exceeded share of each. */
  #memberProblems({ tenant, objects }: Claim): RequestProblem[] {
    const state = this.#state;
    const last = objects.findLastIndex(({ ref }) => ref.kind === "Vip" || ref.kind === "BackendPool");
    if (last < 0) return [];
    const open = [...this.#claims].flatMap((claim) => claim.objects);
    const ownOpen = open.filter(({ ref }) => ref.tenant === tenant);
    const now = configurationAfter([], tenant, state);
    const alone = configurationAfter(objects, tenant, state);
    return MEMBER_RESOURCES.flatMap((resource): RequestProblem[] => {
      const before = usageOf(resource, now, state);
      const grown = [...usageOf(resource, alone, state)].filter(([host, amount]) => amount > (before.get(host) ?? 0));
      if (grown.length === 0) return [];
      const own = usageOf(resource, configurationAfter([...ownOpen, ...objects], tenant, state), state);
      const all = usageOf(resource, configurationAfter([...open, ...objects], null, state), state);
      const limit = resource.limit(state.muxes());
      for (const [host, withoutOpen] of grown) {
        const amount = Math.max(withoutOpen, own.get(host) ?? 0); // a pending decrease may still fail
        const share = this.#shareOf(tenant, limit, (all.get(host) ?? 0) - (own.get(host) ?? 0));
        if (amount <= share) continue;
        const where = host === null ? "the site" : `host ${state.host(host)?.name ?? host}`;
        return [exceeded(last, tenant, `${amount} ${resource.noun}`, where, share)];
      }
      return [];
    });
  }

  /** A tenant's share is at least one address. Otherwise no tenant could get the last address of a pool. */
  #addressProblems({ tenant, objects }: Claim): RequestProblem[] {
    const open = [...this.#claims].flatMap((claim) => claim.objects);
    return addressStocks(tenant, objects, open, this.#state).flatMap(({ object, where, size, own, others }) => {
      const share = Math.max(1, this.#shareOf(tenant, size, others));
      return own <= share ? [] : exceeded(object, tenant, `${own} used or resting addresses`, where, share);
    });
  }

  /** Maximum amount that the tenant may hold, while other tenants hold `others`. */
  #shareOf(tenant: string, limit: number, others: number): number {
    const weight = this.#state.tenantWeight(tenant);
    return Math.max(0, Math.floor(((limit - others) * weight) / (weight + 1)));
  }

  /** Amount that the objects would add to the stored ones. It is 0 once they are stored. */
  #growth(shared: Resource, objects: readonly ApplyObject[]): number {
    const ofKind = objects.filter(({ ref }) => ref.kind === shared.kind);
    return sum(
      ofKind.map(({ ref, object }) => {
        const stored = this.#state.object(ref);
        const held = stored === null ? 0 : this.#amount(shared, stored.spec, stored);
        return this.#amount(shared, object.spec, stored) - held;
      }),
    );
  }

  #amount(shared: Resource, spec: ObjectSpec["spec"], stored: AnyStoredObject | null): number {
    return shared.amount?.(spec, stored, this.#state) ?? 1;
  }
}

function exceeded(object: number, tenant: string, amount: string, where: string, share: number): RequestProblem {
  const message = `tenant ${tenant} would have ${amount}, and its share of ${where} is ${share}; remove some, or ask an operator of the site`;
  return { object, path: "spec", message, code: "FAILED_PRECONDITION" };
}

const sum = (amounts: readonly number[]): number => amounts.reduce((total, amount) => total + amount, 0);
