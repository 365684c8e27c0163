/** [pure] The pods of the former load balancer: their variables, and the nodes on which they run. */
import { z } from "zod";
import { given } from "../../lib/core/present.js";
import { checked, type Document, resourceName, scalar, titleOf } from "./documents.js";

const secretKey = z.object({ name: resourceName, key: z.string().regex(/^[\w.-]+$/) });
const variable = z.object({
  name: z.string(),
  value: scalar.default(""),
  valueFrom: z.object({ secretKeyRef: secretKey.optional() }).optional(),
});
const container = z.object({
  image: z.string().default(""),
  env: z.array(variable).default([]),
  envFrom: z.array(z.unknown()).default([]),
});
const podSpec = z.object({
  containers: z.array(container),
  nodeSelector: z.record(z.string(), scalar).default({}),
  affinity: z.object({ nodeAffinity: z.looseObject({}).optional() }).default({}),
  tolerations: z.array(z.looseObject({})).default([]),
});
const ownerSpec = z.object({ template: z.object({ spec: podSpec }) }).transform(({ template }) => template.spec);

type Container = z.infer<typeof container>;

export interface Workload extends Pick<Document, "kind" | "metadata">, z.infer<typeof podSpec> {
  /** The container whose image matched. */
  readonly container: Container;
}

const images = z.object({ containers: z.array(z.object({ image: z.unknown() })) });
const anySpec = images.or(
  z.object({ template: z.object({ spec: images }) }).transform(({ template }) => template.spec),
);

/** Returns the workloads with a matching image. Non-static Pods are included only if nothing but Pods matches. */
export function workloadsWith(documents: readonly Document[], image: RegExp): readonly Workload[] {
  const all = documents.flatMap((one): Workload | [] => {
    const at =
      anySpec.safeParse(one["spec"]).data?.containers.findIndex((each) => image.test(String(each.image))) ?? -1;
    if (at < 0) return [];
    const spec = checked(one.kind === "Pod" ? podSpec : ownerSpec, one["spec"], `${titleOf(one)}: spec`);
    return { ...one, ...spec, container: spec.containers[at]! }; // it was found there
  });
  const hasOwner = all.some(({ kind }) => kind !== "Pod");
  return all.filter((one) => one.kind !== "Pod" || isStatic(one) || !hasOwner);
}

export const valueIn = ({ container: { env } }: Workload, wanted: string): string =>
  env.find(({ name }) => name === wanted)?.value ?? "";

/** True for a pod that no DaemonSet or ReplicaSet owns, such as the mirror of a static pod. */
const isStatic = ({ kind, metadata }: Workload): boolean =>
  kind === "Pod" && !/"(DaemonSet|ReplicaSet)"/.test(JSON.stringify(metadata["ownerReferences"] ?? []));

const matchExpressions = [{ key: "node-role.kubernetes.io/control-plane", operator: "Exists" }];
/** Placement on the control-plane nodes, where kube-vip's static pods run. */
const ON_CONTROL_PLANE = {
  affinity: {
    nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [{ matchExpressions }] } },
  },
  tolerations: [{ operator: "Exists" }],
};

/** Chart values that put the MUXes on the speakers' nodes, which the routers peer with. Null: nodes unknown. */
export function placementOf(speakers: readonly Workload[]): object | null {
  const [speaker, other] = speakers;
  if (speaker !== undefined && speakers.every(isStatic)) return ON_CONTROL_PLANE;
  if (speaker?.kind !== "DaemonSet" || other !== undefined) return null;
  const labels = Object.entries(speaker.nodeSelector).filter(([key]) => !key.endsWith("kubernetes.io/os"));
  const { tolerations, affinity } = speaker;
  return given({
    nodeSelector: labels.length === 0 ? undefined : Object.fromEntries(labels),
    affinity: affinity.nodeAffinity === undefined ? undefined : affinity,
    tolerations: tolerations.length === 0 ? undefined : tolerations,
  });
}
