/** [pure] Services, EndpointSlices and Nodes, reduced to the fields that the controller uses. */
import { type AddressFamily, familyOf, parseIpAddress } from "../../lib/core/address.js";
import { nearest } from "../../lib/core/nearest.js";
import { AFFINITY_SECONDS } from "../../lib/objects/backend-pool.js";
import type { Labels } from "../../lib/objects/label-selector.js";
import { keyOf, type Resource } from "../api/reflector.js";
import { ignoredFields, type Notice } from "./ignored-fields.js";
import { isIgnored, type OtherRequest, otherRequestOf } from "./other-balancers.js";
import type { Condition, Ingress, RawService } from "./raw-service.js";

export type { Condition, Ingress, RawService };

/** Annotations of a Service. docs/reference/kubernetes.md explains them. */
export const ANNOTATIONS = {
  addresses: "ananta/addresses",
  addressPool: "ananta/address-pool",
  sharingKey: "ananta/sharing-key",
  ipMode: "ananta/ip-mode",
  backends: "ananta/backends",
  egress: "ananta/egress",
  balance: "ananta/balance",
  redispatch: "ananta/redispatch",
  slowStartSeconds: "ananta/slow-start-seconds",
  maxConnections: "ananta/max-connections",
} as const;

const KNOWN: readonly string[] = Object.values(ANNOTATIONS);
const METALLB_PREFIXES = ["metallb.io", "metallb.universe.tf"];
/** MetalLB's annotations that cause no warning. MetalLB itself writes the last one. */
const METALLB_NAMES = ["loadBalancerIPs", "address-pool", "allow-shared-ip", "ip-allocated-from-pool"];

