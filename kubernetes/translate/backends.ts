/** [pure] Decides for each Service whether its pods or the nodes are the DIPs. */
import type { AddressFamily } from "../../lib/core/address.js";
import type { Problem } from "./placement.js";
import type { Pod } from "./pod.js";
import { ANNOTATIONS, type Endpoint, type Node, type Service } from "./resources.js";

export const BACKEND_KINDS = ["nodes", "pods"] as const;
export type BackendKind = (typeof BACKEND_KINDS)[number];

export interface Cluster {
  readonly nodes: ReadonlyMap<string, Node>;
  endpointsOf(service: Service, family: AddressFamily): readonly Endpoint[];
  /** False: pod discovery is off in the controller and in the agents, so pods cannot be DIPs. */
  readonly findsPods: boolean;
  pod(uid: string): Pod | null;
  /** True for the DIP of a node. */
  isNodeAddress(address: string): boolean;
}

export interface BackendChoice {
  readonly kind: BackendKind;
  /** Reason why the nodes are the DIPs of a Service that asks for its pods; null in all other cases. */
  readonly because: string | null;
  readonly problem: Problem | null;
}

/** `usual` applies to Services without the annotation `ananta/backends`. O(the Service's endpoints). */
export function chooseBackends(cluster: Cluster, service: Service, usual: BackendKind): BackendChoice {
  const wanted = BACKEND_KINDS.find((kind) => kind === (service.backends ?? usual));
  const message = `${ANNOTATIONS.backends} is nodes or pods, not "${service.backends ?? ""}"`;
  const problem = wanted === undefined ? { reason: "InvalidBackends", message } : null;
  if ((wanted ?? usual) === "nodes") return { kind: "nodes", because: null, problem };
  const because = obstacleOf(cluster, service);
  return { kind: because === null ? "pods" : "nodes", because, problem };
}

function obstacleOf(cluster: Cluster, service: Service): string | null {
  if (!cluster.findsPods) return "the chart's value findPods is off";
  // With Proxy, pods connect through the MUXes. A reply from pod to pod may miss the uplink, and stay untranslated.
  if (service.ipMode === "Proxy") return "its ipMode is Proxy";
  const isDip = ({ pod, address }: Endpoint): boolean => pod !== null || cluster.isNodeAddress(address);
  const areDips = service.families.every((family) => cluster.endpointsOf(service, family).every(isDip));
  return areDips ? null : "one of its endpoints is neither a pod nor a node";
}
