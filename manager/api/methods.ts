/** The methods of a replica's API with their message types, for calls to other replicas. `tables/` serves them. */
import { ananta } from "../../proto/gen/wire.js";
import { servedCallsOf } from "../../lib/rpc/method.js";

const v1 = ananta.v1;

export const operator = servedCallsOf(v1.OperatorService, v1);
export const cluster = servedCallsOf(v1.ClusterService, v1);
export const snat = servedCallsOf(v1.SnatService, v1);
export const servers = servedCallsOf(v1.ServerService, v1);
export const replicas = servedCallsOf(v1.ReplicaService, v1);

// Aliases that earlier releases export, kept for programs that import them. A new method needs no alias.

export const {
  apply: OPERATOR_APPLY,
  get: OPERATOR_GET,
  list: OPERATOR_LIST,
  delete: OPERATOR_DELETE,
  checkDelete: OPERATOR_CHECK_DELETE,
  watch: OPERATOR_WATCH,
  fenceHost: OPERATOR_FENCE_HOST,
  removeHost: OPERATOR_REMOVE_HOST,
  removeMux: OPERATOR_REMOVE_MUX,
  drainHost: OPERATOR_DRAIN_HOST,
  undrainHost: OPERATOR_UNDRAIN_HOST,
  hostConnections: OPERATOR_HOST_CONNECTIONS,
  clusterStatus: OPERATOR_CLUSTER_STATUS,
  withdrawVip: OPERATOR_WITHDRAW_VIP,
  restoreVip: OPERATOR_RESTORE_VIP,
  drainMux: OPERATOR_DRAIN_MUX,
  undrainMux: OPERATOR_UNDRAIN_MUX,
  explainFlow: OPERATOR_EXPLAIN_FLOW,
  checkMembers: OPERATOR_CHECK_MEMBERS,
  dipSockets: OPERATOR_DIP_SOCKETS,
  findFlows: OPERATOR_FIND_FLOWS,
  dnsZone: OPERATOR_DNS_ZONE,
  resetFlows: OPERATOR_RESET_FLOWS,
  startCapture: OPERATOR_START_CAPTURE,
  stopCapture: OPERATOR_STOP_CAPTURE,
  listCaptures: OPERATOR_LIST_CAPTURES,
  readCapture: OPERATOR_READ_CAPTURE,
  history: OPERATOR_HISTORY,
} = operator;

export const {
  members: CLUSTER_MEMBERS,
  addReplica: CLUSTER_ADD_REPLICA,
  promoteReplica: CLUSTER_PROMOTE_REPLICA,
  removeReplica: CLUSTER_REMOVE_REPLICA,
  transferLeadership: CLUSTER_TRANSFER_LEADERSHIP,
  raiseFeatureLevel: CLUSTER_RAISE_FEATURE_LEVEL,
  saveSnapshot: CLUSTER_SAVE_SNAPSHOT,
} = cluster;

export const {
  register: SNAT_REGISTER,
  allocate: SNAT_ALLOCATE,
  release: SNAT_RELEASE,
  list: SNAT_LIST,
  who: SNAT_WHO,
  usage: SNAT_USAGE,
  forecast: SNAT_FORECAST,
} = snat;

export const MUX_FOLLOW = servedCallsOf(v1.MuxService, v1).follow;
export const AGENT_FOLLOW = servedCallsOf(v1.AgentService, v1).follow;
export const REPLICA_FORWARD = replicas.forward;
