/**
 * Status of the cluster as this replica knows it, without asking others, so that it also works when no other replica
 * answers.
 */
import type { DipId, HostId, LogIndex } from "../../lib/core/brands.js";
import { given, pick } from "../../lib/core/present.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { CallContext } from "../../lib/runtime/env.js";
import type { AgentStreams } from "../projection/agent-streams.js";
import { ownIdentity } from "../projection/identity.js";
import type { MuxStreams } from "../projection/mux-streams.js";
import { portWarnings, portWarningText } from "../projection/port-warnings.js";
import type { DipWithoutPorts } from "../projection/port-reports.js";
import { type Acknowledgements, muxKey } from "../projection/acknowledgements.js";
import type { ServiceLinks } from "../raft/index.js";
import type { ReplicaView } from "../replica-view.js";
import { idleVips } from "./idle-vips.js";
import { operator } from "./methods.js";
import { askOtherReplicas } from "./other-replicas.js";
import { silentText } from "../stages/host-watch.js";
import { inSlices } from "../slices.js";
import type { Pipeline } from "../stages/pipeline.js";
import type { Checkpoint, StateCheckpoints } from "../state-checkpoints.js";
import type { StateDigests } from "../state-digests.js";
import type { Host, MuxDrain } from "../state/hosts-and-muxes.js";
import type { StateMachine } from "../state/state-machine.js";
import { findNetworkProblems } from "./objects/network-problems.js";

const HOSTS_NAMED_MAX = 10;
const DIPS_NAMED_MAX = 10;
const VIPS_NAMED_MAX = 10;
/** Time limit in ms for other replicas to report their checkpoints. */
const OTHERS_DEADLINE_MS = 2_000;

type HostStatus = ananta.v1.HostStatus.$Properties;

export interface ClusterStatusOptions {
  readonly replica: ReplicaView;
  readonly pipeline: Pipeline;
  readonly links: Pick<ServiceLinks, "leaderTroubleMs">;
  readonly muxStreams: MuxStreams;
  readonly agentStreams: AgentStreams;
  readonly acknowledgements: Acknowledgements;
  readonly digests: StateDigests;
  readonly checkpoints: StateCheckpoints;
  readonly version: string;
  readonly build: string;
  readonly pid: number;
  readonly serverName?: string | undefined;
}

/** Text that says what must happen after a restore before ports are granted again. */
function withheld(state: StateMachine): string {
  const unsettled = state.unsettledEpoch();
  if (unsettled === null) return "";
  const names = unsettled.missing.slice(0, HOSTS_NAMED_MAX).map((id) => state.host(id)?.name ?? String(id));
  const more = unsettled.missing.length - names.length;
  const waitMs = Math.max(0, unsettled.notBeforeMs - state.clusterTimeMs);
  const hosts = `${unsettled.missing.length} hosts have yet to declare their ports or be fenced: ${names.join(", ")}`;
  const why = [
    ...(names.length === 0 ? [] : [more > 0 ? `${hosts} and ${more} more` : hosts]),
    ...(waitMs === 0 ? [] : [`ports rest for another ${Math.ceil(waitMs / 1_000)} s`]),
  ];
  return `epoch ${unsettled.clusterEpoch} began with a restore: ${why.join("; ")}`;
}

/** Status text of a silent host. Empty for hosts without DIPs, such as fenced ones: no traffic depends on them. */
function silence({ pipeline }: ClusterStatusOptions, { hostId, isExpired, dips }: Host): string {
  const sinceMs = pipeline.hostWatch.silentSinceMs(hostId);
  return dips.length > 0 && (isExpired || sinceMs !== null) ? silentText(sinceMs) : "";
}

/** Text such as `gets no SNAT port: 12 connections failed in the last 9 s`. */
function withoutPortsText({ connections, forMs }: DipWithoutPorts): string {
  const seconds = Math.max(1, Math.round(forMs / 1_000));
  if (connections === 0) return `has had no SNAT port for ${seconds} s`;
  return `gets no SNAT port: ${connections} connections failed in the last ${seconds} s`;
}

const drainOf = ({ reason, sinceMs }: MuxDrain, { clusterTimeMs }: StateMachine) => ({
  reason,
  ageMs: Math.max(0, clusterTimeMs - sinceMs),
});

const wireMs = (ms: number): number => Math.round(Math.min(ms, 2 ** 32 - 1));

const sum = <One>(all: readonly One[], of: (one: One) => number): number =>
  all.reduce((total, one) => total + of(one), 0);

