/** Services with ten pods each, and 100 pods on each node. The pods of a Service are on different nodes. */
import PQueue from "p-queue";
import type { KubernetesApi } from "../../../kubernetes/api/api.js";
import type { Resource } from "../../../kubernetes/api/reflector.js";
import { type EndpointPlan, node, NODES, PODS, service, SERVICES, slice, SLICES } from "../../kubernetes/resources.js";

export const PODS_PER_SERVICE = 10;
const PODS_PER_NODE = 100;

export interface Workload {
  readonly nodes: readonly { readonly name: string; readonly address: string }[];
  /** Pods of the Service "web-N" at index N. */
  readonly pods: readonly (readonly (EndpointPlan & { readonly uid: string })[])[];
}

const upTo = (count: number): readonly number[] => Array.from({ length: count }, (_, at) => at);
const addressOf = (network: number, at: number): string => `10.${network + (at >> 16)}.${(at >> 8) & 255}.${at & 255}`;

/** Creates all resources, as the controllers and kubelets of a cluster would. */
export async function createWorkload(api: KubernetesApi, services: number): Promise<Workload> {
  const nodeCount = Math.max(PODS_PER_SERVICE, Math.ceil((services * PODS_PER_SERVICE) / PODS_PER_NODE));
  const nodes = upTo(nodeCount).map((at) => ({ name: `node-${at}`, address: addressOf(20, at + 1) }));
  const createService = async (at: number) => {
    const app = `web-${at}`;
    const pods = [];
    for (const n of upTo(PODS_PER_SERVICE).map((each) => at * PODS_PER_SERVICE + each)) {
      const place = { node: `node-${n % nodeCount}`, address: addressOf(200, n + 1) };
      pods.push({ ...place, uid: await createPod(api, `${app}-${n}`, app, place) });
    }
    // With the policy Local, each Service has a pool of its own also if nodes are the DIPs.
    await api.request("POST", SERVICES, service(app, { selector: { app }, externalTrafficPolicy: "Local" }));
    await api.request("POST", SLICES, slice(app, pods));
    return pods;
  };
  await api.request("POST", "/api/v1/namespaces/default/serviceaccounts", { metadata: { name: "default" } });
  for (const { name, address } of nodes) await api.request("POST", NODES, node(name, address));
  const pods = await new PQueue({ concurrency: 4 }).addAll(upTo(services).map((at) => () => createService(at)));
  return { nodes, pods };
}

/** Creates a pod that is ready, and returns its UID. */
async function createPod(api: KubernetesApi, name: string, app: string, place: EndpointPlan): Promise<string> {
  const container = { name: "web", image: "registry.example.com/shop/web:1.2.3" };
  const { metadata } = (await api.request("POST", PODS, {
    metadata: { name, labels: { app, "app.kubernetes.io/part-of": "shop", "pod-template-hash": "7d9f8c6b5d" } },
    spec: { nodeName: place.node, containers: [{ ...container, ports: [{ containerPort: 80 }] }] },
  })) as Resource;
  const since = metadata.creationTimestamp;
  const conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"];
  const status = {
    phase: "Running",
    podIP: place.address,
    podIPs: [{ ip: place.address }],
    conditions: conditions.map((type) => ({ type, status: "True", lastTransitionTime: since })),
    containerStatuses: [{ ...container, ready: true, state: { running: { startedAt: since } } }],
  };
  await api.request("PATCH", `${PODS}/${name}/status`, { status });
  return metadata.uid;
}
