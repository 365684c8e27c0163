/** The pods of each egress rule, as a BackendPool. A change of one pod rebuilds only the pools of its own rules. */
import type { ApiObject } from "../../lib/client/index.js";
import type { AddressFamily } from "../../lib/core/address.js";
import { isEqual } from "../../lib/core/equal.js";
import type { Outbound } from "../translate/frontend.js";
import {
  GROUP_LABEL,
  groupLabels,
  groupOf,
  type Owner,
  metadataOf,
  poolMetadata,
  shortNameOf,
} from "../translate/owner.js";
import type { Problem } from "../translate/placement.js";
import type { Pod } from "../translate/pod.js";
import type { EarlyAddresses } from "./early-addresses.js";
import { FAMILIES, type Policy, type Rule } from "./policy.js";
import type { EgressView } from "./view.js";

/** The one group of all EgressAddresses. It cannot collide with a group of Services, whose name ends in a hash. */
export const EGRESS_GROUP = "egress";
/** Informational label on the objects of an EgressAddress: its name, cut to the length of a label. */
const NAME_LABEL = "ananta/egress-address";

/** `maxMembers` of these pools. They get no inbound traffic, so their Maglev tables can be small. */
const PLANNED_MEMBERS = 1;

export interface Membership {
  readonly pool: ApiObject;
  readonly pods: readonly Pod[];
}

export const labelsOf = (name: string): Readonly<Record<string, string>> => ({
  [GROUP_LABEL]: EGRESS_GROUP,
  [NAME_LABEL]: name.slice(0, 63).replace(/[.-]+$/, ""),
});

function metadataFor(owner: Owner, view: EgressView, { key, family }: Rule) {
  const service = view.service(key);
  const parts = [`egress/${key}`, family, "pool"] as const;
  // The short name's weak hash is safe: only administrators create EgressAddresses. A rollback to 0.4.0 needs the name.
  if (service === null) return metadataOf(owner, shortNameOf(owner, ...parts), labelsOf(key));
  return poolMetadata(owner, groupLabels(owner, service), ...parts);
}

export const poolNameOf = (owner: Owner, view: EgressView, rule: Rule): string => metadataFor(owner, view, rule).name;

export class Memberships {
  readonly #owner: Owner;
  readonly #view: EgressView;
  readonly #pods: EarlyAddresses;
  /** Policy from which `#selected` was computed; null: it is out of date, and so are all groups with rules. */
  #policy: Policy | null = null;
  readonly #selected = new Map<Rule, Set<Pod>>();
  readonly #cache = new Map<Rule, Membership>();
  /**
   * A problem for each pod outside the configured pod networks, by UID. Pods without a rule count too: they show that
   * connections of the next selected pod will not be held, and connections to them would get a VIP as their source.
   */
  readonly #networkProblems = { ipv4: new Map<string, Problem>(), ipv6: new Map<string, Problem>() };
  /** Groups of the Services with a rule, as `outdate` last saw them. */
  #groups: readonly string[] = [];