/** True for an annotation that is meant for a load balancer but has no effect, as under "ananta.dev/" or "anatna/". */
function isUnknown(key: string): boolean {
  const [prefix = "", name = ""] = key.split("/");
  if (METALLB_PREFIXES.includes(prefix)) return !METALLB_NAMES.includes(name);
  if (isIgnored(key)) return true;
  const isMistyped = KNOWN.includes(`ananta/${name}`) && nearest(prefix, ["ananta"]) !== null;
  return !KNOWN.includes(key) && (isMistyped || /^ananta(\.[a-z]+)?\//i.test(key));
}

/** Text for the Event about an annotation of `unknownAnnotations`. */
export function unknownText(key: string): string {
  const nameIn = (text: string): string => text.slice(text.indexOf("/") + 1);
  const ofMetalLb = METALLB_PREFIXES.find((prefix) => key.startsWith(`${prefix}/`));
  const meant = isIgnored(key)
    ? null
    : nearest(nameIn(key), ofMetalLb === undefined ? KNOWN.map(nameIn) : METALLB_NAMES);
  return `the annotation ${key} has no effect${meant === null ? "" : `; did you mean ${ofMetalLb ?? "ananta"}/${meant}?`}`;
}

const SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges";
export const EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers";
const LEAVING = "ToBeDeletedByClusterAutoscaler";
export const SERVICE_NAME = "kubernetes.io/service-name";

export interface ServicePort {
  /** "" for the only port of a Service. */
  readonly name: string;
  readonly protocol: "TCP" | "UDP" | "SCTP";
  readonly port: number;
  /** Null with `allocateLoadBalancerNodePorts: false`. */
  readonly nodePort: number | null;
  /** Port on the pods. Null: the endpoints give it, because the target is a name or the Service has no selector. */
  readonly targetPort: number | null;
}

export interface Service {
  /** "namespace/name". */
  readonly key: string;
  readonly namespace: string;
  readonly name: string;
  readonly uid: string;
  readonly resourceVersion: string;
  /** Creation time in RFC 3339, which sorts as text. */
  readonly createdAt: string;
  /** True for the type LoadBalancer, until the Service is being deleted. */
  readonly wantsLoadBalancer: boolean;
  readonly loadBalancerClass: string | null;
  /** The primary family comes first. */
  readonly families: readonly AddressFamily[];
  readonly ports: readonly ServicePort[];
  /** Labels of its pods. Null: others write its EndpointSlices. */
  readonly selector: Labels | null;
  /** True for `externalTrafficPolicy: Local`. */
  readonly isLocal: boolean;
  readonly healthCheckNodePort: number | null;
  /** Timeout of `sessionAffinity: ClientIP`; null: no affinity. */
  readonly affinitySeconds: number | null;
  /** True if one served address family is enough: `ipFamilyPolicy: PreferDualStack`. */
  readonly needsOneFamily: boolean;
  /** Prefixes of the clients that may connect, as written; empty: all may. */
  readonly sourceRanges: readonly string[];
  /** Requested addresses, as written. */
  readonly addresses: readonly string[];
  /** Another load balancer's annotation that is ignored, because the Service has or requests another address. */
  readonly staleRequest: OtherRequest["stale"];
  readonly addressPool: string | null;
  readonly sharingKey: string | null;
  /** Another balancer's sharing key, which allows sharing but does not demand it. Null if `sharingKey` is set. */
  readonly optionalSharingKey: string | null;
  /** Keys of annotations that look like ours or another load balancer's, and have no effect. */
  readonly unknownAnnotations: readonly string[];
  readonly ignoredFields: readonly Notice[];
  /** Value of `ananta/ip-mode`, not validated. */
  readonly ipMode: string;
  /** Value of `ananta/backends`, not validated; null: the controller's setting decides. */
  readonly backends: string | null;
  /** Value of `ananta/egress`, not validated; null: absent. */
  readonly egress: string | null;
  /** Values of the balancing annotations, not validated; "": absent. */
  readonly balancing: Readonly<Record<"balance" | "redispatch" | "slowStartSeconds" | "maxConnections", string>>;
  readonly finalizers: readonly string[];
  readonly ingress: readonly Ingress[];
  readonly conditions: readonly Condition[];
}

export const familyNamed = (name: string): AddressFamily => (name === "IPv6" ? "ipv6" : "ipv4");
const listIn = (text = ""): readonly string[] => text.split(",").flatMap((item) => item.trim() || []);

export function readService(raw: RawService): Service {
  const { metadata, spec, status } = raw;
  const { namespace = "", name, uid, resourceVersion, annotations = {} } = metadata;
  const selector = spec.selector !== undefined && Object.keys(spec.selector).length > 0 ? spec.selector : null;
  const ofMetalLb = (key: string) => annotations[`metallb.io/${key}`] || annotations[`metallb.universe.tf/${key}`];
  const sharingKey = annotations[ANNOTATIONS.sharingKey] || null;
  const annotated = listIn(annotations[ANNOTATIONS.addresses] || ofMetalLb("loadBalancerIPs"));
  const { addresses, ...other } = otherRequestOf(raw, annotated);
  const affinitySeconds = spec.sessionAffinityConfig?.clientIP?.timeoutSeconds ?? AFFINITY_SECONDS.usual;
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
    ports: (spec.ports ?? []).map(({ name = "", protocol, port, nodePort = null, targetPort = port }) => ({
      name,
      protocol,
      port,
      nodePort,
      targetPort: selector !== null && typeof targetPort === "number" ? targetPort : null,
    })),
    selector,
    isLocal: spec.externalTrafficPolicy === "Local",
    healthCheckNodePort: spec.healthCheckNodePort ?? null,
    affinitySeconds: spec.sessionAffinity === "ClientIP" ? affinitySeconds : null,
    needsOneFamily: spec.ipFamilyPolicy === "PreferDualStack",
    sourceRanges: listIn(spec.loadBalancerSourceRanges?.join() || annotations[SOURCE_RANGES]),
    addresses,
    staleRequest: other.stale,
    addressPool: annotations[ANNOTATIONS.addressPool] || ofMetalLb("address-pool") || null,
    sharingKey,
    optionalSharingKey: sharingKey === null ? ofMetalLb("allow-shared-ip") || other.sharingKey : null,
    unknownAnnotations: Object.keys(annotations).filter(isUnknown),
    ignoredFields: ignoredFields(raw, addresses),
    ipMode: annotations[ANNOTATIONS.ipMode] ?? "VIP",
    backends: annotations[ANNOTATIONS.backends] || null,
    egress: annotations[ANNOTATIONS.egress] || null,
    balancing: {
      balance: annotations[ANNOTATIONS.balance] ?? "",
      redispatch: annotations[ANNOTATIONS.redispatch] ?? "",
      slowStartSeconds: annotations[ANNOTATIONS.slowStartSeconds] ?? "",
      maxConnections: annotations[ANNOTATIONS.maxConnections] ?? "",
    },
    finalizers: metadata.finalizers ?? [],
    ingress: status?.loadBalancer?.ingress ?? [],
    conditions: status?.conditions ?? [],
  };
}

