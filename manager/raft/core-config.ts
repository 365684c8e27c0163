/** Creates the Raft core from the stored state and the node's settings, which it converts from ms to ticks. */
import type { Env, Log } from "../../lib/runtime/env.js";
import { simpleMembership } from "./core/membership.js";
import { RaftCore } from "./core/raft.js";
import { PROMISE_TICKS } from "./core/read-index.js";
import type { CoreConfig, Observe, VotingRight } from "./core/types.js";
import type { RaftNodeConfig } from "./raft-node.js";
import { COPY_DOUBT } from "./refusals.js";
import type { OpenedStorage } from "./storage/storage.js";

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
 * Fraction of the followers' no-vote period (`PROMISE_TICKS`) by which a read lease is shortened. It covers clocks
 * whose speed is off by a tenth each; `LEASE_ROUNDING_TICKS` covers rounding.
 */
const LEASE_MARGIN_SHARE = 0.2;
const LEASE_ROUNDING_TICKS = 2;

/** Creates the core from the opened storage. Logs a warning if the replica's vote is restricted. */
export function createCore(config: RaftNodeConfig, opened: OpenedStorage, env: Env, log: Log): RaftCore {
  const { voting, hardState, entries, commitIndex } = opened;
  if (voting.kind !== "full") log.warn("this replica does not vote", { until: voting.kind, reason: voting.reason });
  const doubt = opened.isCopy === true && config.trustsFolder !== true ? COPY_DOUBT : null;
  if (doubt !== null) log.warn("this replica may have been set back", { reason: doubt });
  const observe: Observe = (level, event, facts) => log[level](event, facts);
  const promisedTicks = hardState.term === 0 ? 0 : PROMISE_TICKS;
  const initial = { hardState, snapshot: opened.snapshot?.meta ?? null, entries, commitIndex, doubt, promisedTicks };
  return new RaftCore(coreConfig(config, { env, voting, observe }), initial);
}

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
      config.leaseReads === true ? Math.ceil(PROMISE_TICKS * LEASE_MARGIN_SHARE) + LEASE_ROUNDING_TICKS : null,
    random: env.random.fork(),
    readNonce: new DataView(new Uint8Array(env.entropy(4)).buffer).getUint32(0),
    voting,
    observe,
  };
}
