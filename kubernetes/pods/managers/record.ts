/** The *record*: a ConfigMap that lists the Managers of a site. Every write is conditional on the resource version. */
import { z } from "zod";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Namespace, WithData } from "../namespace.js";

export const RECORD_MAP = "ananta-managers";
export const PORTS = { raft: 7_100, api: 7_400 };

const ids = z.array(z.number()).readonly();

const member = z.object({
  /** Node id in Raft. It is never used again. */
  id: z.number(),
  /** Source of its initial state. "found": it bootstraps an empty site. "adopt": its data is older than this record. */
  start: z.enum(["found", "restore", "join", "adopt"]),
  /** Node ids of the replicas in its settings, including its own. */
  peers: ids,
  /** Secrets of the backup that it restores. Managers can write the record, so the pattern bars other Secrets. */
  backup: z.array(z.string().regex(/^ananta-backup-[\w-]+$/)).readonly(),
  /** False: its disk is an emptyDir, and ends with its pod. */
  hasClaim: z.boolean(),
  /** Random name of the only disk on which it may run. Its pod writes it before the first start. */
  disk: z.string().nullable(),
  /** True if its pod has found another disk. */
  isLost: z.boolean(),
});

const record = z.object({
  epoch: z.number(),
  nextId: z.number(),
  /** The voters, and at most one Manager that is joining. */
  members: z.array(member).readonly(),
  voters: ids,
  /** Voters after a membership change that may have been committed. It is written before the change is requested. */
  proposed: ids.nullable(),
  /** Voter sets of former epochs. No new Manager starts while one of these sets may still have a majority. */
  former: z.array(ids).readonly(),
  /** True once a majority of this epoch has answered. */
  hasServed: z.boolean(),
});

export type Member = Readonly<z.infer<typeof member>>;
export type ManagerRecord = Readonly<z.infer<typeof record>>;

export const newMember = (facts: Pick<Member, "id" | "start" | "hasClaim"> & Partial<Member>): Member => ({
  peers: [facts.id],
  backup: [],
  disk: null,
  isLost: false,
  ...facts,
});

/** Name of a Manager's pod and Service. Pods and PVCs have the names that release 0.3.0's StatefulSet gave them. */
export const podNameOf = (id: number): string => `ananta-manager-${id - 1}`;
export const claimNameOf = (id: number): string => `data-${podNameOf(id)}`;

/** A Manager's addresses. The name resolves to the pod's IP inside the pod, and to its Service elsewhere. */
export const replicaOf = (nodeId: number) => ({
  nodeId,
  raftAddress: `${podNameOf(nodeId)}:${PORTS.raft}`,
  apiAddress: `${podNameOf(nodeId)}:${PORTS.api}`,
});

export function recordIn({ data }: WithData): ManagerRecord {
  try {
    return record.parse(JSON.parse(data?.["record"] ?? ""));
  } catch (cause) {
    throw new AnantaError("FAILED_PRECONDITION", `the ConfigMap ${RECORD_MAP} is damaged; delete it`, {}, { cause });
  }
}

export const writeRecord = (namespace: Namespace, before: WithData | null, next: ManagerRecord): Promise<WithData> =>
  namespace.writeMap(RECORD_MAP, before, { record: JSON.stringify(next) });