/** True if a controller with these settings serves the Service. */
export function isServed({ wantsLoadBalancer, loadBalancerClass }: Service, own: string, isDefault: boolean): boolean {
  return wantsLoadBalancer && (loadBalancerClass === null ? isDefault : loadBalancerClass === own);
}

/** True if the pods that the Service selects are to use its address for outbound connections. */
export const wantsEgress = ({ egress, selector }: Service): boolean => egress === "true" && selector !== null;

export interface Endpoint {
  readonly address: string;
  readonly node: string | null;
  /** UID of its pod; null: the endpoint is not a pod. */
  readonly pod: string | null;
  /** A terminating endpoint still serves, but should get connections only if no endpoint is ready. */
  readonly state: "ready" | "terminating" | "unready";
  /** Its port numbers, by the name of the Service's port. */
  readonly ports: Readonly<Record<string, number>>;
}

export interface Slice {
  /** Key of the Service. */
  readonly service: string;
  readonly family: AddressFamily;
  readonly endpoints: readonly Endpoint[];
}

export interface RawSlice extends Resource {
  readonly addressType: string;
  readonly ports?: readonly { readonly name?: string; readonly port?: number }[] | null;
  readonly endpoints?:
    | readonly {
        readonly addresses: readonly string[];
        readonly nodeName?: string;
        readonly targetRef?: { readonly kind?: string; readonly uid?: string };
        readonly conditions?: { readonly ready?: boolean; readonly serving?: boolean; readonly terminating?: boolean };
      }[]
    | null;
}

/** Leaves out the endpoints that terminate and have stopped serving. */
export function readSlice({ metadata, addressType, ports: given, endpoints }: RawSlice): Slice | null {
  const name = metadata.labels?.[SERVICE_NAME];
  if (name === undefined || addressType === "FQDN") return null;
  const ports = Object.fromEntries((given ?? []).flatMap(({ name = "", port }) => (port ? [[name, port]] : [])));
  return {
    service: keyOf({ ...metadata, name }),
    family: familyNamed(addressType),
    endpoints: (endpoints ?? []).flatMap(({ addresses, nodeName: node = null, targetRef, conditions }): Endpoint[] => {
      const { ready = true, serving = true, terminating = false } = conditions ?? {};
      const address = parseIpAddress(addresses[0] ?? "");
      if (address === null || (terminating && !ready && !serving)) return [];
      const pod = targetRef?.kind === "Pod" ? (targetRef.uid ?? null) : null;
      return [{ address, node, pod, state: ready ? "ready" : terminating ? "terminating" : "unready", ports }];
    }),
  };
}

export interface Node {
  readonly name: string;
  readonly addresses: Readonly<Partial<Record<AddressFamily, string>>>;
  /** True keeps it out of the pools of nodes. */
  readonly isExcluded: boolean;
}

export interface RawNode extends Resource {
  readonly spec?: { readonly taints?: readonly { readonly key: string }[] };
  readonly status?: { readonly addresses?: readonly { readonly type: string; readonly address: string }[] };
}

/**
 * A node's Ready condition is ignored (KEP-3458): a node that loses the API server is not ready, but still serves. The
 * health checks decide.
 */
export function readNode({ metadata, spec, status }: RawNode, usesExcluded = false): Node {
  const isLeaving = spec?.taints?.some(({ key }) => key === LEAVING) === true;
  const isExcluded = isLeaving || (!usesExcluded && (metadata.labels?.[EXCLUDED] ?? "false") !== "false");
  const addresses: Partial<Record<AddressFamily, string>> = {};
  for (const wanted of ["InternalIP", "ExternalIP"]) {
    for (const { type, address } of status?.addresses ?? []) {
      const parsed = type === wanted ? parseIpAddress(address) : null;
      if (parsed !== null) addresses[familyOf(parsed)] ??= parsed;
    }
  }
  return { name: metadata.name, addresses, isExcluded };
}
