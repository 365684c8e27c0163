/** Settings of the controller. docs/reference/kubernetes.md explains them. */
import { z } from "zod";
import { isPrefix } from "../lib/core/prefix.js";
import { managerAddresses, processFields, processName } from "../lib/settings/setting-parts.js";
import { BACKEND_KINDS } from "./translate/backends.js";

const LABEL = "[a-z0-9]([a-z0-9-]*[a-z0-9])?";

const prefixes = z.array(z.string().refine(isPrefix, "is not a prefix such as 10.244.0.0/16")).default([]);

export const controllerSettings = z.object({
  managers: managerAddresses,
  /** Tenant of all objects. The agents of the nodes must register their addresses in it. */
  tenant: processName.default("default"),
  /** Null: the service account of the pod. */
  kubeconfig: z.string().min(1).nullable().default(null),
  /** Class of the Services to serve. Its syntax is restricted: a condition type, the Lease and a label contain it. */
  loadBalancerClass: z
    .string()
    .max(63)
    .regex(new RegExp(`^(${LABEL}(\\.${LABEL})*/)?${LABEL}$`), 'is not a class such as "ananta" or "example.com/inner"')
    .default("ananta"),
  /** True also serves Services without a class. */
  defaultClass: z.boolean().default(false),
  /** Kind of DIPs for Services without the annotation `ananta/backends`. "pods" needs agents with `discovery`. */
  backends: z.enum(BACKEND_KINDS).default("nodes"),
  /** False: the controller reads no pods, so there are neither pods as DIPs, readiness gates nor egress addresses. */
  findPods: z.boolean().default(true),
  /** Networks of the pods, besides the nodes' `spec.podCIDRs`. */
  podNetworks: prefixes,
  /** Destinations that pods never reach with an egress address, besides pods, Services and nodes. */
  internalNetworks: prefixes,
  /** Identity of the cluster in the labels of its objects. Null: the UID of the namespace kube-system. */
  cluster: processName.nullable().default(null),
  leaseNamespace: processName.default("ananta"),
  /** True: the chart's pods are in `leaseNamespace`, and the Services' conditions report why one does not start. */
  inChart: z.boolean().default(false),
  /** Port of kube-proxy's /healthz on each node. Null: no health check for the traffic policy Cluster. */
  nodeHealthPort: z.number().int().min(1).max(65_535).nullable().default(10_256),
  /** True ignores the label that excludes nodes from load balancers, which kubeadm and Talos give the control plane. */
  useExcludedNodes: z.boolean().default(false),
  /** True removes the taint "ananta/agent-not-ready" from nodes whose agent in `leaseNamespace` is ready. */
  startupTaint: z.boolean().default(false),
  ...processFields,
});

export type ControllerSettings = z.infer<typeof controllerSettings>;