/** Returns the newest checkpoints of the other voters that respond in time. */
export async function checkpointsOfOthers(replica: ReplicaView): Promise<readonly Checkpoint[]> {
  const voters = new Set(replica.members().flatMap(({ nodeId, role }) => (role === "voter" ? [nodeId as number] : [])));
  const answers = await askOtherReplicas(replica, operator.clusterStatus, {}, OTHERS_DEADLINE_MS);
  return answers.flatMap(({ identity, checkpointIndex, checkpointDigest }) =>
    voters.has(Number(identity?.node)) && (checkpointDigest ?? "") !== ""
      ? [{ index: (checkpointIndex ?? 0) as LogIndex, digest: checkpointDigest ?? "" }]
      : [],
  );
}

/**
 * Returns the status. A tenant's operator sees no hosts, DIPs or loads of other tenants. The digest belongs to the
 * index in the answer, although it takes longer to compute than the rest. The list of hosts may be from a later index.
 */
export async function clusterStatus(
  options: ClusterStatusOptions,
  request: ananta.v1.ClusterStatusRequest,
  { identity }: CallContext,
): Promise<ananta.v1.ClusterStatusResponse.$Properties> {
  const tenant = identity?.tenant ?? null;
  const digest = request.digest ? options.digests.ask() : "";
  const hasTraffic = request.traffic;
  if (hasTraffic) options.agentStreams.traffic.want();
  const status = statusNow(options, tenant);
  const hosts: HostStatus[] = [];
  await inSlices(options.replica.env.clock, hostsNow(options, tenant, hasTraffic), (host) => hosts.push(host));
  const idle: string[] = [];
  if (options.pipeline.isLeading)
    await inSlices(
      options.replica.env.clock,
      idleVips(options.replica.state, tenant, options.pipeline.handovers.withoutLease),
      (text) => text !== null && idle.push(text),
    );
  const networks = { networkProblems: [], soleMuxes: [] };
  if (options.pipeline.isLeading)
    await inSlices(
      options.replica.env.clock,
      findNetworkProblems(options.replica.state, tenant, networks),
      () => undefined,
    );
  const more = idle.splice(VIPS_NAMED_MAX).length;
  if (more > 0) idle.push(`and ${more} more VIPs have a pool that does not serve`);
  return { ...status, hosts, ...networks, idleVips: idle, digest: await digest };
}

/** Counters of the host's DIPs, in their order. The CPU time is hidden from operators of a tenant. */
function hostCounters(
  { agentStreams }: ClusterStatusOptions,
  hostId: HostId,
  dips: readonly DipId[],
  tenant: string | null,
): ananta.v1.HostCounters.$Properties | null {
  const traffic = agentStreams.traffic.find(hostId);
  if (traffic === null) return null;
  const counted = dips.map((id) => traffic.backends.get(id));
  return {
    readAtMs: traffic.readAtMs,
    cpuMs: tenant === null ? traffic.cpuMs : 0,
    packets: counted.map((one) => one?.packets ?? 0),
    bytes: counted.map((one) => one?.bytes ?? 0),
  };
}

