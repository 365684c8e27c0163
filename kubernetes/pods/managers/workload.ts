/**
 * The pods, Services and PVCs of the Managers at one moment, and the writes that make them match the record. Read them
 * after the record: a pod that is missing then has really been deleted.
 *
 * (W1) No Manager of a new epoch starts while the pods of a former one may have a majority.
 * (W2) The StatefulSet of release 0.3.0 is scaled down one pod at a time, and the keeper recreates each. The PVCs stay.
 * (W3) The PVCs of a former epoch stay until a majority of the new epoch has answered.
 */
import type { Resource } from "../../api/reflector.js";
import { nodeIdOf } from "../identities.js";
import type { Namespace } from "../namespace.js";
import { hasEnded, isReady, type Nodes, type OwnPod } from "../resources.js";
import {
  budgetOf,
  claimOf,
  hashOf,
  podOf,
  type PodTemplate,
  serviceOf,
  STORAGE,
  type Storage,
  storageText,
  TEMPLATE_HASH,
  WORKLOAD,
} from "./manifests.js";
import { closedNodes } from "./places.js";
import { crowdedNodes, hasMajority, minAvailable, type ObservedMember, type Situation } from "./plan.js";
import type { ManagerRecord, Member } from "./record.js";

interface Claim extends Resource {
  readonly status?: { readonly phase?: string };
}

interface Counted extends Resource {
  readonly spec: { readonly replicas?: number; readonly minAvailable?: number };
}

export interface Workload {
  readonly namespace: Namespace;
  readonly nodes: Nodes;
  readonly template: PodTemplate;
  /** `pods`, `services` and `claims` are keyed by Raft node id. */
  readonly pods: ReadonlyMap<number, OwnPod>;
  readonly services: ReadonlyMap<number, Resource>;
  readonly claims: ReadonlyMap<number, Claim>;
  readonly budget: Counted | null;
  /** (W2) Highest node id whose pod belongs to the StatefulSet; 0: none. */
  readonly statefulIds: number;
}

const isDeleted = ({ metadata }: Resource): boolean => metadata.deletionTimestamp !== undefined;

const byId = <Item extends Resource>(items: readonly Item[]): ReadonlyMap<number, Item> =>
  new Map(
    items.flatMap((item) => {
      const id = nodeIdOf(item.metadata.name.replace(/^data-/, ""));
      return id === null ? [] : [[id, item] as const];
    }),
  );

/** Returns null while the chart is being installed or removed. */
export async function readWorkload(namespace: Namespace, nodes: Nodes): Promise<Workload | null> {
  const [template, pods, services, claims, budget, statefulSet] = await Promise.all([
    namespace.get<PodTemplate>("podtemplates", WORKLOAD),
    namespace.list<OwnPod>("pods", "manager").then(byId),
    namespace.list("services", "manager").then(byId),
    namespace.list<Claim>("persistentvolumeclaims", "manager").then(byId),
    namespace.get<Counted>("poddisruptionbudgets", WORKLOAD),
    namespace.get<Counted>("statefulsets", WORKLOAD),
  ]);
  if (template === null || isDeleted(template)) return null;
  return { namespace, nodes, template, pods, services, claims, budget, statefulIds: statefulSet?.spec.replicas ?? 0 };
}

/** A pod on a deleted node does not count: its certificate is revoked. */
function mayRun({ pods, nodes }: Workload, id: number): boolean {
  const pod = pods.get(id);
  return pod !== undefined && !hasEnded(pod) && nodes.has(pod.spec.nodeName ?? "");
}

/** (W1) True if no former epoch can still have a majority of running pods. */
export const mayStart = (workload: Workload, { former }: ManagerRecord): boolean =>
  !former.some((voters) => hasMajority(voters, (id) => mayRun(workload, id)));

/** True if a claim waits for a volume that the chart no longer asks for, as after a mistyped storage class. */
const isMisordered = (claim: Claim | undefined, storage: Storage): boolean =>
  claim !== undefined &&
  claim.status?.phase !== "Bound" &&
  claim.metadata.annotations?.[STORAGE] !== storageText(storage);

