/** Settings of a Manager as operators write them in file, environment and flags (docs/reference/settings.md). */
import { z } from "zod";
import { nodeId } from "../lib/core/brands.js";
import { CLUSTER_EPOCH_MAX } from "../lib/core/cluster-epoch.js";
import { FEATURE_LEVEL_FIRST, FEATURE_LEVEL_MAX } from "../lib/core/feature-level.js";
import { tlsSettings } from "../lib/runtime/node/tls/settings.js";
import { clusterId, folderPath, logLevel, processName } from "../lib/runtime/setting-parts.js";
import { derived, hostPort } from "../lib/runtime/settings.js";
import { isPrefix } from "../lib/core/prefix.js";
import { managerConfig, RAFT_TIMINGS, type ManagerConfig } from "./config.js";
import { dnsConfigOf, dnsSettings } from "./dns/settings.js";
import { AUDIT_SETTINGS } from "./history/change-history.js";
import { MUX_TIMINGS } from "./stages/mux-pool-management.js";
import { REQUEST_RATES } from "./stages/request-buckets.js";

const id = z.number().int().min(1).max(65_535);
/**
 * Maximum number of configured replicas: founders, and for a replica that joins also itself. More than are ever needed.
 */
const REPLICAS_MAX = 18;
/** Maximum number of VIP prefixes. Routers have only a few, so more are a mistake. */
const VIP_PREFIXES_MAX = 256;
const ENDPOINT_CHECK_PREFIXES_MAX = 16;
const prefix = z.string().refine(isPrefix, "is not a prefix; write it as in 203.0.113.0/24");
const DAY_MS = 86_400_000;
const MUX_TIMEOUT_MS = MUX_TIMINGS.leaseMs + MUX_TIMINGS.withdrawMs + MUX_TIMINGS.marginMs;

export const managerSettings = z.object({
  nodeId: id,
  serverName: processName.optional(),
  clusterId,
  clusterEpoch: z.number().int().min(1).max(CLUSTER_EPOCH_MAX).default(1),
  dataFolder: folderPath,
  bootstrap: z.boolean().default(false),
  /** Feature level of a new cluster; absent: the newest level of this build. */
  initialFeatureLevel: derived(z.number().int().min(FEATURE_LEVEL_FIRST).max(FEATURE_LEVEL_MAX), "the newest"),
  join: z.boolean().default(false),
  trustDataFolder: z.boolean().default(false),
  leaseReads: z.boolean().default(false),
  electionTimeoutMs: z.number().int().min(100).max(60_000).default(RAFT_TIMINGS.electionTimeoutMinMs),
  storageStallMs: z.number().int().min(100).max(20_000).default(RAFT_TIMINGS.storageStallMs),
  muxTimeoutMs: z.number().int().min(MUX_TIMEOUT_MS).max(600_000).default(MUX_TIMEOUT_MS),
  snapshotEveryEntries: z.number().int().min(100).max(1_000_000).default(RAFT_TIMINGS.snapshotEveryEntries),
  replicas: z
    .array(z.object({ nodeId: id, raftAddress: hostPort, apiAddress: hostPort }))
    .min(1)
    .max(REPLICAS_MAX),
  opsAddress: hostPort.nullable().default(null),
  healthAddress: hostPort.nullable().default(null),
  historyDays: z.number().int().min(1).max(3_650).default(30),
  historyRecordsMax: z.number().int().min(1_000).max(1_000_000_000).default(2_000_000),
  auditDays: z
    .number()
    .int()
    .min(1)
    .max(36_500)
    .default(AUDIT_SETTINGS.retentionMs / DAY_MS),
  auditRecordsMax: z.number().int().min(1_000).max(10_000_000).default(AUDIT_SETTINGS.recordsMax),
  dns: dnsSettings.nullable().default(null),
  vipPrefixes: z.array(prefix).max(VIP_PREFIXES_MAX).default([]),
  endpointCheckPrefixes: z.array(prefix).max(ENDPOINT_CHECK_PREFIXES_MAX).default([]),
  snatRequestsPerSecond: z.number().int().min(0).max(1_000_000).default(REQUEST_RATES.dip.perSecond),
  snatRequestBurst: z.number().int().min(1).max(10_000_000).default(REQUEST_RATES.dip.burst),
  tenantSnatRequestsPerSecond: z.number().int().min(0).max(1_000_000).default(REQUEST_RATES.tenant.perSecond),
  /** Burst of a tenant's SNAT requests; absent: the number of requests in two seconds at the configured rate. */
  tenantSnatRequestBurst: derived(z.number().int().min(1).max(10_000_000), "the requests of 2 s"),
  ...tlsSettings,
  insecure: z.boolean().default(false),
  builtInNetwork: z.number().int().min(1).max(65_535).nullable().default(null),
  logLevel,
});

export type ManagerSettings = z.infer<typeof managerSettings>;

export function configOf(settings: ManagerSettings): ManagerConfig {
  const { clusterEpoch, dataFolder, bootstrap, join, replicas, opsAddress, healthAddress } = settings;
  const { leaseReads, snapshotEveryEntries, electionTimeoutMs, storageStallMs } = settings;
  const scaled = (ms: number): number => (ms * electionTimeoutMs) / RAFT_TIMINGS.electionTimeoutMinMs;
  return managerConfig({
    nodeId: nodeId(settings.nodeId),
    clusterId: settings.clusterId,
    clusterEpoch,
    dataFolder,
    bootstrap,
    initialFeatureLevel: settings.initialFeatureLevel,
    join,
    trustDataFolder: settings.trustDataFolder,
    raft: {
      leaseReads,
      snapshotEveryEntries,
      // Half as many entries are kept before a snapshot's index, for followers that lag a little.
      trailingEntries: Math.floor(snapshotEveryEntries / 2),
      // Heartbeats keep their interval, so that the replicas of a cluster may differ in this setting.
      electionTimeoutMinMs: electionTimeoutMs,
      electionTimeoutMaxMs: scaled(RAFT_TIMINGS.electionTimeoutMaxMs),
      storageStallMs,
    },
    mux: { marginMs: MUX_TIMINGS.marginMs + settings.muxTimeoutMs - MUX_TIMEOUT_MS },
    replicas: replicas.map((replica) => ({ ...replica, nodeId: nodeId(replica.nodeId) })),
    opsAddress,
    healthAddress,
    vipPrefixes: settings.vipPrefixes,
    builtInNetwork: settings.builtInNetwork,
    dns: settings.dns === null ? null : dnsConfigOf(settings.dns),
    endpointCheckPrefixes: settings.endpointCheckPrefixes,
    requestRates: {
      dip: { perSecond: settings.snatRequestsPerSecond, burst: settings.snatRequestBurst },
      tenant: {
        perSecond: settings.tenantSnatRequestsPerSecond,
        burst: settings.tenantSnatRequestBurst ?? Math.max(1, 2 * settings.tenantSnatRequestsPerSecond),
      },
    },
    audit: { retentionMs: settings.auditDays * DAY_MS, recordsMax: settings.auditRecordsMax },
    history: { retentionMs: settings.historyDays * DAY_MS, recordsMax: settings.historyRecordsMax },
  });
}
