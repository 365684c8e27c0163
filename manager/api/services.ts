/** All services of a replica's gRPC server. */
import type { ananta } from "../../proto/gen/wire.js";
import { bidi, serverStream, unary, type CallContext, type Handler } from "../../lib/runtime/env.js";
import { checkAgain } from "./access/own-requests.js";
import { isFromReplica } from "./audit.js";
import type { AgentStreams } from "../projection/agent-streams.js";
import type { MuxStreams } from "../projection/mux-streams.js";
import type { ReplicaView } from "../replica-view.js";
import type { ChangeReports } from "./change-reports.js";
import type { HostDrains } from "./host-drains.js";
import type { CheckMembers } from "./flows/check-members.js";
import type { DnsZones } from "./dns-zones.js";
import type { DipSockets } from "./flows/dip-sockets.js";
import type { ExplainFlow } from "./flows/explain-flow.js";
import type { FindFlows } from "./flows/find-flows.js";
import type { ClusterService } from "./cluster-service.js";
import * as methods from "./methods.js";
import type { OperatorService } from "./operator-service.js";
import type { ReplicaService } from "./link/replica-service.js";
import type { AskPlaces } from "./captures/ask-places.js";
import type { CaptureService } from "./captures/capture-service.js";
import { onceVipIsKnown, onNewestState } from "./read-state.js";
import type { ResetFlows } from "./flows/reset-flows.js";
import type { SnatReports } from "./snat-reports.js";
import type { SnatService } from "./snat-service.js";
import type { Watches } from "./watch.js";

export interface Services {
  readonly replica: ReplicaView;
  readonly operator: OperatorService;
  readonly watches: Watches;
  readonly snat: SnatService;
  readonly snatReports: SnatReports;
  readonly muxStreams: MuxStreams;
  readonly agentStreams: AgentStreams;
  readonly replicas: ReplicaService;
  readonly explainFlow: ExplainFlow;
  readonly checkMembers: CheckMembers;
  readonly dipSockets: DipSockets;
  readonly findFlows: FindFlows;
  readonly dnsZones: DnsZones;
  readonly resetFlows: ResetFlows;
  readonly captures: CaptureService;
  readonly capturePlaces: AskPlaces;
  readonly hostDrains: HostDrains;
  readonly changeReports: ChangeReports;
  readonly cluster: ClusterService;
  readonly clusterStatus: (
    request: ananta.v1.ClusterStatusRequest.$Properties,
    tenant: string | null,
  ) => Promise<ananta.v1.ClusterStatusResponse.$Properties>;
}

