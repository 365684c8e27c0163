/**
 * [pure] Decides which pods use which egress address. The controller makes pools of the result, and each node a roster.
 * A node *holds* a pod's connections: it blocks them until the pod has SNAT ports. Both sides use this one function, so
 * a node holds exactly the connections that a Vip will serve.
 *
 * A *rule* is an EgressAddress, or a Service that asks for egress, in one family. Among the rules of a pod, hosts take
 * the one with the longest prefix for a destination. Then Services come before EgressAddresses, and older before newer.
 *
 * Connections to a ClusterIP need no exception: what kube-proxy has translated stays in the node's network stack.
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { PRIORITY_MAX } from "../../lib/core/destinations.js";
import type { Labels } from "../../lib/objects/label-selector.js";
import type { Pod } from "../translate/pod.js";
import type { Service } from "../translate/resources.js";
import { matches, type Selector } from "../translate/selectors.js";
import { containedIn, EVERYTHING, familyOfPrefix, merged, overlapping, sorted } from "./prefixes.js";
import type { EgressSpec, NodeNetworks } from "./resources.js";

export type EgressService = Pick<Service, "key" | "namespace" | "createdAt" | "families" | "selector">;

export interface PolicyInput {
  readonly addresses: readonly EgressSpec[];
  readonly services: readonly EgressService[];
  /** Labels of each namespace, by its name. */
  readonly namespaces: ReadonlyMap<string, Labels>;
  /** Networks of each node, by its name. */
  readonly nodes: ReadonlyMap<string, NodeNetworks>;
  /** Pod networks from the settings, besides the nodes' `spec.podCIDRs`. */
  readonly podNetworks: readonly string[];
  /** Further destinations that pods reach as if there were no rules. */
  readonly internalNetworks: readonly string[];
  /** Namespace of Ananta's own pods. No rule selects them: a held controller could not ask the Managers for ports. */
  readonly namespace: string;
}

export interface Rule {
  /** Name of the EgressAddress, or "namespace/name" of the Service. */
  readonly key: string;
  readonly family: AddressFamily;
  /** Prefixes of the family; at least one. */
  readonly destinations: readonly string[];
  /** Prefixes excluded from `destinations`, including the cluster's internal networks. */
  readonly except: readonly string[];
  readonly priority: number;
}

interface Selecting extends Rule {
  readonly podSelector: Selector;
  /** Equal for rules with equal destinations and exceptions. */
  readonly scope: string;
  selectsNamespace(name: string, labels: Labels): boolean;
}

export interface Policy {
  readonly rules: readonly Rule[];
  /** Prefixes that no rule covers: the cluster's own. */
  readonly internal: readonly string[];
  /** The nodes' addresses as prefixes, for agents to find pod networks in routes. Null: `podNetworks` is set. */
  readonly nodes: readonly string[] | null;
  /** True for an address of the node's known pod networks. Null: the node is not known. */
  isOnNode(node: string | null, address: string): boolean | null;
  /**
   * Returns the pod's rules. Of rules with the same destinations and exceptions, only the first is kept. Null: the
   * pod's namespace is not known yet.
   */
  rulesOf(pod: Pick<Pod, "namespace" | "labels" | "isHostNetwork">): readonly Rule[] | null;
}

const APPLICATION = "app.kubernetes.io/name";

export const FAMILIES = ["ipv4", "ipv6"] as const;

const oldestFirst = <Item>(items: readonly Item[], rankOf: (item: Item) => string): readonly Item[] =>
  [...items].sort((a, b) => (rankOf(a) < rankOf(b) ? -1 : 1));

export function policyOf(input: PolicyInput): Policy {
  const nodes = [...input.nodes.values()];
  const podNetworks = merged([...input.podNetworks, ...nodes.flatMap((node) => node.podNetworks)]);
  const internal = merged([...podNetworks, ...input.internalNetworks, ...nodes.flatMap((node) => node.addresses)]);
  const byNode = new Map<string | null, (address: string) => boolean>(
    [...input.nodes].map(([name, node]) => [name, containedIn([...input.podNetworks, ...node.podNetworks])]),
  );
  const scopeOf = (family: AddressFamily, destinations: readonly string[], own: readonly string[]) => {
    const except = overlapping(merged([...internal, ...own]), destinations);
    return { family, destinations, except, scope: `${destinations.join()} ${except.join()}` };
  };
  const ofServices = oldestFirst(input.services, ({ createdAt, key }) => `${createdAt} ${key}`).flatMap((service) =>
    service.families.map((family): Selecting => ({
      ...scopeOf(family, [EVERYTHING[family]], []),
      key: service.key,
      priority: PRIORITY_MAX, // all Services have the same scope, so only one applies to a pod
      podSelector: { matchLabels: service.selector ?? {} },
      selectsNamespace: (name) => name === service.namespace,
    })),
  );
  const present = input.addresses.filter(({ isDeleting }) => !isDeleting);
  const ofAddresses = oldestFirst(present, ({ createdAt, name }) => `${createdAt} ${name}`).flatMap((spec, rank) =>
    [...destinationsOf(spec, podNetworks)].map(([family, destinations]): Selecting => ({
      ...scopeOf(family, destinations, spec.except),
      key: spec.name,
      priority: PRIORITY_MAX - 1 - rank,
      podSelector: spec.podSelector,
      selectsNamespace: (_, labels) => matches(spec.namespaceSelector, labels),
    })),
  );
  const rules = [...ofServices, ...ofAddresses];
  const byNamespace = new Map(
    [...input.namespaces].map(([name, labels]) => [name, rules.filter((rule) => rule.selectsNamespace(name, labels))]),
  );
  return {
    rules,
    internal,
    nodes: input.podNetworks.length > 0 ? null : merged(nodes.flatMap((node) => node.addresses)),
    isOnNode: (node, address) => byNode.get(node)?.(address) ?? null,
    rulesOf: ({ namespace, labels, isHostNetwork }) => {
      if (isHostNetwork || (namespace === input.namespace && labels[APPLICATION] === "ananta")) return [];
      const selecting = byNamespace.get(namespace)?.filter(({ podSelector }) => matches(podSelector, labels));
      return selecting?.filter((rule) => selecting.find(({ scope }) => scope === rule.scope) === rule) ?? null;
    },
  };
}

/** Families of an EgressAddress, each with its destinations. */
function destinationsOf(spec: EgressSpec, podNetworks: readonly string[]): Map<AddressFamily, readonly string[]> {
  const isOpen = spec.destinations.length === 0;
  const all = isOpen ? Object.values(EVERYTHING) : sorted(spec.destinations);
  const families = spec.families ?? (isOpen ? podNetworks : all).map(familyOfPrefix);
  // While no pod network is known, the resource still gets an address, and its status says what is missing.
  const wanted = FAMILIES.filter((family) => (families.length === 0 ? family === "ipv4" : families.includes(family)));
  const lists = wanted.map((family) => [family, all.filter((prefix) => familyOfPrefix(prefix) === family)] as const);
  return new Map(lists.filter(([, prefixes]) => prefixes.length > 0));
}
