/** [pure] A pod, reduced to the fields that the controller uses. All pods of the cluster are kept in this form. */
import { type AddressFamily, familyOf, parseIpAddress } from "../../lib/core/address.js";
import type { Labels } from "../../lib/objects/label-selector.js";
import type { Resource } from "../api/reflector.js";

export interface Pod {
  readonly namespace: string;
  readonly name: string;
  readonly uid: string;
  /** Identifies the pod to its node's agent. It equals `uid`, except for a static pod. */
  readonly identity: string;
  /** Creation time in RFC 3339, which sorts as text. */
  readonly createdAt: string;
  readonly isTerminating: boolean;
  readonly node: string | null;
  readonly labels: Labels;
  readonly addresses: Readonly<Partial<Record<AddressFamily, string>>>;
  readonly isHostNetwork: boolean;
  /** Null: the pod does not have the controller's readiness gate. */
  readonly gate: Gate | null;
}

interface Gate {
  readonly isOpen: boolean;
  /** True if the pod is ready, or waits only for Ananta's readiness gates. */
  readonly isOtherwiseReady: boolean;
}

export interface RawPod extends Resource {
  readonly spec: {
    readonly nodeName?: string;
    readonly hostNetwork?: boolean;
    readonly readinessGates?: readonly { readonly conditionType: string }[];
  };
  readonly status?: {
    readonly phase?: string;
    readonly startTime?: string;
    readonly podIPs?: readonly { readonly ip: string }[];
    readonly conditions?: readonly { readonly type: string; readonly status: string; readonly reason?: string }[];
  };
}

const GATE_NAME = "/in-force";
/** The API server has only a mirror of a static pod. This annotation is the UID under which the kubelet runs it. */
const MIRROR = "kubernetes.io/config.mirror";

/** Type of the readiness gate's condition: "ananta/in-force" for the class "ananta". */
export const gateType = (loadBalancerClass: string): string => loadBalancerClass.replace("/", ".") + GATE_NAME;

/** Returns null for a pod that has ended: its address may be reused. `gate` is the readiness gate's condition type. */
export function readPod(raw: RawPod, gate: string): Pod | null {
  const { metadata, spec, status = {} } = raw;
  if (status.phase === "Succeeded" || status.phase === "Failed") return null;
  const { namespace = "", name, uid, labels = {}, annotations } = metadata;
  const addresses: Partial<Record<AddressFamily, string>> = {};
  for (const address of (status.podIPs ?? []).flatMap(({ ip }) => parseIpAddress(ip) ?? []))
    addresses[familyOf(address)] = address;
  // Anyone who creates pods can forge the annotation. The kubelet writes a status only to a genuine mirror pod.
  const mirrored = status.startTime === undefined ? undefined : annotations?.[MIRROR];
  return {
    namespace,
    name,
    uid,
    identity: /^[0-9a-f]{32}$/.exec(mirrored ?? "")?.[0] ?? uid,
    createdAt: metadata.creationTimestamp,
    isTerminating: metadata.deletionTimestamp !== undefined,
    node: spec.nodeName ?? null,
    labels,
    addresses,
    isHostNetwork: spec.hostNetwork === true,
    gate: gateOf(raw, gate),
  };
}

function gateOf({ metadata, spec, status }: RawPod, own: string): Gate | null {
  const gates = (spec.readinessGates ?? []).map(({ conditionType }) => conditionType);
  if (!gates.includes(own)) return null;
  const conditionOf = (wanted: string) => status?.conditions?.find(({ type }) => type === wanted);
  const holds = (type: string): boolean => conditionOf(type)?.status === "True";
  // The kubelet gives this reason when the containers are ready. `ContainersReady` would stay true on a lost node.
  const waitsForGates = conditionOf("Ready")?.reason === "ReadinessGatesNotReady";
  // Gates of other Ananta classes are ignored, or the controllers of two classes would wait for each other.
  const othersAreOpen = gates.every((type) => type.endsWith(GATE_NAME) || holds(type));
  return {
    isOpen: holds(own),
    isOtherwiseReady: metadata.deletionTimestamp === undefined && (holds("Ready") || (waitsForGates && othersAreOpen)),
  };
}

export const selects = (selector: Labels, { labels }: Pod): boolean =>
  Object.entries(selector).every(([key, value]) => labels[key] === value);
