/** Resources for the tests of egress, as users and kubelets write them. */
export const NAMESPACES = "/api/v1/namespaces";
export const POD_NETWORK = "10.0.0.0/16";

export const namespace = (name: string, labels: object = {}) => ({ metadata: { name, labels: { name, ...labels } } });

/** `inNamespace` is the value of the namespaces' label `name`. */
export const egressAddress = (name: string, inNamespace: string, spec: object = {}) => ({
  metadata: { name },
  spec: { namespaceSelector: { matchLabels: { name: inNamespace } }, ...spec },
});

interface PodPlan {
  readonly node?: string;
  readonly addresses?: readonly string[];
  readonly labels?: object;
  readonly hostNetwork?: boolean;
}

/** `key` is "namespace/name". The name is also its UID. */
export function pod(key: string, { node = "node1", addresses = [], labels = {}, hostNetwork = false }: PodPlan = {}) {
  const [inNamespace, name] = key.split("/");
  return {
    metadata: { namespace: inNamespace, name, uid: name, labels },
    spec: { nodeName: node, hostNetwork },
    status: { podIPs: addresses.map((ip) => ({ ip })) },
  };
}

export const STATIC_POD = "e1".repeat(16);

/** A pod that says that its kubelet runs it as `STATIC_POD`. The kubelet confirms that if its name is "static". */
export function mirrorPod(key: string) {
  const plain = pod(key);
  const status = key.endsWith("/static") ? { startTime: "now" } : {};
  return {
    ...plain,
    status,
    metadata: { ...plain.metadata, annotations: { "kubernetes.io/config.mirror": STATIC_POD } },
  };
}
