/**
 * [pure] Nodes as DIPs. The MUXes choose a node, and its kube-proxy chooses the pod, so kube-proxy handles named target
 * ports and the pod network. With affinity, the MUXes keep a client at its node, and kube-proxy at its pod.
 *
 *     policy Cluster   all Services share one pool of all nodes. The health check asks kube-proxy's /healthz
 *     policy Local     each Service has a pool of the nodes with its endpoints, checked at `healthCheckNodePort`
 *
 * A Service with affinity or with annotations about balancing has its own pool with both policies.
 *
 * Packets go to the node port. Without one they keep the VIP as their destination, which kube-proxy also serves.
 */
import type { ApiObject } from "../../lib/client/index.js";
import type { AddressFamily } from "../../lib/core/address.js";
import type { Cluster } from "./backends.js";
import { hasOwnBalancing, withBalancing } from "./balancing.js";
import type { Backend, Backends } from "./frontend.js";
import { groupLabels, type Owner, poolMetadata } from "./owner.js";
import { type Member, plannedMembers, type PoolSpec, stickyFields } from "./pools.js";
import type { Node, Service } from "./resources.js";

const WEIGHT_MAX = 1_000;

export const dipOf = (node: Node | undefined, family: AddressFamily): string | undefined =>
  node?.isExcluded === false ? node.addresses[family] : undefined;

/** `nodeHealthPort`: port of kube-proxy's /healthz; null: no health check. The result is valid until a node changes. */
export function nodeBackends(
  owner: Owner,
  cluster: Cluster,
  nodeHealthPort: number | null,
  hasStickyClients: boolean,
): Backends {
  const shared: Partial<Record<AddressFamily, ApiObject>> = {};
  const allNodes = (family: AddressFamily): PoolSpec => {
    const members = [...cluster.nodes.values()].flatMap((node) => dipOf(node, family) ?? []).map((dip) => ({ dip }));
    return poolSpec(members, nodeHealthPort);
  };
  const localNodes = (service: Service, family: AddressFamily): PoolSpec =>
    poolSpec(localMembers(cluster, service, family), service.healthCheckNodePort);
  const sharedPool = (family: AddressFamily): ApiObject =>
    (shared[family] ??= { metadata: poolMetadata(owner, {}, `nodes-${family}`), backendPool: allNodes(family) });
  const ownPool = (service: Service, family: AddressFamily): ApiObject => ({
    metadata: poolMetadata(owner, groupLabels(owner, service), service.key, family),
    backendPool: {
      ...withBalancing(service.isLocal ? localNodes(service, family) : allNodes(family), service),
      maxMembers: plannedMembers(service),
      ...stickyFields(service, hasStickyClients),
    },
  });
  return (service, family) => {
    const isSticky = hasStickyClients && service.affinitySeconds !== null;
    const pool =
      service.isLocal || isSticky || hasOwnBalancing(service) ? ownPool(service, family) : sharedPool(family);
    return ({ nodePort }): Backend => ({ pool, backendPort: nodePort });
  };
}

/**
 * A node's weight is its number of ready pods, so that each pod gets an equal share. With affinity all weights are 1,
 * because a change would move the clients that are in no stick table. A node with only terminating pods is a backup. It
 * fails its health check, and gets connections only when no member is up (`allDown: failOpen`).
 */
function localMembers(cluster: Cluster, service: Service, family: AddressFamily): readonly Member[] {
  const readyAt = new Map<string, Set<string>>();
  for (const { address, node, state } of cluster.endpointsOf(service, family)) {
    const dip = node === null || state === "unready" ? undefined : dipOf(cluster.nodes.get(node), family);
    if (dip === undefined) continue;
    const ready = readyAt.get(dip) ?? new Set(); // an endpoint may be in two slices for a while
    readyAt.set(dip, state === "ready" ? ready.add(address) : ready);
  }
  return [...readyAt].map(([dip, { size }]) =>
    size === 0
      ? { dip, weight: 1, role: "backup" }
      : { dip, weight: service.affinitySeconds === null ? Math.min(size, WEIGHT_MAX) : 1 },
  );
}

function poolSpec(members: readonly Member[], healthCheckPort: number | null): PoolSpec {
  // A node that is replaced may share its address with its successor.
  const byDip = new Map(members.map((member) => [member.dip, member]));
  const probe = { protocol: "http", path: "/healthz", intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 1 };
  return {
    members: [...byDip.keys()].sort().flatMap((dip) => byDip.get(dip) ?? []),
    allDown: "failOpen",
    probe: healthCheckPort === null ? null : { ...probe, port: healthCheckPort },
  };
}
