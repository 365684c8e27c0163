/** Settings of a replica's Raft node, from those of its Manager. */
import type { NodeId } from "../lib/core/brands.js";
import { CLUSTER_EPOCH_MAX, isClusterEpoch } from "../lib/core/cluster-epoch.js";
import { AnantaError } from "../lib/core/errors.js";
import type { ManagerConfig, ReplicaAddresses } from "./config.js";
import type { RaftNodeConfig } from "./raft/index.js";

/** Number of different offsets between snapshots, so that five replicas write theirs one after the other. */
const SNAPSHOT_TURNS = 5;

/** Returns this replica's addresses. Throws INVALID_ARGUMENT if node id, epoch, `join` or `bootstrap` is wrong. */
export function ownAddresses(config: ManagerConfig): ReplicaAddresses {
  const invalid = (message: string): AnantaError => new AnantaError("INVALID_ARGUMENT", message);
  const addresses = config.replicas.find(({ nodeId }) => nodeId === config.nodeId);
  if (addresses === undefined) throw invalid(`replicas: node ${config.nodeId} itself is not among them`);
  if (!isClusterEpoch(config.clusterEpoch))
    throw invalid(`clusterEpoch: is an integer from 1 to ${CLUSTER_EPOCH_MAX}, not ${config.clusterEpoch}`);
  if (config.join && config.bootstrap)
    throw invalid("a replica is told to bootstrap a cluster or to join one, not both");
  return addresses;
}

export function raftConfigOf(config: ManagerConfig, joinedWith: RaftNodeConfig["joinedWith"]): RaftNodeConfig {
  const { nodeId: id, clusterId, clusterEpoch, dataFolder, bootstrap, join, replicas, raft } = config;
  const founders = join ? replicas.filter(({ nodeId }) => nodeId !== id) : replicas;
  const { raftAddress: address, apiAddress: service } = ownAddresses(config);
  return {
    id,
    voters: new Map<NodeId, string>(founders.map(({ nodeId, raftAddress }) => [nodeId, raftAddress])),
    services: new Map<NodeId, string>(founders.map(({ nodeId, apiAddress }) => [nodeId, apiAddress])),
    address,
    service,
    joinedWith,
    clusterId,
    clusterEpoch,
    dataFolder,
    bootstrap,
    join,
    trustsFolder: config.trustDataFolder,
    snapshotOffset: Math.floor((raft.snapshotEveryEntries * (id % SNAPSHOT_TURNS)) / SNAPSHOT_TURNS),
    ...raft,
  };
}
