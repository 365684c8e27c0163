/**
 * [pure] Pods as DIPs. The MUXes choose the pod, so the traffic policy and node ports do not matter. There is no health
 * check: the EndpointSlices say which pods are ready.
 *
 *     ready, or waits only for its readiness gate    primary
 *     terminating, but serving                       backup
 *     in the network of its node                     the node's own DIP
 *
 * A member has the identity of its pod, so a later pod with the same address gets none of its traffic. Ports with a
 * numeric target share a pool for each protocol. Any other port has its own pool, whose members carry the port numbers.
 */
import type { ApiObject } from "../../lib/client/index.js";
import type { AddressFamily } from "../../lib/core/address.js";
import type { Cluster } from "./backends.js";
import { withBalancing } from "./balancing.js";
import type { Backend, Backends } from "./frontend.js";
import { groupLabels, type Owner, poolMetadata } from "./owner.js";
import { type Member, plannedMembers, type PoolSpec, stickyFields } from "./pools.js";
import type { Endpoint, Service, ServicePort } from "./resources.js";

/** Drain time of UDP pools. It is short, as UDP flows may never end. kube-proxy also moves them when their pod goes. */
const UDP_DRAIN_SECONDS = 1;

export function podBackends(owner: Owner, cluster: Cluster, hasStickyClients: boolean): Backends {
  return (service, family) => {
    const endpoints = cluster.endpointsOf(service, family);
    const pools = new Map<string, ApiObject>();
    const specFor = (port: ServicePort): PoolSpec => {
      const spec = {
        members: onePerDip(endpoints.flatMap((endpoint) => memberOf(cluster, endpoint, port) ?? [])),
        maxMembers: plannedMembers(service),
        allDown: "reject",
        ...stickyFields(service, hasStickyClients),
      };
      return port.protocol === "UDP"
        ? { ...spec, drainTimeoutSeconds: UDP_DRAIN_SECONDS }
        : withBalancing(spec, service);
    };
    return (port): Backend => {
      const metadata = podPoolMetadata(owner, service, family, port);
      const pool = pools.getOrInsertComputed(metadata.name, () => ({ metadata, backendPool: specFor(port) }));
      return { pool, backendPort: port.targetPort ?? port.port };
    };
  };
}

function podPoolMetadata(owner: Owner, service: Service, family: AddressFamily, port: ServicePort) {
  const named = port.targetPort === null ? `port ${port.name}` : "";
  return poolMetadata(owner, groupLabels(owner, service), service.key, family, port.protocol, named);
}

export const podPoolName = (owner: Owner, service: Service, family: AddressFamily, port: ServicePort): string =>
  podPoolMetadata(owner, service, family, port).name;

/** Returns null if the endpoint gets no traffic of this port. */
export function memberOf(cluster: Cluster, endpoint: Endpoint, { name, targetPort }: ServicePort): Member | null {
  const { address: dip, state } = endpoint;
  const pod = endpoint.pod === null ? null : cluster.pod(endpoint.pod);
  // An unready pod becomes a member if only its readiness gate is closed: the gate waits for that membership.
  if (state === "unready" && pod?.gate?.isOtherwiseReady !== true) return null;
  const port = targetPort === null ? endpoint.ports[name] : 0;
  if (typeof port !== "number") return null;
  const identity = cluster.isNodeAddress(dip) ? null : (pod?.identity ?? endpoint.pod);
  return {
    dip,
    ...(port === 0 ? {} : { port }),
    ...(state === "terminating" ? { role: "backup" } : {}),
    ...(identity === null ? {} : { identity }),
  };
}

/** Keeps one member per address. An endpoint may be in two slices, and a new pod may reuse a terminating one's IP. */
function onePerDip(members: readonly Member[]): Member[] {
  const rankOf = ({ dip, role, identity, port }: Member): string => [dip, role ?? "", identity, port].join(" ");
  const ranked = members.map((member) => ({ member, rank: rankOf(member) })).sort((a, b) => (a.rank < b.rank ? -1 : 1));
  return ranked.flatMap(({ member }, at) => (member.dip === ranked[at - 1]?.member.dip ? [] : [member]));
}
