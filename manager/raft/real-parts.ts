/** The storage and the transport of a replica, from its settings. Tests pass others to `createRaftNode`. */
import { hex } from "../../lib/core/hex.js";
import { given } from "../../lib/core/present.js";
import type { Env, Log } from "../../lib/runtime/env.js";
import type { RaftNodeConfig } from "./raft-node.js";
import { LevelStorage } from "./storage/level-storage.js";
import type { RaftStorage } from "./storage/storage.js";
import { GrpcTransport } from "./transport/grpc-transport.js";
import type { RaftTransport } from "./transport/transport.js";

export const levelStorage = (env: Env, config: RaftNodeConfig): RaftStorage =>
  new LevelStorage({
    disk: env.disk,
    clock: env.clock,
    folder: config.dataFolder,
    owner: { clusterId: config.clusterId, clusterEpoch: config.clusterEpoch, nodeId: config.id },
    bootstrap: config.bootstrap,
    join: config.join === true ? hex(env.entropy(16)) : null,
  });

export const grpcTransport = (env: Env, config: RaftNodeConfig, log: Log): RaftTransport =>
  new GrpcTransport({
    env,
    log,
    id: config.id,
    address: config.address ?? config.voters.get(config.id) ?? "",
    clusterId: config.clusterId,
    clusterEpoch: config.clusterEpoch,
    redialMaxMs: config.electionTimeoutMinMs,
    ...given({ featureLevel: config.featureLevel }),
  });
