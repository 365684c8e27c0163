/** All metrics of a Manager replica. */
import { isAbsent } from "../lib/dataplane/host-probe.js";
import { type Distribution, type Metric, type Sample, samplesBy } from "../lib/runtime/metrics.js";
import { OUTCOMES } from "./dns/dns-server.js";
import type { Manager } from "./manager.js";
import type { RaftEvents } from "./raft/index.js";
import type { EventCounters } from "./seda/stage.js";
import type { SnatContest } from "./state/state-machine.js";
import { trafficMetrics } from "./traffic-metrics.js";

export function managerMetrics(manager: Manager): readonly Metric[] {
  return [
    ...raftMetrics(manager),
    ...stateMetrics(manager),
    ...streamMetrics(manager),
    ...stageMetrics(manager),
    ...dnsMetrics(manager),
    ...trafficMetrics(manager),
  ];
}

/** Upper bounds in seconds, from a fast disk or link to one that is of no use. */
const TIME_BUCKETS = [0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5];

/** Histograms of the times that Raft reports to `times`. */
export const raftHistograms = (times: Pick<RaftEvents, "synced" | "answered">): readonly Distribution[] => [
  {
    name: "ananta_raft_sync_duration_seconds",
    help: "Histogram of the time in which a write to the log becomes durable.",
    buckets: TIME_BUCKETS,
    subscribe: (observe) => (times.synced = (ms) => observe({ value: ms / 1_000 })),
  },
  {
    name: "ananta_raft_peer_round_trip_seconds",
    help: "Histogram of the time in which a peer answers a heartbeat, with the delays of both processes; on the leader.",
    labels: ["peer"],
    buckets: TIME_BUCKETS,
    subscribe: (observe) =>
      (times.answered = (peer, ms) => observe({ labels: { peer: String(peer) }, value: ms / 1_000 })),
  },
];

const one = (read: () => number): (() => readonly Sample[]) => {
  return () => [{ value: read() }];
};

const gauge = (name: string, help: string, read: () => number): Metric => ({ name, help, read: one(read) });

function raftMetrics(manager: Manager): readonly Metric[] {
  return [
    gauge("ananta_raft_term", "Current Raft term.", () => manager.raftStatus().term),
    gauge("ananta_raft_is_leader", "1 on the leader.", () => (manager.raftStatus().role === "leader" ? 1 : 0)),
    gauge(
      "ananta_raft_commit_index",
      "Newest log index known to be committed.",
      () => manager.raftStatus().commitIndex,
    ),
    gauge("ananta_raft_applied_index", "Newest log index applied here.", () => manager.raftStatus().appliedIndex),
    gauge("ananta_raft_first_index", "Oldest log index kept here.", () => manager.raftStatus().firstIndex),
    gauge(
      "ananta_raft_snapshot_index",
      "Log index of the newest snapshot here.",
      () => manager.raftStatus().snapshotIndex,
    ),
    gauge(
      "ananta_raft_snapshot_duration_seconds",
      "Time that writing the newest snapshot took; 0 before the first one of this process.",
      () => manager.raftStatus().snapshotMs / 1_000,
    ),
    gauge(
      "ananta_raft_restore_duration_seconds",
      "Time that the last restore from a snapshot took; 0 without one in this process.",
      () => manager.raftStatus().restoreMs / 1_000,
    ),
    {
      name: "ananta_raft_impossible_messages_total",
      help: "Messages of replicas that were dropped because no correct replica sends them.",
      read: one(() => manager.raftStatus().droppedMessages),
    },
    gauge(
      "ananta_raft_proposals_waiting",
      "Log entries that this leader has proposed, and not yet applied.",
      () => manager.raftStatus().proposals.waiting,
    ),
    {
      name: "ananta_raft_proposals_failed_total",
      help: "Proposals by reason: refused, or lost with the leadership. A write that finds no leader makes none.",
      labels: ["reason"],
      read: () => {
        const { refused, lost } = manager.raftStatus().proposals;
        return samplesBy("reason", { refused, lost });
      },
    },
    gauge("ananta_raft_cannot_lead", "1 while a majority could not work with this replica as its leader.", () =>
      Number(manager.raftStatus().cannotLead !== null),
    ),
    {
      name: "ananta_raft_peer_lag_entries",
      help: "Log entries by which a peer is behind; on the leader.",
      labels: ["peer"],
      read: () => {
        const { peers, lastIndex } = manager.raftStatus();
        return peers.map(({ id, matchIndex }) => ({ labels: { peer: String(id) }, value: lastIndex - matchIndex }));
      },
    },
  ];
}

