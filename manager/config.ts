/** All settings of a Manager replica. Their rows and comments are the source of docs/reference/settings.md. */
import { z } from "zod";
import type { NodeId } from "../lib/core/brands.js";
import { CLUSTER_EPOCH_MAX } from "../lib/core/cluster-epoch.js";
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX } from "../lib/core/feature-level.js";
import { isPrefix } from "../lib/core/prefix.js";
import { tlsSettings } from "../lib/tls/settings.js";
import { clusterId, folderPath, insecure, logLevel, opsAddress, processName } from "../lib/settings/setting-parts.js";
import { type Checked, defaultsOf, derived, hostPort, integer, type Options } from "../lib/settings/settings.js";
import { dnsSettings } from "./dns/settings.js";
import type { DnsConfig } from "./dns/zone.js";
import { AUDIT_SETTINGS, type AuditSettings } from "./history/change-history.js";
import { HISTORY_SETTINGS, type HistorySettings } from "./history/ownership-history.js";
import { DELTA_ENTRIES } from "./projection/effect-log.js";
import { MUX_TIMINGS, type MuxTimings } from "./stages/mux-pool-management.js";
import { REQUEST_RATES, type RequestRates } from "./stages/request-buckets.js";

/**
 * Default timings of Raft. Heartbeats every 30 ms keep an election timeout of 150 ms safe on a busy two-core machine
 * (measured, docs/internals/decisions). The settings below explain the fields that they change.
 */
export const RAFT_TIMINGS = {
  tickMs: 10,
  heartbeatMs: 30,
  electionTimeoutMinMs: 150,
  electionTimeoutMaxMs: 250,
  snapshotEveryEntries: 10_000,
  /** Number of entries kept before a snapshot's index, for followers that lag a little. */
  trailingEntries: 5_000,
  /** Maximum bytes of proposals that are not yet committed. */
  uncommittedBytesMax: 16 * 1024 * 1024,
  storageStallMs: 1_000,
  leaseReads: false,
  /** Highest feature level that this replica supports. Only tests set it. */
  featureLevel: FEATURE_LEVEL_MAX,
};
export type RaftTimings = Readonly<typeof RAFT_TIMINGS>;

const DAY_MS = 86_400_000;
const MUX_TIMEOUT_MS = MUX_TIMINGS.leaseMs + MUX_TIMINGS.withdrawMs + MUX_TIMINGS.marginMs;
const prefix = z.string().refine(isPrefix, "is not a prefix; write it as in 203.0.113.0/24");

const replica = z.object({
  /** Identity of the replica. */
  nodeId: integer(1, 65_535),
  /** Address "host:port" for Raft between replicas. */
  raftAddress: hostPort,
  /** Address "host:port" for operators, agents, MUXes and the other replicas. */
  apiAddress: hostPort,
});

export const managerSettings = z.object({
  /** Identity of this replica. Never give it to another replica later. */
  nodeId: replica.shape.nodeId,
  /**
   * Name of the replica's server, so that `ananta status` knows which Managers fail together.
   * Default: that of the MUX or host with its address.
   */
  serverName: processName.optional(),
  clusterId,
  /** Number of times the cluster was restored from a snapshot file, plus one. */
  clusterEpoch: integer(1, CLUSTER_EPOCH_MAX).default(1),
  /** Folder for log, hard state and snapshots, on a local disk. No other process may use it. */
  dataFolder: folderPath,
  /** Formats the empty folder of a new cluster, which otherwise counts as lost. Set it for the first start only. */
  bootstrap: z.boolean().default(false),
  /**
   * Feature level of a new cluster with processes of [older releases](older-releases.md). It is equal on the first
   * replicas, and holds if they all support it. It has no effect on a cluster that exists.
   */
  initialFeatureLevel: derived(integer(FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX), "the newest"),
  /** Formats the empty folder of a replica that joins a running cluster, with a `nodeId` that was never used. */
  join: z.boolean().default(false),
  /** Confirms that a [copied data folder](operations.md#replace-a-manager) lacks nothing. Set it for one start only. */
  trustDataFolder: z.boolean().default(false),
  /** If a majority sets it, the leader reads [under a lease](../internals/consensus.md) instead of asking a quorum. */
  leaseReads: z.boolean().default(RAFT_TIMINGS.leaseReads),
  /**
   * Shortest silence of the leader that begins an election; the longest is 5/3 of it. It grows by itself on
   * [slow sites](../internals/consensus.md#design).
   */
  electionTimeoutMs: integer(100, 60_000).default(RAFT_TIMINGS.electionTimeoutMinMs),
  /** Time for one disk write after which the leader hands over. It grows by itself if all writes are slow. */
  storageStallMs: integer(100, 20_000).default(RAFT_TIMINGS.storageStallMs),
  /** Silence of a MUX after which grants no longer wait for it. It grows by itself to 10 s while MUXes are late. */
  muxTimeoutMs: integer(MUX_TIMEOUT_MS, 600_000).default(MUX_TIMEOUT_MS),
  /** Number of applied entries between two snapshots. Half as many stay in the log, for replicas that lag a little. */
  snapshotEveryEntries: integer(100, 1_000_000).default(RAFT_TIMINGS.snapshotEveryEntries),
  /**
   * Number of log entries whose changes stay in memory, up to 500,000 changes in all. A MUX or agent that is further
   * behind gets its whole view. Keep it well above the entries of 3 s, because an idle agent lags that much.
   */
  deltaEntries: integer(100, 500_000).default(DELTA_ENTRIES),
  /**
   * The first replicas of the cluster, including this one; later members are in the log. A replica that joins lists
   * itself and some of the others. These addresses win over those in the log.
   */
  replicas: z.array(replica).min(1).max(18), // more than are ever needed
  opsAddress,
  /** Address "host:port" that serves only [the health of VIPs](dns.md#health-for-other-load-balancers) over HTTP. */
  healthAddress: hostPort.nullable().default(null),
  /** Days for which past owners of SNAT ports are kept. */
  historyDays: integer(1, 3_650).default(HISTORY_SETTINGS.retentionMs / DAY_MS),
  /** Maximum number of past owners, about 150 bytes each. The oldest are removed first. */
  historyRecordsMax: integer(1_000, 1_000_000_000).default(HISTORY_SETTINGS.recordsMax),
  /** Days for which the [audit log](security.md#audit-log) keeps changes by operators. */
  auditDays: integer(1, 36_500).default(AUDIT_SETTINGS.retentionMs / DAY_MS),
  /** Maximum number of changes in the audit log, about 200 bytes each. The tenant with most loses its oldest. */
  auditRecordsMax: integer(1_000, 10_000_000).default(AUDIT_SETTINGS.recordsMax),
  /** [DNS server](#dns) of the replica. */
  dns: dnsSettings.nullable().default(null),
  /**
   * Canonical prefixes that contain all VIPs, as in `["203.0.113.0/24", "2001:db8:1::/48"]`; equal on all replicas.
   * Stored VIPs stay. Default: any unicast address except loopback, link-local, 0.0.0.0/8 and 240.0.0.0/4.
   */
  vipPrefixes: z.array(prefix).max(256).default([]), // routers have only a few, so more are a mistake
  /**
   * Canonical loopback and link-local prefixes that checks of [global endpoints](dns.md) may reach, as in
   * `["127.0.0.0/8"]`. All other addresses are permitted.
   */
  endpointCheckPrefixes: z.array(prefix).max(16).default([]),
  /** Rate of SNAT requests of one DIP; 0: no limit. */
  snatRequestsPerSecond: integer(0, 1_000_000).default(REQUEST_RATES.dip.perSecond),
  /** Burst of SNAT requests of one DIP. */
  snatRequestBurst: integer(1, 10_000_000).default(REQUEST_RATES.dip.burst),
  /** Rate of SNAT requests of a tenant, per unit of its weight; 0: no limit. */
  tenantSnatRequestsPerSecond: integer(0, 1_000_000).default(REQUEST_RATES.tenant.perSecond),
  /** Burst of SNAT requests of a tenant, per unit of its weight. */
  tenantSnatRequestBurst: derived(integer(1, 10_000_000), "the requests of 2 s"),
  ...tlsSettings,
  insecure,
  /** First port of the [built-in network](diagnostics.md#is-it-the-load-balancer) of `npm start`, which sets it. */
  builtInNetwork: integer(1, 65_535).nullable().default(null),
  logLevel,
});

