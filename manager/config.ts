/** All settings of a Manager replica, with unit and default. */
import type { NodeId } from "../lib/core/brands.js";
import { FEATURE_LEVEL_MAX } from "../lib/core/feature-level.js";
import type { DnsConfig } from "./dns/zone.js";
import { AUDIT_SETTINGS, type AuditSettings } from "./history/change-history.js";
import { HISTORY_SETTINGS, type HistorySettings } from "./history/ownership-history.js";
import { REQUEST_RATES, type RequestRates } from "./stages/request-buckets.js";
import { MUX_TIMINGS, type MuxTimings } from "./stages/mux-pool-management.js";

export interface ManagerConfig {
  readonly nodeId: NodeId;
  /** Cluster id of 32 hex digits, the same on all replicas. Created once, when the site is set up. */
  readonly clusterId: string;
  /** Cluster epoch: 1 in a new cluster. Each restore from a snapshot file raises it. */
  readonly clusterEpoch: number;
  /** Folder on a local disk for log, hard state and snapshots. */
  readonly dataFolder: string;
  /** True formats the empty data folder of a new cluster. Otherwise an empty folder counts as lost state. */
  readonly bootstrap: boolean;
  /** Feature level of a new cluster, if its founders support it. It has no effect on a cluster that exists. */
  readonly initialFeatureLevel: number;
  /**
   * True formats the empty data folder of a replica that joins a running cluster with a node id that was never used.
   */
  readonly join: boolean;
  /** True: the operator confirms that the data folder is up to date, even if it is a copy. */
  readonly trustDataFolder: boolean;
  /**
   * Founders of the cluster, including this replica; later members are in the log. For a replica that joins: itself,
   * and replicas of the running cluster.
   */
  readonly replicas: readonly ReplicaAddresses[];
  /** Address "host:port" for metrics and health over HTTP; null: none. */
  readonly opsAddress: string | null;
  /** Address "host:port" for `GET /health/VIP`; null: none. */
  readonly healthAddress: string | null;
  readonly raft: RaftTimings;
  readonly mux: MuxTimings;
  readonly history: HistorySettings;
  readonly audit: AuditSettings;
  /** Canonical prefixes that contain all VIPs; empty: any unicast address. The same on all replicas. */
  readonly vipPrefixes: readonly string[];
  /** DNS server of this replica; null: none. */
  readonly dns: DnsConfig | null;
  /** Rate limits for SNAT requests. */
  readonly requestRates: RequestRates;
  /** Canonical prefixes of loopback and link-local addresses that checks of regional endpoints may reach. */
  readonly endpointCheckPrefixes: readonly string[];
  /** First port of the built-in network of `npm start`; null: the site has a real one. */
  readonly builtInNetwork: number | null;
}

export interface ReplicaAddresses {
  readonly nodeId: NodeId;
  /** Address "host:port" for Raft between replicas. */
  readonly raftAddress: string;
  /** Address for operators, agents, MUXes and the other replicas. */
  readonly apiAddress: string;
}

/**
 * Timings of Raft. Heartbeats every 30 ms keep an election timeout of 150 ms safe on a busy two-core machine (measured,
 * docs/internals/decisions).
 */
export interface RaftTimings {
  readonly tickMs: number;
  readonly heartbeatMs: number;
  readonly electionTimeoutMinMs: number;
  readonly electionTimeoutMaxMs: number;
  /** Number of applied entries between two snapshots. */
  readonly snapshotEveryEntries: number;
  /** Number of entries kept before a snapshot's index, for followers that lag a little. */
  readonly trailingEntries: number;
  /** Maximum bytes of proposals that are not yet committed. */
  readonly uncommittedBytesMax: number;
  /** Time in ms for one disk write after which the leader hands over its leadership. */
  readonly storageStallMs: number;
  /** True serves reads under a lease; see RaftNodeConfig. */
  readonly leaseReads: boolean;
  /** Highest feature level that this replica supports. Only tests set it. */
  readonly featureLevel: number;
}

export const RAFT_TIMINGS: RaftTimings = {
  tickMs: 10,
  heartbeatMs: 30,
  electionTimeoutMinMs: 150,
  electionTimeoutMaxMs: 250,
  snapshotEveryEntries: 10_000,
  trailingEntries: 5_000,
  uncommittedBytesMax: 16 * 1024 * 1024,
  storageStallMs: 1_000,
  leaseReads: false,
  featureLevel: FEATURE_LEVEL_MAX,
};

export type ManagerOptions = Omit<
  ManagerConfig,
  | "raft"
  | "mux"
  | "history"
  | "audit"
  | "requestRates"
  | "vipPrefixes"
  | "dns"
  | "endpointCheckPrefixes"
  | "builtInNetwork"
  | "opsAddress"
  | "healthAddress"
  | "bootstrap"
  | "initialFeatureLevel"
  | "join"
  | "trustDataFolder"
  | "clusterEpoch"
> & {
  readonly opsAddress?: string | null;
  readonly healthAddress?: string | null;
  readonly bootstrap?: boolean;
  readonly initialFeatureLevel?: number | undefined;
  readonly join?: boolean;
  readonly trustDataFolder?: boolean;
  readonly clusterEpoch?: number;
  readonly raft?: Partial<RaftTimings>;
  readonly mux?: Partial<MuxTimings>;
  readonly history?: Partial<HistorySettings>;
  readonly audit?: Partial<AuditSettings>;
  readonly vipPrefixes?: readonly string[];
  readonly dns?: DnsConfig | null;
  readonly requestRates?: Partial<RequestRates>;
  readonly endpointCheckPrefixes?: readonly string[];
  readonly builtInNetwork?: number | null;
};

/** Adds the defaults to the options. */
export function managerConfig(options: ManagerOptions): ManagerConfig {
  return {
    ...options,
    opsAddress: options.opsAddress ?? null,
    healthAddress: options.healthAddress ?? null,
    bootstrap: options.bootstrap ?? false,
    initialFeatureLevel: options.initialFeatureLevel ?? FEATURE_LEVEL_MAX,
    join: options.join ?? false,
    trustDataFolder: options.trustDataFolder ?? false,
    clusterEpoch: options.clusterEpoch ?? 1,
    raft: { ...RAFT_TIMINGS, ...options.raft },
    mux: { ...MUX_TIMINGS, ...options.mux },
    history: { ...HISTORY_SETTINGS, ...options.history },
    audit: { ...AUDIT_SETTINGS, ...options.audit },
    vipPrefixes: options.vipPrefixes ?? [],
    dns: options.dns ?? null,
    endpointCheckPrefixes: options.endpointCheckPrefixes ?? [],
    builtInNetwork: options.builtInNetwork ?? null,
    requestRates: { ...REQUEST_RATES, ...options.requestRates },
  };
}
