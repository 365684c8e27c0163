/**
 * Shares of the site's limits. The operator of a tenant may add to the tenant only as long as it then holds no
 * more than remains free, times its weight (dynamic thresholds, Choudhury and Hahne 1998). One tenant alone gets half,
 * two get a third each, and something always remains for the next. Operators of the site are bound only by the limits.
 *
 * Each replica checks its own requests before they enter the log, so requests at several replicas at the same moment
 * can exceed a share together.
 */
import type { RequestProblem } from "../../../lib/documents/request-problems.js";
import { type ApplyObject, KINDS, type ObjectKind, type ObjectSpec } from "../../../lib/objects/kinds.js";
import type { SharedResource } from "../../state/kinds/behaviour.js";
import { behaviourOf } from "../../state/kinds/index.js";
import type { StateMachine } from "../../state/state-machine.js";

type Facts = Pick<StateMachine, "muxes" | "object" | "objects" | "tenantWeight">;
type Resource = SharedResource<ObjectSpec["spec"]> & { readonly kind: ObjectKind };

const RESOURCES = KINDS.flatMap((kind) => behaviourOf(kind).shared.map((shared): Resource => ({ ...shared, kind })));

/** A request of a tenant that this replica has admitted and not yet answered. */
interface Claim {
  readonly tenant: string;
  readonly objects: readonly ApplyObject[];
}

export class TenantShares {
  readonly #state: Facts;
  readonly #claims = new Set<Claim>();

  constructor(state: Facts) {
    this.#state = state;
  }

  /** Returns a problem for each share that the request would exceed, together with the requests in progress. */
  problems(claim: Claim): RequestProblem[] {
    const { tenant, objects } = claim;
    return RESOURCES.flatMap((shared): RequestProblem[] => {
      if (this.#growth(shared, objects) <= 0) return [];
      const stored = this.#state.objects(shared.kind, null);
      const held = [
        ...stored.map((object) => ({ tenant: object.ref.tenant, amount: amountOf(shared, object) })),
        ...[...this.#claims, claim].map((one) => ({ ...one, amount: Math.max(0, this.#growth(shared, one.objects)) })),
      ];
      const own = sum(held.map((one) => (one.tenant === tenant ? one.amount : 0)));
      const others = sum(held.map(({ amount }) => amount)) - own;
      const weight = this.#state.tenantWeight(tenant);
      const limit = typeof shared.limit === "number" ? shared.limit : shared.limit(this.#state.muxes());
      const share = Math.max(0, Math.floor(((limit - others) * weight) / (weight + 1)));
      if (own <= share) return [];
      const object = objects.findLastIndex((wanted) => this.#growth(shared, [wanted]) > 0);
      const message = `tenant ${tenant} would have ${own} ${shared.noun}, and its share of the site is ${share}; remove some, or ask an operator of the site`;
      return [{ object, path: "spec", message, code: "FAILED_PRECONDITION" }];
    });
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

  /** Amount that the objects would add to the stored ones. It is 0 once they are stored. */
  #growth(shared: Resource, objects: readonly ApplyObject[]): number {
    const ofKind = objects.filter(({ ref }) => ref.kind === shared.kind);
    return sum(ofKind.map(({ ref, object }) => amountOf(shared, object) - amountOf(shared, this.#state.object(ref))));
  }
}

const amountOf = (shared: Resource, object: Pick<ObjectSpec, "spec"> | null): number =>
  object === null ? 0 : (shared.amount?.(object.spec) ?? 1);
const sum = (amounts: readonly number[]): number => amounts.reduce((total, amount) => total + amount, 0);
