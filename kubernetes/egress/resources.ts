/** [pure] EgressAddresses (`chart/crds/`) and nodes, reduced to the fields that egress depends on. */
import { type AddressFamily, parseIpAddress } from "../../lib/core/address.js";
import { hostPrefix } from "../../lib/core/prefix.js";
import type { Resource } from "../api/reflector.js";
import { type Condition, familyNamed, type RawNode } from "../translate/resources.js";
import type { Selector } from "../translate/selectors.js";

export const API_VERSION = "ananta.dev/v1alpha1";
export const KIND = "EgressAddress";
export const EGRESS_ADDRESSES = `/apis/${API_VERSION}/egressaddresses`;

export interface EgressSpec {
  readonly name: string;
  /** Creation time in RFC 3339, which sorts as text. */
  readonly createdAt: string;
  readonly generation: number;
  readonly isDeleting: boolean;
  readonly namespaceSelector: Selector;
  readonly podSelector: Selector;
  /** Destination prefixes, not validated; empty: all addresses. */
  readonly destinations: readonly string[];
  readonly except: readonly string[];
  /** Requested addresses, as written. */
  readonly addresses: readonly string[];
  readonly addressPool: string | null;
  /** Null: the families follow from the destinations, or else from the pod networks. */
  readonly families: readonly AddressFamily[] | null;
}

export interface EgressStatus {
  readonly addresses: readonly string[];
  readonly pods: number;
  readonly conditions: readonly (Condition & { readonly observedGeneration?: number })[];
}

export interface EgressAddress {
  readonly uid: string;
  readonly resourceVersion: string;
  readonly finalizers: readonly string[];
  readonly spec: EgressSpec;
  readonly status: EgressStatus;
}

export interface RawEgressAddress extends Resource {
  readonly metadata: Resource["metadata"] & { readonly generation?: number };
  readonly spec: Pick<EgressSpec, "namespaceSelector"> &
    Partial<Pick<EgressSpec, "podSelector" | "destinations" | "except" | "addresses" | "addressPool">> & {
      readonly ipFamilies?: readonly string[];
      readonly loadBalancerClass?: string;
    };
  readonly status?: Partial<EgressStatus>;
}

/** Returns null for an EgressAddress of another class. */
export function readEgressAddress(raw: RawEgressAddress, loadBalancerClass: string): EgressAddress | null {
  const { metadata, spec, status } = raw;
  if ((spec.loadBalancerClass ?? "ananta") !== loadBalancerClass) return null;
  const { name, uid, resourceVersion, generation = 1, finalizers = [] } = metadata;
  const { namespaceSelector, podSelector = {}, destinations = [], except = [], addresses = [] } = spec;
  return {
    uid,
    resourceVersion,
    finalizers,
    spec: {
      name,
      createdAt: metadata.creationTimestamp,
      generation,
      isDeleting: metadata.deletionTimestamp !== undefined,
      namespaceSelector,
      podSelector,
      destinations,
      except,
      addresses,
      addressPool: spec.addressPool ?? null,
      families: spec.ipFamilies?.map(familyNamed) ?? null,
    },
    status: { addresses: status?.addresses ?? [], pods: status?.pods ?? 0, conditions: status?.conditions ?? [] },
  };
}

export interface NodeNetworks {
  /** The node's own addresses, as host prefixes. */
  readonly addresses: readonly string[];
  readonly podNetworks: readonly string[];
}

export type RawNodeNetworks = RawNode & { readonly spec?: { readonly podCIDRs?: readonly string[] } };

export const readNodeNetworks = ({ spec, status }: RawNodeNetworks): NodeNetworks => ({
  addresses: (status?.addresses ?? []).flatMap(({ address }) => parseIpAddress(address) ?? []).map(hostPrefix),
  podNetworks: spec?.podCIDRs ?? [],
});
