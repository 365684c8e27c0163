/** Methods for the Manager cluster itself (proto/ananta/v1/cluster.proto). */
import { ananta } from "../../../proto/gen/wire.js";
import { OPERATORS, READERS } from "../access/rights.js";
import * as cluster from "../cluster-service.js";
import { rowsOf } from "./table.js";

export const CLUSTER_ROWS = rowsOf(ananta.v1.ClusterService, {
  members: { does: "read the members of the cluster", rights: READERS, handle: cluster.listMembers },
  addReplica: { does: "add replicas", rights: OPERATORS, handle: cluster.addReplica },
  promoteReplica: { does: "promote replicas", rights: OPERATORS, handle: cluster.promoteReplica },
  removeReplica: { does: "remove replicas", rights: OPERATORS, handle: cluster.removeReplica },
  transferLeadership: { does: "transfer the leadership", rights: OPERATORS, handle: cluster.transferLeadership },
  raiseFeatureLevel: { does: "raise the feature level", rights: OPERATORS, handle: cluster.raiseFeatureLevel },
  // The snapshot has the keys of the site.
  saveSnapshot: { does: "save snapshots", rights: OPERATORS, handle: cluster.saveSnapshot },
});
