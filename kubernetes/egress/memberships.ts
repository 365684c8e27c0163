/** The pods of each rule, as a BackendPool. A change of one pod costs only the pools of its own rules. */
import type { ApiObject } from "../../lib/client/index.js";
import type { AddressFamily } from "../../lib/core/address.js";
import type { PodView } from "../reconcile/pod-view.js";
import type { Outbound } from "../translate/frontend.js";
import { GROUP_LABEL, groupOf, metadataOf, nameOf, type Owner } from "../translate/owner.js";
import { PODS_LABEL } from "../translate/pod-backends.js";
import type { Pod } from "../translate/pod.js";
import type { Policy, Rule } from "./policy.js";
import type { EgressView } from "./view.js";

/** All EgressAddresses are one group. The name of a group of Services ends in a hash, so none has this one. */
export const EGRESS_GROUP = "egress";
/** Label of the objects of an EgressAddress, for people: its name, as far as a label can hold it. */
const NAME_LABEL = "ananta/egress-address";

/** No rule of a Vip leads to these pools, so their Maglev tables can be small. */
const PLANNED_MEMBERS = 1;

export interface Membership {
  readonly pool: ApiObject;
  readonly pods: readonly Pod[];
  /** A member whose address is in no known pod network. */
  readonly stray: Pod | null;
}

export const poolNameOf = (owner: Owner, key: string, family: AddressFamily): string =>
  nameOf(owner, `egress/${key}`, family, "pool");

export const labelsOf = (name: string): Readonly<Record<string, string>> => ({
  [GROUP_LABEL]: EGRESS_GROUP,
  [NAME_LABEL]: name.slice(0, 63).replace(/[.-]+$/, ""),
});

export class Memberships {
  readonly #owner: Owner;
  readonly #view: EgressView;
  readonly #pods: PodView;
  /** Policy by which `#selected` was made; null: it is out of date, and so are all groups with rules. */
  #policy: Policy | null = null;
  readonly #selected = new Map<Rule, Set<Pod>>();
  readonly #made = new Map<Rule, Membership>();

  /** Calls `changed` with the group of each rule that a changed pod has, or had. */
  constructor(owner: Owner, view: EgressView, pods: PodView, changed: (group: string) => void) {
    this.#owner = owner;
    this.#view = view;
    this.#pods = pods;
    pods.subscribe((before, after) => {
      const rules = [...this.#rulesOf(before), ...this.#rulesOf(after)];
      if (before !== null) for (const rule of rules) this.#selected.get(rule)?.delete(before);
      if (after !== null) this.#add(after);
      for (const rule of rules) {
        this.#made.delete(rule);
        const service = view.service(rule.key);
        changed(service === null ? EGRESS_GROUP : groupOf(owner, service));
      }
    });
  }

  /** Call this when the view has changed. Returns the groups to mark. */
  outdate(): readonly string[] {
    this.#policy = null;
    return [EGRESS_GROUP, ...this.#view.services.map((service) => groupOf(this.#owner, service))];
  }

  /** `rule` is one of the view's present policy. */
  of(rule: Rule): Membership {
    const policy = this.#policy ?? this.#selectAll();
    const made = this.#made.get(rule) ?? this.#make(rule, policy);
    this.#made.set(rule, made);
    return made;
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

  #selectAll(): Policy {
    const policy = (this.#policy = this.#view.policy);
    this.#selected.clear();
    this.#made.clear();
    for (const rule of policy.rules) this.#selected.set(rule, new Set());
    for (const pod of this.#pods.pods.values()) this.#add(pod);
    return policy;
  }

  #add(pod: Pod): void {
    for (const rule of this.#rulesOf(pod)) this.#selected.get(rule)?.add(pod);
  }

  #rulesOf(pod: Pod | null): readonly Rule[] {
    if (pod === null) return [];
    return (this.#policy?.rulesOf(pod) ?? []).filter(({ family }) => pod.addresses[family] !== undefined);
  }

  #make(rule: Rule, { isInPodNetwork }: Policy): Membership {
    const { key, family } = rule;
    // A pod that terminates may have left its address to a new one.
    const newest = new Map<string, Pod>();
    for (const pod of this.#selected.get(rule) ?? []) {
      const dip = pod.addresses[family] ?? "";
      const other = newest.get(dip);
      if (other === undefined || rankOf(other) < rankOf(pod)) newest.set(dip, pod);
    }
    const byDip = [...newest].sort(([a], [b]) => (a < b ? -1 : 1));
    const service = this.#view.service(key);
    const labels =
      service === null ? { ...labelsOf(key), [PODS_LABEL]: "" } : { "ananta/namespace": service.namespace };
    const members = byDip.map(([dip, { identity }]) => ({ dip, identity }));
    return {
      pool: {
        metadata: metadataOf(this.#owner, poolNameOf(this.#owner, key, family), labels),
        backendPool: { members, maxMembers: PLANNED_MEMBERS },
      },
      pods: byDip.map(([, pod]) => pod),
      stray: byDip.find(([dip]) => !isInPodNetwork(dip))?.[1] ?? null,
    };
  }
}

const rankOf = ({ isTerminating, createdAt, uid }: Pod): string => `${isTerminating ? 0 : 1} ${createdAt} ${uid}`;
