/** [pure] Nodes and Ananta's own pods, as far as the keeper needs them. */
import type { Resource } from "../api/reflector.js";

interface WithConditions {
  readonly conditions?: readonly { readonly type: string; readonly status: string; readonly message?: string }[];
}

export interface OwnPod extends Resource {
  readonly spec: { readonly nodeName?: string };
  readonly status?: WithConditions & { readonly phase?: string };
}

export interface RawNode extends Resource {
  readonly status?: WithConditions;
}

export interface ClusterNode {
  readonly name: string;
  readonly uid: string;
  readonly isReady: boolean;
}

/** All nodes by their names. */
export type Nodes = ReadonlyMap<string, ClusterNode>;

export const NODES = "/api/v1/nodes";

const isReady = ({ status }: OwnPod | RawNode): boolean =>
  (status?.conditions ?? []).some((condition) => condition.type === "Ready" && condition.status === "True");

/** True if the kubelet has ended the pod for good, as when it evicts one. */
export const hasEnded = ({ status }: OwnPod): boolean => status?.phase === "Failed" || status?.phase === "Succeeded";

export const readNode = (node: RawNode): ClusterNode => ({
  name: node.metadata.name,
  uid: node.metadata.uid,
  isReady: isReady(node),
});
