/** [pure] Services, EndpointSlices and Nodes, reduced to the fields that the controller uses. */
import { type AddressFamily, familyOf, parseIpAddress } from "../../lib/core/address.js";
import { keyOf, type Resource } from "../api/reflector.js";

/** Annotations of a Service. docs/kubernetes.md explains them. */
export const ANNOTATIONS = {
  addresses: "ananta/addresses",
  addressPool: "ananta/address-pool",
  sharingKey: "ananta/sharing-key",
  ipMode: "ananta/ip-mode",
} as const;

const SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges";
const EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers";
const LEAVING = "ToBeDeletedByClusterAutoscaler";
export const SERVICE_NAME = "kubernetes.io/service-name";

export interface ServicePort {
  readonly protocol: "TCP" | "UDP" | "SCTP";
  readonly port: number;
  /** Null with `allocateLoadBalancerNodePorts: false`. */
  readonly nodePort: number | null;
}

export interface Ingress {
  readonly ip?: string;
  readonly ipMode?: string;
  readonly ports?: readonly { readonly port: number; readonly protocol: string; readonly error?: string }[];
}

export interface Condition {
  readonly type: string;
  readonly status: string;
  readonly reason: string;
  readonly message: string;
  readonly lastTransitionTime: string;
}

export interface Service {
  /** "namespace/name". */
  readonly key: string;
  readonly namespace: string;
  readonly name: string;
  readonly uid: string;
  readonly resourceVersion: string;
  /** Time in RFC 3339, which sorts as text. */
  readonly createdAt: string;
  /** True for the type LoadBalancer, until the Service is being deleted. */
  readonly wantsLoadBalancer: boolean;
  readonly loadBalancerClass: string | null;
  /** The primary family comes first. */
  readonly families: readonly AddressFamily[];
  readonly ports: readonly ServicePort[];
  /** True for `externalTrafficPolicy: Local`. */
  readonly isLocal: boolean;
  readonly healthCheckNodePort: number | null;
  readonly hasAffinity: boolean;
  /** Prefixes of the clients that may connect, as written; empty: all may. */
  readonly sourceRanges: readonly string[];
  /** Requested addresses, as written. */
  readonly addresses: readonly string[];
  readonly addressPool: string | null;
  readonly sharingKey: string | null;
  /** As written. */
  readonly ipMode: string;
  readonly finalizers: readonly string[];
  readonly ingress: readonly Ingress[];
  readonly conditions: readonly Condition[];
}

export interface RawService extends Resource {
  readonly spec: {
    readonly type?: string;
    readonly loadBalancerClass?: string;
    readonly loadBalancerIP?: string;
    readonly loadBalancerSourceRanges?: readonly string[];
    readonly ipFamilies?: readonly string[];
    readonly ports?: readonly (Omit<ServicePort, "nodePort"> & { readonly nodePort?: number })[];
    readonly externalTrafficPolicy?: string;
    readonly healthCheckNodePort?: number;
    readonly sessionAffinity?: string;
  };
  readonly status?: {
    readonly loadBalancer?: { readonly ingress?: readonly Ingress[] };
    readonly conditions?: readonly Condition[];
  };
}

const familyNamed = (name: string): AddressFamily => (name === "IPv6" ? "ipv6" : "ipv4");
const listIn = (text = ""): readonly string[] => text.split(",").flatMap((item) => item.trim() || []);

export function readService({ metadata, spec, status }: RawService): Service {
  const { namespace = "", name, uid, resourceVersion, annotations = {} } = metadata;
  return {
    key: keyOf(metadata),
    namespace,
    name,
    uid,
    resourceVersion,
    createdAt: metadata.creationTimestamp,
    wantsLoadBalancer: spec.type === "LoadBalancer" && metadata.deletionTimestamp === undefined,
    loadBalancerClass: spec.loadBalancerClass ?? null,
    families: (spec.ipFamilies ?? []).map(familyNamed),
    ports: (spec.ports ?? []).map(({ protocol, port, nodePort = null }) => ({ protocol, port, nodePort })),
    isLocal: spec.externalTrafficPolicy === "Local",
    healthCheckNodePort: spec.healthCheckNodePort ?? null,
    hasAffinity: spec.sessionAffinity === "ClientIP",
    sourceRanges: listIn(spec.loadBalancerSourceRanges?.join() || annotations[SOURCE_RANGES]),
    addresses: listIn(annotations[ANNOTATIONS.addresses] || spec.loadBalancerIP),
    addressPool: annotations[ANNOTATIONS.addressPool] || null,
    sharingKey: annotations[ANNOTATIONS.sharingKey] || null,
    ipMode: annotations[ANNOTATIONS.ipMode] ?? "VIP",
    finalizers: metadata.finalizers ?? [],
    ingress: status?.loadBalancer?.ingress ?? [],
    conditions: status?.conditions ?? [],
  };
}

/** An endpoint that serves. */
export interface Endpoint {
  readonly address: string;
  readonly node: string | null;
  /** False: it terminates, and should get connections only if no endpoint is ready. */
  readonly isReady: boolean;
}

export interface Slice {
  /** Key of the Service. */
  readonly service: string;
  readonly family: AddressFamily;
  readonly endpoints: readonly Endpoint[];
}

export interface RawSlice extends Resource {
  readonly addressType: string;
  readonly endpoints?:
    | readonly {
        readonly addresses: readonly string[];
        readonly nodeName?: string;
        readonly conditions?: { readonly ready?: boolean; readonly serving?: boolean; readonly terminating?: boolean };
      }[]
    | null;
}

export function readSlice({ metadata, addressType, endpoints }: RawSlice): Slice | null {
  const name = metadata.labels?.[SERVICE_NAME];
  if (name === undefined || addressType === "FQDN") return null;
  return {
    service: keyOf({ ...metadata, name }),
    family: familyNamed(addressType),
    endpoints: (endpoints ?? []).flatMap(({ addresses: [address = ""], nodeName = null, conditions }) => {
      const { ready = true, serving = true, terminating = false } = conditions ?? {};
      return ready || (serving && terminating) ? [{ address, node: nodeName, isReady: ready }] : [];
    }),
  };
}

/** A node that takes traffic of load balancers. */
export interface Node {
  readonly name: string;
  readonly addresses: Readonly<Partial<Record<AddressFamily, string>>>;
}

export interface RawNode extends Resource {
  readonly spec?: { readonly taints?: readonly { readonly key: string }[] };
  readonly status?: { readonly addresses?: readonly { readonly type: string; readonly address: string }[] };
}

/**
 * Returns null for an excluded node. Whether a node is ready does not count (KEP-3458): it is not when it loses the API
 * server, and still serves then. The probes decide.
 */
export function readNode({ metadata, spec, status }: RawNode): Node | null {
  const isExcluded = (metadata.labels?.[EXCLUDED] ?? "false") !== "false";
  if (isExcluded || spec?.taints?.some(({ key }) => key === LEAVING) === true) return null;
  const addresses: Partial<Record<AddressFamily, string>> = {};
  for (const wanted of ["InternalIP", "ExternalIP"]) {
    for (const { type, address } of status?.addresses ?? []) {
      const parsed = type === wanted ? parseIpAddress(address) : null;
      if (parsed !== null) addresses[familyOf(parsed)] ??= parsed;
    }
  }
  return { name: metadata.name, addresses };
}
