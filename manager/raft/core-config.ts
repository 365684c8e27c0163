/** Converts the node's settings in ms into the core's settings in ticks and bytes. */
import type { Env } from "../../lib/runtime/env.js";
import { simpleMembership } from "./core/membership.js";
import type { CoreConfig, Observe, VotingRight } from "./core/types.js";
import type { RaftNodeConfig } from "./raft-node.js";

/**
 * Maximum bytes of one append: far below gRPC's limit of 4 MiB, and large enough that costs per message do not matter.
 */
const APPEND_BYTES_MAX = 1024 * 1024;
/**
 * Maximum number of appends in flight per follower. At a round trip of 1 ms this is far more than a data-centre link
 * holds.
 */
const INFLIGHT_APPENDS_MAX = 256;
const INFLIGHT_BYTES_MAX = 8 * 1024 * 1024;
/**
 * Maximum delay in ms before followers of a killed leader start pre-vote; the delay depends on their rank. Steps of 10
 * to 20 ms are longer than a pre-vote round and the fsync after it, so that the next follower seldom starts one too.
 */
const UNREACHABLE_DELAY_MAX_MS = 50;
/**
 * Time in ms for one write after which the disk counts as stalled: far more than a busy disk needs for one batch, and
 * short enough for users.
 */
const STORAGE_STALL_MS = 1_000;
/**
 * Fraction of the shortest election timeout by which a lease is shortened. It covers clocks whose speed differs by a
 * tenth each, and two ticks of rounding.
 */
const LEASE_MARGIN_SHARE = 0.2;
const LEASE_ROUNDING_TICKS = 2;

export function coreConfig(
  config: RaftNodeConfig,
  parts: { readonly env: Env; readonly voting: VotingRight; readonly observe: Observe },
): CoreConfig {
  const ticks = (ms: number): number => Math.max(1, Math.round(ms / config.tickMs));
  const { env, voting, observe } = parts;
  const founders = [...config.voters].map(([id, address]) => ({
    id,
    address,
    service: config.services?.get(id) ?? "",
    folder: "",
  }));
  return {
    id: config.id,
    membership: simpleMembership(config.voters.keys(), [], founders),
    electionTimeoutMinTicks: ticks(config.electionTimeoutMinMs),
    electionTimeoutMaxTicks: ticks(config.electionTimeoutMaxMs),
    heartbeatTicks: ticks(config.heartbeatMs),
    unreachableDelayMaxTicks: ticks(UNREACHABLE_DELAY_MAX_MS),
    inflightAppendsMax: INFLIGHT_APPENDS_MAX,
    inflightBytesMax: INFLIGHT_BYTES_MAX,
    appendBytesMax: APPEND_BYTES_MAX,
    uncommittedBytesMax: config.uncommittedBytesMax,
    storageStallTicks: ticks(config.storageStallMs ?? STORAGE_STALL_MS),
    leaseMarginTicks:
      config.leaseReads === true
        ? Math.ceil((config.electionTimeoutMinMs * LEASE_MARGIN_SHARE) / config.tickMs) + LEASE_ROUNDING_TICKS
        : null,
    random: env.random.fork(),
    readNonce: new DataView(new Uint8Array(env.entropy(4)).buffer).getUint32(0),
    voting,
    observe,
  };
}