export function handlers(services: Services): readonly Handler[] {
  const {
    replica,
    operator,
    watches,
    snat,
    snatReports,
    muxStreams,
    agentStreams,
    replicas,
    explainFlow,
    checkMembers,
    dipSockets,
    findFlows,
    dnsZones,
    resetFlows,
    captures,
    capturePlaces,
    hostDrains,
    changeReports,
    cluster,
    clusterStatus,
  } = services;
  /** A request that was passed on is not recorded here, so only replicas may say that of theirs. */
  const checked = <Request extends { passedOn?: boolean | null; passedOnBy?: string | null }>(
    request: Request,
    call: CallContext,
  ): Request => ({ ...request, passedOn: request.passedOn === true && isFromReplica(replica, call, request) });
  return [
    unary(methods.OPERATOR_APPLY, (request, call) => operator.apply(request, call)),
    unary(methods.OPERATOR_GET, (request, call) => operator.get(request, call)),
    unary(methods.OPERATOR_LIST, (request, call) => operator.list(request, call)),
    unary(methods.OPERATOR_DELETE, (request, call) => operator.delete(request, call)),
    unary(methods.OPERATOR_CHECK_DELETE, (request, call) => operator.checkDelete(request, call)),
    serverStream(methods.OPERATOR_WATCH, (request, stream) => watches.open(request, stream)),
    unary(methods.OPERATOR_FENCE_HOST, (request, call) => operator.fenceHost(request, call)),
    unary(methods.OPERATOR_REMOVE_HOST, (request, call) => operator.remove("remove-host", request, call)),
    unary(methods.OPERATOR_REMOVE_MUX, (request, call) => operator.remove("remove-mux", request, call)),
    unary(methods.OPERATOR_DRAIN_HOST, (request, call) => hostDrains.drain(request, call)),
    unary(methods.OPERATOR_UNDRAIN_HOST, (request, call) => hostDrains.undrain(request, call)),
    unary(methods.OPERATOR_HOST_CONNECTIONS, (request, call) =>
      onNewestState(replica, call, () => hostDrains.connections(request)),
    ),
    unary(methods.OPERATOR_CLUSTER_STATUS, (request, call) => clusterStatus(request, call.identity?.tenant ?? null)),
    unary(methods.OPERATOR_WITHDRAW_VIP, (request, call) => operator.withdraw(request, call)),
    unary(methods.OPERATOR_RESTORE_VIP, (request, call) => operator.restore(request, call)),
    unary(methods.OPERATOR_DRAIN_MUX, (request, call) => operator.drainMux(request, call)),
    unary(methods.OPERATOR_UNDRAIN_MUX, (request, call) => operator.undrainMux(request, call)),
    unary(methods.OPERATOR_EXPLAIN_FLOW, async (request, call) => {
      await onceVipIsKnown(replica, call, request.flow?.destination);
      checkAgain("OperatorService.ExplainFlow", request, call.identity, replica.state);
      return explainFlow.explain(request);
    }),
    unary(methods.OPERATOR_CHECK_MEMBERS, async (request, call) => {
      await onceVipIsKnown(replica, call, request.flow?.destination);
      checkAgain("OperatorService.CheckMembers", request, call.identity, replica.state);
      return checkMembers.check(request);
    }),
    unary(methods.OPERATOR_DIP_SOCKETS, (request, call) =>
      onNewestState(replica, call, () => dipSockets.read(request)),
    ),
    unary(methods.OPERATOR_FIND_FLOWS, (request, call) => onNewestState(replica, call, () => findFlows.find(request))),
    unary(methods.OPERATOR_DNS_ZONE, (request, call) => dnsZones.read(request, call)),
    unary(methods.OPERATOR_RESET_FLOWS, (request, call) =>
      onNewestState(replica, call, () => {
        checkAgain("OperatorService.ResetFlows", request, call.identity, replica.state);
        return resetFlows.reset(request, call);
      }),
    ),
    unary(methods.OPERATOR_START_CAPTURE, (request, call) =>
      onNewestState(replica, call, () => captures.start(request, call)),
    ),
    unary(methods.OPERATOR_STOP_CAPTURE, (request, call) => captures.stop(request, call)),
    unary(methods.OPERATOR_LIST_CAPTURES, () => captures.list()),
    unary(methods.OPERATOR_READ_CAPTURE, (request, call) => captures.read(request, call)),
    unary(methods.OPERATOR_HISTORY, (request, call) => changeReports.history(request, call)),
    unary(methods.CLUSTER_MEMBERS, (request, call) => cluster.members(request, call)),
    unary(methods.CLUSTER_ADD_REPLICA, (request, call) => cluster.addReplica(checked(request, call), call)),
    unary(methods.CLUSTER_PROMOTE_REPLICA, (request, call) => cluster.promoteReplica(checked(request, call), call)),
    unary(methods.CLUSTER_REMOVE_REPLICA, (request, call) => cluster.removeReplica(checked(request, call), call)),
    unary(methods.CLUSTER_TRANSFER_LEADERSHIP, (request, call) =>
      cluster.transferLeadership(checked(request, call), call),
    ),
    unary(methods.CLUSTER_RAISE_FEATURE_LEVEL, (request, call) => cluster.raiseFeatureLevel(request, call)),
    serverStream(methods.CLUSTER_SAVE_SNAPSHOT, (request, stream) => cluster.saveSnapshot(request, stream)),
    unary(methods.SNAT_REGISTER, (request, call) => snat.register(request, call)),
    unary(methods.SNAT_ALLOCATE, (request, call) => snat.allocate(request, call)),
    unary(methods.SNAT_RELEASE, (request, call) => snat.release(request, call)),
    unary(methods.SNAT_LIST, (request, call) => snat.list(request, call)),
    unary(methods.SNAT_WHO, (request, call) => snatReports.who(request, call)),
    unary(methods.SNAT_USAGE, (request, call) => snatReports.usage(request, call)),
    unary(methods.SNAT_FORECAST, (request, call) => snatReports.forecast(request, call)),
    bidi(methods.MUX_FOLLOW, (stream) => muxStreams.open(stream)),
    bidi(methods.AGENT_FOLLOW, (stream) => agentStreams.open(stream)),
    bidi(methods.REPLICA_FORWARD, (stream) => replicas.open(stream)),
    unary(methods.REPLICA_ASK_CAPTURES, (request) => capturePlaces.answer(request)),
  ];
}
