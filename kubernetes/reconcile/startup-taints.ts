/**
 * Removes the startup taint of a node when its agent is ready. Until then nothing holds back the outbound connections
 * of its pods, so they would use the node's address instead of their egress address.
 */
import type { KubernetesApi } from "../api/api.js";
import { Reflector, type Resource, runAll } from "../api/reflector.js";
import { WriteQueue } from "../api/write-queue.js";
import type { ControllerEnv } from "../pause.js";
import type { RawPod } from "../translate/pod.js";

export const STARTUP_TAINT = "ananta/agent-not-ready";
const AGENTS = "app.kubernetes.io/name=ananta,app.kubernetes.io/component=agent";

interface RawNode extends Resource {
  readonly spec: { readonly taints?: readonly { readonly key: string }[] };
}

interface TaintedNode {
  readonly name: string;
  readonly createdAt: string;
  /** Removes the taint, unless the node has changed since it was read. */
  readonly patch: object;
}

interface ReadyAgent {
  readonly node: string | undefined;
  readonly createdAt: string;
}

function readNode({ metadata, spec: { taints = [] } }: RawNode): TaintedNode | null {
  const others = taints.filter(({ key }) => key !== STARTUP_TAINT);
  if (others.length === taints.length) return null;
  const { name, creationTimestamp: createdAt, resourceVersion } = metadata;
  return { name, createdAt, patch: { metadata: { resourceVersion }, spec: { taints: others } } };
}

function readAgent({ metadata, spec, status }: RawPod): ReadyAgent | null {
  const isReady = status?.conditions?.some(({ type, status: value }) => type === "Ready" && value === "True") === true;
  if (!isReady || metadata.deletionTimestamp !== undefined) return null;
  return { node: spec.nodeName, createdAt: metadata.creationTimestamp };
}

/** Runs until the signal ends it. `namespace` has the pods of the agents. */
export function removeStartupTaints(
  env: ControllerEnv,
  api: KubernetesApi,
  namespace: string,
  signal: AbortSignal,
): Promise<void> {
  const queue = new WriteQueue(env, "cannot remove the startup taint of a node", signal);
  const review = (name: string | undefined): void => {
    const node = name === undefined ? undefined : nodes.items.get(name);
    if (node === undefined) return;
    // An agent pod that is older than the node belongs to a former node with the same name.
    const hasAgent = [...agents.items.values()].some(
      (agent) => agent.node === name && agent.createdAt >= node.createdAt,
    );
    queue.set(node.name, hasAgent ? () => api.request("PATCH", `/api/v1/nodes/${node.name}`, node.patch) : null);
  };
  const nodes: Reflector<RawNode, TaintedNode> = new Reflector(env, api, {
    path: "/api/v1/nodes",
    read: readNode,
    changed: (_, node) => review(node?.name),
  });
  const agents: Reflector<RawPod, ReadyAgent> = new Reflector(env, api, {
    path: `/api/v1/namespaces/${namespace}/pods`,
    selectors: { labelSelector: AGENTS },
    read: readAgent,
    changed: (before, after) => review((after ?? before)?.node),
  });
  return runAll([nodes, agents], signal, () => undefined);
}
