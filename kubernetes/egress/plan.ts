/** The part of a pass that serves EgressAddresses: a Vip and a pool for each of their rules. */
import type { AddressFamily } from "../../lib/core/address.js";
import { parsePrefix } from "../../lib/core/prefix.js";
import { type Allocations, type Claim, obsoleteOf, problemOf } from "../reconcile/allocation.js";
import { firstProblem } from "../translate/status.js";
import type { SiteView, StoredVip } from "../reconcile/site-view.js";
import type { AddressPools } from "../translate/address-pools.js";
import { metadataOf, nameOf, type Owner } from "../translate/owner.js";
import { formerAddress, place, type Problem, type Requester } from "../translate/placement.js";
import { EGRESS_GROUP, labelsOf, type Memberships, poolNameOf } from "./memberships.js";
import type { Rule } from "./policy.js";
import { type EgressAddress, type EgressSpec, KIND } from "./resources.js";
import type { EgressReport } from "./status-writer.js";
import type { EgressView } from "./view.js";

export interface PlanInput {
  readonly owner: Owner;
  readonly view: EgressView;
  readonly memberships: Memberships;
  readonly site: SiteView;
  /** Returns the reason why the pods of the rules with this key cannot use their egress address, or null. */
  readonly problemOf: (key: string) => Problem | null;
}

export interface EgressPlan {
  readonly claims: readonly Claim[];
  /** Call this after the allocation. The reports are by UID. */
  result(allocationOf: Allocations): {
    readonly reports: ReadonlyMap<string, EgressReport>;
    readonly isSettled: boolean;
  };
}

interface RuleClaim extends Claim {
  /** Reason why the requested address cannot be tried. */
  readonly problem: Problem | null;
  /** Address that the status has now. It stays there if the claim gets no Vip. */
  readonly former: string | undefined;
}

const FIELDS = { addresses: "spec.addresses", addressPool: "spec.addressPool" };
const NO_FAMILY: Problem = { reason: "NoDestination", message: "spec.destinations has no prefix of spec.ipFamilies" };

/** A Vip belongs to the rule whose pool it names. */
const isOf = (vip: StoredVip, pool: string): boolean => vip.uses.includes(`BackendPool/${pool}`);

export function planEgress(input: PlanInput, addressPools: AddressPools): EgressPlan {
  const { owner, view, memberships, site } = input;
  const plans = view.addresses.map((address) => {
    const rules = view.policy.rules.filter(({ key }) => key === address.spec.name);
    const families = rules.map(({ family }) => family);
    return {
      address,
      pools: rules.map((rule) => poolNameOf(owner, view, rule)),
      members: rules.map((rule) => memberships.of(rule)),
      claims: rules.map((rule) => claimOf(input, rule, requesterOf(address, families), addressPools)),
    };
  });
  const wanted = plans.flatMap(({ pools }) => pools);
  const leftOver = () => site.vipsOf(EGRESS_GROUP).filter((vip) => !wanted.some((pool) => isOf(vip, pool)));
  const claims = [...plans.flatMap((plan) => plan.claims), { attempts: [], stored: leftOver }];
  return {
    claims,
    result: (allocationOf) => {
      let isSettled = claims.every((claim) => obsoleteOf(claim, allocationOf(claim)).length === 0);
      const reports = plans.map(({ address: { uid, spec }, members, claims: own }): [string, EgressReport] => {
        // After a refusal the stored Vip serves as before.
        const vips = own.map((claim) =>
          claim.stored().find(({ name }) => name === (allocationOf(claim).accepted?.vipName ?? name)),
        );
        const problems = own.flatMap((claim, at) => claim.problem ?? problemOf(allocationOf(claim), vips[at]) ?? []);
        isSettled &&= problems.length === 0;
        const report = {
          generation: spec.generation,
          addresses: vips.flatMap((vip, at) => vip?.address ?? own[at]?.former ?? []),
          pods: new Set(members.flatMap(({ pods }) => pods)).size,
          problem: firstProblem([
            prefixProblem(spec),
            ...problems,
            own.length === 0 ? NO_FAMILY : input.problemOf(spec.name),
          ]),
        };
        return [uid, report];
      });
      return { reports: new Map(reports), isSettled };
    },
  };
}

/** The API server admits some forms that are ambiguous, such as 010.0.0.0/8. */
function prefixProblem({ destinations, except }: EgressSpec): Problem | null {
  const wrong = [...destinations, ...except].find((text) => parsePrefix(text) === null);
  if (wrong === undefined) return null;
  const message = `"${wrong}" does not count; write it as in 198.51.100.0/24 or 2001:db8::/32`;
  return { reason: "InvalidPrefix", message };
}

const requesterOf = ({ spec, status }: EgressAddress, families: readonly AddressFamily[]): Requester => ({
  namespace: null,
  addresses: spec.addresses,
  addressPool: spec.addressPool,
  families,
  ingress: status.addresses.map((ip) => ({ ip })),
  fields: FIELDS,
});

function claimOf(
  { owner, view, memberships, site }: PlanInput,
  rule: Rule,
  requester: Requester,
  addressPools: AddressPools,
): RuleClaim {
  const { key, family } = rule;
  const pool = poolNameOf(owner, view, rule);
  const stored = () => site.vipsOf(EGRESS_GROUP).filter((vip) => isOf(vip, pool));
  const { candidates, problem } = place(requester, family, {
    stored: stored(),
    pools: addressPools,
    releasedBy: () => [],
    // `KIND` distinguishes this Vip from that of a Service with the same name in the namespace "egress".
    nameFor: ({ address, addressPool }) => nameOf(owner, `egress/${key}`, KIND, family, address, addressPool),
  });
  const { pools = [], outbound = null } = memberships.outboundOf([key], family) ?? {};
  const attempts = candidates.map(({ name, address, addressPool, rank, isFormer }) => ({
    vipName: name,
    objects: [
      ...pools,
      { metadata: metadataOf(owner, name, labelsOf(key)), vip: { address, addressPool, family, outbound } },
    ],
    rank,
    isFormer,
  }));
  return { attempts, stored, problem, former: formerAddress(requester, family) };
}