  /** Calls `changed` with the group of each rule that a changed pod has, or had. */
  constructor(owner: Owner, view: EgressView, pods: EarlyAddresses, changed: (group: string) => void) {
    this.#owner = owner;
    this.#view = view;
    this.#pods = pods;
    pods.subscribe((before, after) => {
      const rules = [...this.#rulesOf(before), ...this.#rulesOf(after)];
      const problems = this.#firstNetworkProblems();
      if (before !== null) for (const rule of rules) this.#selected.get(rule)?.delete(before);
      if (before !== null && before.uid !== after?.uid)
        for (const family of FAMILIES) this.#networkProblems[family].delete(before.uid);
      if (after !== null) this.#add(after);
      for (const rule of rules) this.#cache.delete(rule);
      const concerned = isEqual(problems, this.#firstNetworkProblems()) ? rules : view.policy.rules;
      for (const { key } of concerned) changed(this.groupOf(key));
    });
  }

  /** Call when the view has changed. Returns the groups to reconcile, including those that have lost their rule. */
  outdate(): readonly string[] {
    this.#policy = null;
    const before = this.#groups;
    this.#groups = this.#view.services.map((service) => groupOf(this.#owner, service));
    return [EGRESS_GROUP, ...before, ...this.#groups];
  }

  /** Returns the group of the rules with this key. */
  groupOf(key: string): string {
    const service = this.#view.service(key);
    return service === null ? EGRESS_GROUP : groupOf(this.#owner, service);
  }

  /** Returns a problem if a pod is outside the known pod networks, in a family of the rules with this key. */
  networkProblemOf(key: string): Problem | null {
    const rules = this.#view.policy.rules.filter((rule) => rule.key === key);
    if (rules.length > 0 && this.#policy === null) this.#selectAll();
    const problems = this.#firstNetworkProblems();
    return rules.flatMap(({ family }) => problems[family] ?? [])[0] ?? null;
  }

  /** `rule` must belong to the view's current policy. */
  of(rule: Rule): Membership {
    if (this.#policy === null) this.#selectAll();
    return this.#cache.getOrInsertComputed(rule, () => this.#make(rule));
  }

  /** Outbound part of the Vip of these Services or this EgressAddress; null: they have no rule in the family. */
  outboundOf(keys: readonly string[], family: AddressFamily): Outbound | null {
    const rules = this.#view.policy.rules.filter((rule) => rule.family === family && keys.includes(rule.key));
    const [first] = rules;
    if (first === undefined) return null;
    const pools = rules.map((rule) => this.of(rule).pool);
    const { destinations, except, priority } = first;
    const names = pools.map(({ metadata }) => metadata?.name ?? "");
    return { pools, outbound: { pools: names, destinations: [...destinations], except: [...except], priority } };
  }

  #selectAll(): void {
    const policy = (this.#policy = this.#view.policy);
    this.#selected.clear();
    this.#cache.clear();
    for (const family of FAMILIES) this.#networkProblems[family].clear();
    for (const rule of policy.rules) this.#selected.set(rule, new Set());
    for (const pod of this.#pods.pods) this.#add(pod);
  }

  #add(pod: Pod): void {
    for (const rule of this.#rulesOf(pod)) this.#selected.get(rule)?.add(pod);
    const { uid, node, addresses, isHostNetwork } = pod;
    for (const family of FAMILIES) {
      const address = isHostNetwork ? undefined : addresses[family];
      if (address !== undefined && this.#policy?.nodes === null && this.#policy.isOnNode(node, address) === false) {
        const message = `the pod at ${address} is outside podNetworks and the podCIDRs of node ${node ?? ""}, so new pods are not held; correct podNetworks`;
        this.#networkProblems[family].set(uid, { reason: "UnknownPodNetwork", message });
      } else this.#networkProblems[family].delete(uid);
    }
  }

  #firstNetworkProblems(): Readonly<Record<AddressFamily, Problem | undefined>> {
    const [[ipv4], [ipv6]] = [this.#networkProblems.ipv4.values(), this.#networkProblems.ipv6.values()];
    return { ipv4, ipv6 };
  }

  #rulesOf(pod: Pod | null): readonly Rule[] {
    if (pod === null) return [];
    return (this.#policy?.rulesOf(pod) ?? []).filter(({ family }) => pod.addresses[family] !== undefined);
  }

  #make(rule: Rule): Membership {
    const { family } = rule;
    // A new pod may have reused the address of a terminating one.
    const newest = new Map<string, Pod>();
    for (const pod of this.#selected.get(rule) ?? []) {
      const dip = pod.addresses[family] ?? "";
      const other = newest.get(dip);
      if (other === undefined || rankOf(other) < rankOf(pod)) newest.set(dip, pod);
    }
    const byDip = [...newest].sort(([a], [b]) => (a < b ? -1 : 1));
    const members = byDip.map(([dip, { identity }]) => ({ dip, identity }));
    return {
      pool: {
        metadata: metadataFor(this.#owner, this.#view, rule),
        backendPool: { members, maxMembers: PLANNED_MEMBERS },
      },
      pods: byDip.map(([, pod]) => pod),
    };
  }
}

const rankOf = ({ isTerminating, createdAt, uid }: Pod): string => `${isTerminating ? 0 : 1} ${createdAt} ${uid}`;