export function observe(
  workload: Workload,
  member: Member,
  storage: Storage,
): Omit<ObservedMember, "downMs"> & { readonly isReady: boolean } {
  const [pod, claim] = [workload.pods.get(member.id), workload.claims.get(member.id)];
  const node = pod?.spec.nodeName ?? null;
  const isThere = pod !== undefined && !isDeleted(pod) && mayRun(workload, member.id);
  const hasVolume = claim !== undefined && claim.status?.phase !== "Lost" && (isThere || !isDeleted(claim));
  // After a scale-down, the StatefulSet's pod still exists for a moment, and must not count as ready.
  const isHandedOver = member.id > workload.statefulIds && pod?.metadata.ownerReferences?.[0]?.kind === "StatefulSet";
  const hadDisk = member.disk !== null || member.start === "adopt";
  return {
    ...member,
    node,
    isLost: member.isLost || (hadDisk ? !(member.hasClaim ? hasVolume : isThere) : isMisordered(claim, storage)),
    isStarted: isThere && pod.status?.containerStatuses?.[0]?.started === true,
    isReady: isThere && !isHandedOver && isReady(pod) && workload.nodes.get(node ?? "")?.isReady === true,
    isOutdated:
      member.id >= workload.statefulIds && // (W2)
      pod !== undefined &&
      !isDeleted(pod) &&
      pod.metadata.annotations?.[TEMPLATE_HASH] !== hashOf(workload.template),
  };
}

/** Ends the pod of a member, so that the next round makes it from the present template. */
export async function restart(workload: Workload, id: number): Promise<void> {
  const { namespace, pods, statefulIds } = workload;
  const pod = pods.get(id);
  if (id === statefulIds) await shrinkStatefulSet(workload);
  else if (pod !== undefined) await namespace.delete("pods", pod);
}

const shrinkStatefulSet = ({ namespace, statefulIds }: Workload): Promise<void> =>
  namespace.patch("statefulsets", WORKLOAD, { spec: { replicas: statefulIds - 1 } });

/**
 * Makes the resources match the record. The PodDisruptionBudget counts all pods, so it is written after pods are
 * deleted and before new ones are created.
 */
export async function converge(workload: Workload, situation: Situation, storage: Storage): Promise<void> {
  const { namespace, nodes, template, pods, services, claims, statefulIds } = workload;
  const { record, members } = situation;
  const avoided = [...crowdedNodes(situation), ...closedNodes(nodes)];
  await deleteFormer(workload, record);
  await writeBudget(workload, minAvailable(situation));
  for (const member of members.filter(({ isLost }) => !isLost)) {
    const { id } = member;
    if (!services.has(id)) await namespace.create("services", serviceOf(template, id));
    if (id <= statefulIds || !mayStart(workload, record)) continue;
    if (member.hasClaim && !claims.has(id))
      await namespace.create("persistentvolumeclaims", claimOf(id, record.epoch, storage));
    const pod = pods.get(id);
    if (pod === undefined) await namespace.create("pods", podOf(template, member, record.epoch, avoided));
    else if (hasEnded(pod) && !isDeleted(pod)) await namespace.delete("pods", pod);
  }
}

async function deleteFormer(workload: Workload, { members, nextId, hasServed }: ManagerRecord): Promise<void> {
  const { namespace, pods, services, claims, statefulIds } = workload;
  // An id from `nextId` on belongs to a newer record, which another keeper has written.
  const isFormer = (id: number): boolean => id < nextId && !members.some((one) => one.id === id);
  if (statefulIds > 0 && isFormer(statefulIds)) await shrinkStatefulSet(workload);
  const kinds = [
    ["pods", pods],
    ["services", services],
    ["persistentvolumeclaims", hasServed ? claims : []], // (W3)
  ] as const;
  for (const [kind, items] of kinds)
    for (const [id, item] of items)
      if (isFormer(id) && id > statefulIds && !isDeleted(item)) await namespace.delete(kind, item);
}

export async function writeBudget({ namespace, template, budget }: Workload, least: number): Promise<void> {
  if (budget === null) await namespace.create("poddisruptionbudgets", budgetOf(template, least));
  else if (budget.spec.minAvailable !== least)
    await namespace.patch("poddisruptionbudgets", WORKLOAD, budgetOf(template, least));
}
