/** A Manager's Kubernetes resources. The chart's PodTemplate owns all but the PVC, so an uninstall deletes them. */
import { createHash } from "node:crypto";
import type { Resource } from "../../api/reflector.js";
import { labelsOf } from "../namespace.js";
import type { Placement } from "./places.js";
import { claimNameOf, type Member, podNameOf, PORTS } from "./record.js";

/** Name of the PodTemplate, of the PodDisruptionBudget, and of the StatefulSet of release 0.3.0. */
export const WORKLOAD = "ananta-manager";
/** Annotations of the Managers' pods. Their PVCs also have `EPOCH`. */
export const [EPOCH, TEMPLATE_HASH] = ["ananta/epoch", "ananta/template"];
/** Label by which a Manager's Service selects its pod. It is a StatefulSet's label, as release 0.3.0 used one. */
const POD_NAME = "statefulset.kubernetes.io/pod-name";

const SPREAD = {
  maxSkew: 1,
  topologyKey: "kubernetes.io/hostname",
  whenUnsatisfiable: "ScheduleAnyway",
  labelSelector: { matchLabels: labelsOf("manager") },
};

export interface PodTemplate extends Resource {
  readonly template: {
    readonly metadata: { readonly labels?: object; readonly annotations?: object };
    readonly spec: Placement & { readonly volumes: readonly { readonly name: string }[] };
  };
}

export interface Storage {
  /** True if new Managers get PersistentVolumeClaims. */
  readonly volumes: boolean;
  /** Size of a claim, as in "2Gi". */
  readonly storage: string;
  /** Empty: the cluster's default. */
  readonly storageClass: string;
}

/** Annotation of a PVC with the chart values from which it was made. The API server may fill in another class. */
export const STORAGE = "ananta/storage";
export const storageText = ({ volumes, storage, storageClass }: Storage): string =>
  volumes ? `${storage} ${storageClass}` : "none";

export const hashOf = ({ template }: PodTemplate): string =>
  createHash("sha256").update(JSON.stringify(template)).digest("hex").slice(0, 16);

export const referenceTo = ({ metadata: { name, uid } }: PodTemplate) => ({
  apiVersion: "v1",
  kind: "PodTemplate",
  name,
  uid,
});

const ownedBy = (owner: PodTemplate, name: string) => ({
  name,
  labels: labelsOf("manager"),
  ownerReferences: [{ ...referenceTo(owner), controller: true }],
});

export function podOf(owner: PodTemplate, member: Member, epoch: number, avoided: readonly string[]): object {
  const { metadata, spec } = owner.template;
  const name = podNameOf(member.id);
  // The Secrets are optional: a newer backup replaces them, and the pod must still start after a reboot.
  const sources = member.backup.map((secret) => ({ secret: { name: secret, optional: true } }));
  const own = [
    ...(member.hasClaim ? [{ name: "data", persistentVolumeClaim: { claimName: claimNameOf(member.id) } }] : []),
    ...(sources.length > 0 ? [{ name: "backup", projected: { sources } }] : []),
  ];
  const matchFields = avoided.map((node) => ({ key: "metadata.name", operator: "NotIn", values: [node] }));
  const stated = spec.affinity?.nodeAffinity;
  const preferred = [
    ...(stated?.preferredDuringSchedulingIgnoredDuringExecution ?? []),
    { weight: 100, preference: { matchFields } },
  ];
  const nodeAffinity = { ...stated, preferredDuringSchedulingIgnoredDuringExecution: preferred };
  return {
    metadata: {
      ...ownedBy(owner, name),
      labels: { ...metadata.labels, [POD_NAME]: name },
      annotations: { ...metadata.annotations, [EPOCH]: String(epoch), [TEMPLATE_HASH]: hashOf(owner) },
    },
    spec: {
      ...spec,
      volumes: spec.volumes.map((volume) => own.find((one) => one.name === volume.name) ?? volume),
      // Spread pods that start together over the nodes. Not a joining pod: the pod that it replaces would be counted.
      ...(member.start === "join" && member.disk === null ? {} : { topologySpreadConstraints: [SPREAD] }),
      ...(avoided.length === 0 ? {} : { affinity: { ...spec.affinity, nodeAffinity } }),
    },
  };
}

export const serviceOf = (owner: PodTemplate, id: number): object => ({
  metadata: ownedBy(owner, podNameOf(id)),
  spec: {
    selector: { [POD_NAME]: podNameOf(id) },
    publishNotReadyAddresses: true,
    ports: Object.entries(PORTS).map(([name, port]) => ({ name, port })),
  },
});

export const claimOf = (id: number, epoch: number, { storage, storageClass }: Storage): object => ({
  metadata: {
    name: claimNameOf(id),
    labels: labelsOf("manager"),
    annotations: { [EPOCH]: String(epoch), [STORAGE]: storageText({ volumes: true, storage, storageClass }) },
  },
  spec: {
    accessModes: ["ReadWriteOnce"],
    resources: { requests: { storage } },
    ...(storageClass === "" ? {} : { storageClassName: storageClass }),
  },
});

export const budgetOf = (owner: PodTemplate, minAvailable: number): object => ({
  metadata: ownedBy(owner, WORKLOAD),
  spec: {
    minAvailable,
    maxUnavailable: null, // release 0.3.0 has set it
    unhealthyPodEvictionPolicy: "AlwaysAllow",
    selector: { matchLabels: labelsOf("manager") },
  },
});
