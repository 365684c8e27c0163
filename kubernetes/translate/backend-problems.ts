/** [pure] Finds out why connections to a Service fail at its backends, although the MUXes serve its address. */
import type { AddressFamily } from "../../lib/core/address.js";
import { listed } from "../../lib/core/listed.js";
import type { BackendKind, Cluster } from "./backends.js";
import { isSupported } from "./frontend.js";
import { dipOf } from "./node-backends.js";
import type { Problem } from "./placement.js";
import { type Endpoint, EXCLUDED, type Service } from "./resources.js";

/** A pool member that cannot serve connections, and why. Members with the role backup are not reported. */
export interface MemberFault {
  readonly dip: string;
  readonly kind: "no-host" | "silent" | "pending" | "failing";
}

interface Served {
  readonly family: AddressFamily;
  readonly kind: BackendKind;
  /** Faults in all pools of the Service. */
  readonly faults: readonly MemberFault[];
  /** True if, at all MUXes, each of its pools has one of these addresses. */
  readonly hasAnyInForce: (dips: ReadonlySet<string>) => boolean;
}

export const ENDPOINTS_PENDING: Problem = { reason: "Pending", message: "not all MUXes have its endpoints yet" };

export function backendProblem(cluster: Cluster, service: Service, served: Served): Problem | null {
  const endpoints = cluster.endpointsOf(service, served.family);
  const ready = endpoints.filter(({ state }) => state === "ready");
  const ofMembers = served.kind === "pods" ? podsProblem(ready, served) : nodesProblem(cluster, service, ready, served);
  return ofMembers ?? endpointsProblem(service, endpoints, served) ?? muxProblem(cluster, service, endpoints, served);
}

/** An endpoint counts only when the MUXes have it. It may have come during the pass, after its pool was sent. */
function muxProblem(
  cluster: Cluster,
  service: Service,
  endpoints: readonly Endpoint[],
  served: Served,
): Problem | null {
  if (served.kind === "nodes" && !service.isLocal) return null; // its pool does not depend on the endpoints
  const dips = endpoints
    .filter(({ state }) => state !== "unready")
    .flatMap(({ address, node }) =>
      served.kind === "pods" ? address : (dipOf(cluster.nodes.get(node ?? ""), served.family) ?? []),
    );
  return dips.length === 0 || served.hasAnyInForce(new Set(dips)) ? null : ENDPOINTS_PENDING;
}

function endpointsProblem(service: Service, endpoints: readonly Endpoint[], { family }: Served): Problem | null {
  const none = (message: string): Problem => ({ reason: "NoEndpoints", message });
  const serving = endpoints.filter(({ state }) => state !== "unready");
  if (endpoints.length === 0) {
    if (service.selector === null) return none(`it has no selector, and no EndpointSlice with an ${family} address`);
    const labels = Object.entries(service.selector).map((label) => label.join("="));
    return none(`no running pod with an ${family} address has the labels ${labels.join()}`);
  }
  if (serving.length === 0) return none("none of its endpoints is ready");
  const unserved = service.ports
    .filter(isSupported)
    .filter(({ name, targetPort }) => targetPort === null && !serving.some(({ ports }) => Object.hasOwn(ports, name)));
  if (unserved.length === 0) return null;
  return none(`no ready endpoint has the target of port ${listed(unserved.map(({ port }) => String(port)))}`);
}

function podsProblem(ready: readonly Endpoint[], { faults }: Served): Problem | null {
  const dipsWith = (wanted: MemberFault["kind"]) =>
    new Set(faults.flatMap(({ dip, kind }) => (kind === wanted ? dip : [])));
  const [missing, silent] = [dipsWith("no-host"), dipsWith("silent")];
  const message = `no agent has found the pods at ${listed([...missing])}, so they get no traffic; the agent of each node needs discovery`;
  if (missing.size > 0) return { reason: "PodsNotFound", message };
  if (ready.length === 0 || ready.some(({ address }) => !silent.has(address))) return null;
  return { reason: "NoNodes", message: `every node with a ready pod ${LACKS.silent}` };
}

const LACKS: Readonly<Record<Exclude<MemberFault["kind"], "pending">, string>> = {
  "no-host": "lacks a Host Agent in the controller's tenant",
  silent: "has a Host Agent that does not answer",
  failing: "fails the health check of kube-proxy",
};

function nodesProblem(cluster: Cluster, service: Service, ready: readonly Endpoint[], served: Served): Problem | null {
  const { isLocal } = service;
  if (isLocal && ready.length === 0) return null; // `endpointsProblem` reports this case
  const faults = new Map(served.faults.map(({ dip, kind }) => [dip, kind]));
  const lacks = new Set<string>();
  let isPending = false;
  for (const node of isLocal ? ready.map((each) => cluster.nodes.get(each.node ?? "")) : cluster.nodes.values()) {
    const dip = dipOf(node, served.family);
    const fault = faults.get(dip ?? "");
    if (node?.isExcluded === true)
      lacks.add(
        `is being removed or has the label ${EXCLUDED}, which the chart ignores with --set useExcludedNodes=true`,
      );
    else if (dip === undefined) lacks.add(`lacks an ${served.family} address`);
    else if (fault === undefined || (fault === "pending" && !isLocal)) return null;
    else if (fault === "pending") isPending = true;
    else lacks.add(LACKS[fault]);
  }
  if (isPending) return { reason: "Pending", message: "kube-proxy has not confirmed the pods on their nodes yet" };
  const message = `every node${isLocal ? " with a ready pod" : ""} ${[...lacks].sort().join(", or ")}`;
  return { reason: "NoNodes", message: lacks.size === 0 ? "the cluster has no nodes" : message };
}