function stateMetrics(manager: Manager): readonly Metric[] {
  const { state } = manager;
  return [
    gauge(
      "ananta_mux_safe_index",
      "Log index that every live MUX has in force, as known here.",
      () => manager.muxSafeIndex.value,
    ),
    {
      name: "ananta_muxes",
      help: "MUXes by state: live, lost, left. A lost one that an operator has drained counts as left.",
      labels: ["state"],
      read: () =>
        (["live", "lost", "left"] as const).map((of) => ({
          labels: { state: of },
          value: state
            .muxes()
            .filter(({ state: now, drain }) => (now === "lost" && drain !== undefined ? "left" : now) === of).length,
        })),
    },
    gauge(
      "ananta_muxes_drained",
      "MUXes that an operator has drained, whatever their state.",
      () => state.muxes().filter(({ drain }) => drain !== undefined).length,
    ),
    gauge("ananta_vips", "Configured VIPs.", () => state.vipCount),
    gauge(
      "ananta_vips_withdrawn",
      "VIPs whose routes are withdrawn for a time, by overload or by an operator.",
      () => state.withdrawnVips,
    ),
    gauge(
      "ananta_muxes_overloaded",
      "MUXes that report overload; on the leader.",
      () => manager.pipeline.overload.overloadedMuxes,
    ),
    {
      name: "ananta_overload_withdrawals_total",
      help: "Withdrawals by this replica, as the leader, of VIPs that overloaded MUXes; those that were committed.",
      read: one(() => manager.pipeline.overload.withdrawals),
    },
    gauge("ananta_hosts", "Known hosts.", () => state.hosts().length),
    gauge(
      "ananta_hosts_expired",
      "Hosts that answer neither MUXes nor Managers: their DIPs get no new connections.",
      () => state.hosts().filter(({ isExpired }) => isExpired).length,
    ),
    gauge(
      "ananta_hosts_without_agent",
      "Hosts whose kernel serves while their agent is stalled or not running; 0 except on the leader.",
      () => state.hosts().filter((host) => isAbsent(manager.pipeline.hostWatch.lateAgent(host))).length,
    ),
    gauge(
      "ananta_hosts_drained",
      "Hosts that an operator has drained.",
      () => state.hosts().filter(({ drain }) => drain !== undefined).length,
    ),
    {
      name: "ananta_snat_ranges",
      help: "SNAT ranges of 8 ports over all VIPs, by protocol and state: owned, quarantined, excluded, free.",
      labels: ["protocol", "state"],
      read: () => {
        const usage = state.snatUsage();
        return ([6, 17] as const).flatMap((protocol) =>
          (["owned", "quarantined", "excluded", "free"] as const).map((of) => ({
            labels: { protocol: protocol === 6 ? "tcp" : "udp", state: of },
            value: usage.reduce((sum, vip) => sum + (vip.protocol === protocol ? vip[of] : 0), 0),
          })),
        );
      },
    },
    {
      name: "ananta_snat_recalled_ranges",
      help: "SNAT ranges recalled from their owners, because others lack their fair share of a VIP's ports.",
      labels: ["protocol"],
      read: () => contested(state, ({ asked }) => asked.reduce((sum, { ranges }) => sum + ranges, 0)),
    },
    {
      name: "ananta_snat_waiting_ranges",
      help: "SNAT ranges of their fair share that DIPs have requested in vain.",
      labels: ["protocol"],
      read: () => contested(state, ({ waiting }) => waiting.reduce((sum, { ranges }) => sum + ranges, 0)),
    },
  ];
}

const contested = (state: Manager["state"], of: (contest: SnatContest) => number): ReturnType<Metric["read"]> => {
  const contests = state.snatContests();
  return ([6, 17] as const).map((number) => ({
    labels: { protocol: number === 6 ? "tcp" : "udp" },
    value: contests.reduce((sum, contest) => sum + (contest.protocol === number ? of(contest) : 0), 0),
  }));
};