export type ManagerSettings = Checked<typeof managerSettings>;

export interface ReplicaAddresses extends Checked<typeof replica> {
  readonly nodeId: NodeId;
}

/** The settings, and the values that follow from them for the parts of a replica. */
export interface ManagerConfig extends Omit<ManagerSettings, "dns"> {
  readonly nodeId: NodeId;
  readonly initialFeatureLevel: number;
  readonly replicas: readonly ReplicaAddresses[];
  readonly dns: DnsConfig | null;
  readonly raft: RaftTimings;
  readonly mux: MuxTimings;
  readonly history: HistorySettings;
  readonly audit: AuditSettings;
  readonly requestRates: RequestRates;
}

export type ManagerOptions = Options<
  Omit<ManagerConfig, "initialFeatureLevel"> & Pick<ManagerSettings, "initialFeatureLevel">,
  "nodeId" | "clusterId" | "dataFolder" | "replicas",
  "raft" | "mux" | "history" | "audit" | "requestRates"
>;

/** Completes `options` with the defaults, and with the values that follow from settings. */
export function managerConfig(options: ManagerOptions): ManagerConfig {
  const settings = { ...defaultsOf(managerSettings), dns: null, ...options };
  const { electionTimeoutMs, snapshotEveryEntries, tenantSnatRequestsPerSecond: tenantRate } = settings;
  return {
    ...settings,
    initialFeatureLevel: settings.initialFeatureLevel ?? FEATURE_LEVEL_MAX,
    raft: {
      ...RAFT_TIMINGS,
      // Heartbeats keep their interval, so that the replicas of a cluster may differ in their election timeout.
      electionTimeoutMinMs: electionTimeoutMs,
      electionTimeoutMaxMs: (RAFT_TIMINGS.electionTimeoutMaxMs * electionTimeoutMs) / RAFT_TIMINGS.electionTimeoutMinMs,
      snapshotEveryEntries,
      trailingEntries: Math.floor(snapshotEveryEntries / 2),
      storageStallMs: settings.storageStallMs,
      leaseReads: settings.leaseReads,
      ...options.raft,
    },
    mux: { ...MUX_TIMINGS, marginMs: MUX_TIMINGS.marginMs + settings.muxTimeoutMs - MUX_TIMEOUT_MS, ...options.mux },
    history: { retentionMs: settings.historyDays * DAY_MS, recordsMax: settings.historyRecordsMax, ...options.history },
    audit: { retentionMs: settings.auditDays * DAY_MS, recordsMax: settings.auditRecordsMax, ...options.audit },
    requestRates: {
      dip: { perSecond: settings.snatRequestsPerSecond, burst: settings.snatRequestBurst },
      tenant: { perSecond: tenantRate, burst: settings.tenantSnatRequestBurst ?? Math.max(1, 2 * tenantRate) },
      ...options.requestRates,
    },
  };
}
