/**
 * Shares of the site's limits. The operator of a tenant may add to the tenant only as long as it then holds no
 * more than remains free, times its weight (dynamic thresholds, Choudhury and Hahne 1998). One tenant alone gets half,
 * two get a third each, and something always remains for the next. Operators of the site are bound only by the limits.
 *
 * Each replica checks its own requests before they enter the log, so requests at several replicas at the same moment
 * can exceed a share together.
 */
import { INTERNAL_VIPS_MAX, MEMBERS_MAX, POOLS_MAX, VIPS_MAX } from "../../state/apply/limits.js";
import { CHECKS_MAX, checksOf } from "../../state/apply/regions.js";
import type { ApplyObject } from "../../state/commands/commands.js";
import type { AnyStoredObject, ObjectKind, ObjectSpec } from "../../state/objects.js";
import type { StateMachine } from "../../state/state-machine.js";
import { ruleRows } from "../../state/vip-map.js";
import type { RequestProblem } from "../objects/request-problems.js";

type Facts = Pick<StateMachine, "muxes" | "object" | "objects" | "tenantWeight">;

/** Rules that a MUX holds by default, for a site in which none is live. */
const RULES_DEFAULT = 65_536;
/** Security groups fill no table of the whole site, but the memory of the Managers. */
const GROUPS_MAX = 32_768;
const GROUP_RULES_MAX = 262_144;

interface Resource {
  readonly noun: string;
  readonly kind: ObjectKind;
  readonly limit: (state: Facts) => number;
  /** Amount that an object of `kind` takes. */
  readonly amount: (spec: ObjectSpec["spec"]) => number;
}

const resource = <Kind extends ObjectKind>(
  noun: string,
  kind: Kind,
  limit: Resource["limit"],
  amount: (spec: Extract<ObjectSpec, { kind: Kind }>["spec"]) => number,
): Resource => ({ noun, kind, limit, amount: amount as Resource["amount"] });

function rulesMax(state: Facts): number {
  const live = state.muxes().filter((mux) => mux.state === "live");
  return live.length === 0 ? RULES_DEFAULT : Math.min(...live.map(({ capacity }) => capacity.rules));
}

const one = (): number => 1;
const RESOURCES: readonly Resource[] = [
  resource("VIPs", "Vip", () => VIPS_MAX, one),
  resource(
    "internal VIPs",
    "Vip",
    () => INTERNAL_VIPS_MAX,
    ({ scope }) => Number(scope === "internal"),
  ),
  resource("rules", "Vip", rulesMax, ruleRows),
  resource("pools", "BackendPool", () => POOLS_MAX, one),
  resource(
    "members",
    "BackendPool",
    () => MEMBERS_MAX,
    ({ members }) => members.length,
  ),
  resource("security groups", "SecurityGroup", () => GROUPS_MAX, one),
  resource(
    "rules of security groups",
    "SecurityGroup",
    () => GROUP_RULES_MAX,
    ({ rules }) => rules.length,
  ),
  resource("checks of endpoints", "GlobalEndpoint", () => CHECKS_MAX, checksOf),
];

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
      const share = Math.max(0, Math.floor(((shared.limit(this.#state) - others) * weight) / (weight + 1)));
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
    return sum(ofKind.map(({ ref, object }) => shared.amount(object.spec) - amountOf(shared, this.#state.object(ref))));
  }
}

const amountOf = ({ amount }: Resource, stored: AnyStoredObject | null): number =>
  stored === null ? 0 : amount(stored.spec);
const sum = (amounts: readonly number[]): number => amounts.reduce((total, amount) => total + amount, 0);