function streamMetrics(manager: Manager): readonly Metric[] {
  return [
    {
      name: "ananta_streams",
      help: "Streams of agents and MUXes to this replica.",
      labels: ["role"],
      read: () => {
        const { agents, muxes } = manager.streams();
        return samplesBy("role", { agent: agents, mux: muxes });
      },
    },
    {
      name: "ananta_snat_dips_running_short",
      help: "DIPs that use four fifths of their possible SNAT ports for one destination; of hosts with a stream here.",
      labels: ["protocol"],
      read: () => {
        const warnings = manager.portWarnings();
        return ([6, 17] as const).map((number) => ({
          labels: { protocol: number === 6 ? "tcp" : "udp" },
          value: warnings.filter(({ protocol }) => protocol === number).length,
        }));
      },
    },
    {
      name: "ananta_snat_requests_refused_by_rate_total",
      help: "Requests for SNAT ports refused because a DIP, or its tenant, exceeded its rate; on the leader.",
      labels: ["by"],
      read: () =>
        (["dip", "tenant"] as const).map((by) => ({ labels: { by }, value: manager.pipeline.grantsRefusedByRate[by] })),
    },
    gauge(
      "ananta_snat_windows_waiting",
      "Pairs of a host's stream and a tenant whose requests for SNAT ports wait because the tenant has too many open.",
      () => manager.tenantTurns.waitingCount,
    ),
    {
      name: "ananta_snat_requests_refused_by_window_total",
      help: "Requests for SNAT ports refused because they were sent beyond the window of their stream.",
      read: one(() => manager.tenantTurns.refusedCount),
    },
    gauge(
      "ananta_grants_waiting",
      "SNAT grants that are committed and wait until every live MUX has them in force; on the leader.",
      () => manager.pipeline.grantsWaiting,
    ),
  ];
}

/** Metrics of the leader by stage and kind of event. A kind is one priority within its stage. */
function stageMetrics(manager: Manager): readonly Metric[] {
  const each = (read: (counters: EventCounters) => readonly Sample[]): (() => readonly Sample[]) => {
    return () =>
      manager.stageReadings().flatMap(({ name, events }) =>
        events.flatMap((counters) =>
          read(counters).map(({ labels, value }) => {
            return { labels: { stage: name, event: counters.kind, ...labels }, value };
          }),
        ),
      );
  };
  const labels = ["stage", "event"];
  return [
    {
      name: "ananta_stage_queue_length",
      help: "Events that wait; on the leader. Each kind of event has one priority within its stage.",
      labels,
      read: each(({ queued }) => [{ value: queued }]),
    },
    {
      name: "ananta_stage_events_total",
      help: "Events handled; on the leader.",
      labels,
      read: each(({ handled }) => [{ value: handled }]),
    },
    {
      name: "ananta_stage_refused_total",
      help: "Events refused because the queue was full, their tenant had its share of it, or they waited too long (late).",
      labels: [...labels, "reason"],
      read: each(({ refusedFull, refusedShare, refusedLate }) =>
        samplesBy("reason", { full: refusedFull, share: refusedShare, late: refusedLate }),
      ),
    },
    {
      name: "ananta_stage_wait_seconds_total",
      help: "Time that handled events spent in the queue.",
      labels,
      read: each(({ waitMs }) => [{ value: waitMs / 1_000 }]),
    },
    {
      name: "ananta_stage_longest_wait_seconds",
      help: "Longest time that a handled event spent in the queue.",
      labels,
      read: each(({ waitMaxMs }) => [{ value: waitMaxMs / 1_000 }]),
    },
    {
      name: "ananta_stage_service_seconds_total",
      help: "Time that handling events took, without the wait for their commit.",
      labels,
      read: each(({ serviceMs }) => [{ value: serviceMs / 1_000 }]),
    },
  ];
}

function dnsMetrics({ dns }: Manager): readonly Metric[] {
  return [
    {
      name: "ananta_dns_queries_total",
      help: "DNS queries by outcome. Ignored and limited ones get no response.",
      labels: ["outcome"],
      read: () =>
        dns === null ? [] : OUTCOMES.map((outcome) => ({ labels: { outcome }, value: dns.server.counts[outcome] })),
    },
  ];
}