/** Returns the status without the hosts. */
function statusNow(options: ClusterStatusOptions, tenant: string | null): ananta.v1.ClusterStatusResponse.$Properties {
  const { replica, pipeline, acknowledgements } = options;
  const { state } = replica;
  const raft = replica.raft().status();
  const appliedIndex = replica.appliedIndex();
  const acknowledged = new Map(acknowledgements.muxes().map((report) => [muxKey(report), report]));
  const reports = new Map(pipeline.muxPool.confirmations().map((report) => [muxKey(report), report]));
  return {
    identity: ownIdentity(replica),
    role: raft.role,
    term: raft.term,
    leader: raft.leader ?? 0,
    commitIndex: raft.commitIndex,
    appliedIndex,
    // Raft no-ops and membership changes do not affect MUXes, so those entries count as in force.
    muxSafeIndex:
      replica.muxSafeIndex.value >= state.appliedIndex
        ? Math.max(replica.muxSafeIndex.value, appliedIndex)
        : replica.muxSafeIndex.value,
    ageMs: replica.quorumAgeMs(),
    pid: options.pid,
    certificateExpiresAtMs: replica.env.certificateExpiresAtMs(),
    certificateLifetimeMs: replica.env.certificateLifetimeMs(),
    version: options.version,
    build: options.build,
    checkpointIndex: options.checkpoints.newest?.index ?? 0,
    checkpointDigest: options.checkpoints.newest?.digest ?? "",
    featureLevel: state.site === null ? 0 : state.featureLevel,
    serverName: options.serverName ?? "",
    builtInNetwork: replica.config.builtInNetwork ?? 0,
    featureLevelMax: replica.config.raft.featureLevel,
    notVoting: raft.notVoting ?? "",
    lastIndex: raft.lastIndex,
    lastTerm: raft.lastTerm,
    stalledMs: wireMs(raft.stalledMs),
    cannotLead: raft.cannotLead ?? "",
    linkTroubleMs: wireMs(options.links.leaderTroubleMs()),
    replicas: replica.members().map(({ nodeId, apiAddress, raftAddress, role }) => {
      const peer = raft.peers.find(({ id }) => id === nodeId);
      return {
        nodeId,
        address: apiAddress,
        raftAddress,
        membership: role,
        ...(peer && { matchIndex: peer.matchIndex, replication: peer.state, stalledMs: wireMs(peer.stalledMs) }),
        ...(peer?.lastHeardMsAgo === undefined || peer.lastHeardMsAgo === null
          ? {}
          : { heardMsAgo: Math.round(peer.lastHeardMsAgo) }),
      };
    }),
    muxes: state.muxes().map((mux) => {
      const report = reports.get(muxKey(mux)) ?? acknowledged.get(muxKey(mux));
      const renewedMsAgo = pipeline.isLeading ? pipeline.muxPool.renewedMsAgo(mux) : null;
      const counters = tenant === null ? options.muxStreams.counters(mux) : null;
      return {
        ...pick(mux, "muxId", "name", "incarnation", "state", "address"),
        ...given({
          addressIpv6: mux.addressIpv6,
          drain: mux.drain === undefined ? undefined : drainOf(mux.drain, state),
        }),
        index: report?.index ?? 0,
        ...(renewedMsAgo === null ? {} : { renewedMsAgo: Math.round(renewedMsAgo) }),
        ...(counters === null ? {} : { counters }),
        connectedHere: options.muxStreams.isConnected(mux.name),
      };
    }),
    nameConflicts: tenant === null ? [...pipeline.names.conflicts()] : [],
    grantsWithheld: tenant === null ? withheld(state) : state.unsettledEpoch() === null ? "" : "the site was restored",
    vips: tenant === null ? state.vipCount : state.objects("Vip", tenant).length,
    stages: (tenant === null ? pipeline.counters() : []).map(({ name, priority, events }) => ({
      name,
      priority,
      queued: sum(events, ({ queued }) => queued),
      handled: sum(events, ({ handled }) => handled),
      refused: sum(events, ({ refusedFull, refusedShare, refusedLate }) => refusedFull + refusedShare + refusedLate),
      events: events.map((event) => ({ ...event, refusedFull: event.refusedFull + event.refusedShare })),
    })),
  };
}

/** Yields the status of one host per step: a large site has thousands, with a hundred thousand DIPs. */
function* hostsNow(
  options: ClusterStatusOptions,
  tenant: string | null,
  hasTraffic: boolean,
): Generator<HostStatus, void> {
  const { state } = options.replica;
  const { portReports } = options.agentStreams;
  const isShown = (id: DipId): boolean => tenant === null || state.dip(id)?.tenant === tenant;
  const connected = options.agentStreams.connectedHosts();
  for (const host of state.hosts()) {
    const shown = host.dips.filter(isShown);
    if (tenant !== null && shown.length === 0) continue;
    const dips = shown.map((id) => state.dip(id));
    const portShortages = portReports
      .withoutPorts(host.hostId)
      .filter(({ dipId }) => isShown(dipId))
      .slice(0, DIPS_NAMED_MAX)
      .map((dip) => ({ dip: state.dip(dip.dipId)?.address ?? String(dip.dipId), text: withoutPortsText(dip) }));
    yield {
      ...pick(host, "hostId", "name", "incarnation"),
      dips: dips.map((dip) => dip?.address ?? ""),
      dipTenants: dips.map((dip) => dip?.tenant ?? ""),
      connectedHere: connected.has(host.hostId),
      fenced: state.fence(host.hostId)?.reason ?? "",
      silent: silence(options, host),
      unreached: options.pipeline.hostWatch.unreachedText(host.hostId),
      lateAgent: options.pipeline.hostWatch.lateAgent(host) ?? "",
      problem: portReports.problem(host.hostId),
      warnings: tenant === null ? [...portReports.warnings(host.hostId)] : [],
      ...given({
        drain: host.drain === undefined ? undefined : drainOf(host.drain, state),
        counters: hasTraffic ? hostCounters(options, host.hostId, shown, tenant) : null,
      }),
      portShortages,
      withoutPorts: portShortages.map(({ dip, text }) => `${dip} ${text}`),
      portWarnings: portWarnings(state, portReports, host.hostId)
        .filter(({ dip }) => isShown(dip.dipId))
        .slice(0, DIPS_NAMED_MAX)
        .map(portWarningText),
      certificateExpiresAtMs: portReports.certificateExpiresAtMs(host.hostId),
      certificateLifetimeMs: portReports.certificateLifetimeMs(host.hostId),
      otherRegion: portReports.otherRegion(host.hostId).flatMap(({ vipId, bytes }) => {
        const ref = state.vip(vipId)?.ref;
        return ref === undefined || (tenant !== null && ref.tenant !== tenant)
          ? []
          : { tenant: ref.tenant, vip: ref.name, bytes };
      }),
    };
  }
}
