/** Resources of Kubernetes for tests and benchmarks, as users write them. */
const NAMESPACE = "default";

export const SERVICES = `/api/v1/namespaces/${NAMESPACE}/services`;
export const SLICES = `/apis/discovery.k8s.io/v1/namespaces/${NAMESPACE}/endpointslices`;
export const PODS = `/api/v1/namespaces/${NAMESPACE}/pods`;
export const NODES = "/api/v1/nodes";

export const service = (name: string, spec: object = {}, annotations: Readonly<Record<string, string>> = {}) => ({
  metadata: { namespace: NAMESPACE, name, annotations },
  spec: {
    type: "LoadBalancer",
    loadBalancerClass: "ananta",
    ipFamilies: ["IPv4"],
    ports: [{ protocol: "TCP", port: 80 }],
    ...spec,
  },
});

export const node = (name: string, ...addresses: readonly string[]) => ({
  metadata: { name },
  status: { addresses: addresses.map((address) => ({ type: "InternalIP", address })) },
});

export interface EndpointPlan {
  readonly node: string;
  readonly address: string;
  /** UID of its pod. Default: it is none. */
  readonly uid?: string;
  /** Default: ready. */
  readonly state?: "starting" | "terminating";
}

export const slice = (name: string, endpoints: readonly EndpointPlan[]) => ({
  metadata: { namespace: NAMESPACE, name, labels: { "kubernetes.io/service-name": name } },
  addressType: "IPv4",
  ports: [{ protocol: "TCP", port: 8080 }],
  endpoints: endpoints.map(({ node: nodeName, address, uid, state }) => ({
    nodeName,
    ...(uid === undefined ? {} : { targetRef: { kind: "Pod", uid } }),
    addresses: [address],
    conditions: { ready: state === undefined, serving: state !== "starting", terminating: state === "terminating" },
  })),
});
