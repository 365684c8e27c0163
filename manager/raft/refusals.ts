/** Errors for requests that the Raft core does not accept. */
import type { NodeId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ChangeMembershipResult, ProposeResult } from "./core/ready.js";
import type { TransferResult } from "./core/transfer.js";

const notLeader = (leader: NodeId | null): AnantaError =>
  new AnantaError("NOT_LEADER", "This replica does not lead.", { leaderHint: leader ?? undefined });

const transferring = (target: NodeId | null): AnantaError =>
  new AnantaError("NOT_LEADER", "This replica is handing leadership over.", { leaderHint: target ?? undefined });

export function proposalError(
  result: Exclude<ProposeResult, { kind: "accepted" }> | { kind: "no-space" },
): AnantaError {
  switch (result.kind) {
    case "no-space":
      return new AnantaError("STORAGE_RESERVE_REACHED", "Free disk space is below the reserve; nothing is appended.");
    case "not-leader":
      return notLeader(result.leader);
    case "overloaded":
      return new AnantaError("STAGE_OVERLOADED", "Too much is proposed and not yet committed.", {
        uncommittedBytes: result.uncommittedBytes,
      });
    case "transferring":
      return transferring(result.target);
  }
}

export function membershipError(result: Exclude<ChangeMembershipResult, { kind: "accepted" | "done" }>): AnantaError {
  switch (result.kind) {
    case "not-leader":
      return notLeader(result.leader);
    case "transferring":
      return transferring(result.target);
    case "not-ready":
      return new AnantaError("FAILED_PRECONDITION", `Not yet: ${result.reason}.`, { retry: true });
    case "refused":
      return new AnantaError("FAILED_PRECONDITION", `Refused: ${result.reason}.`);
  }
}

export function transferError(
  result: Exclude<TransferResult, "started" | "already-leader">,
  target: NodeId,
  leader: NodeId | null,
): AnantaError {
  switch (result) {
    case "not-leader":
      return notLeader(leader);
    case "not-a-voter":
      return new AnantaError("INVALID_ARGUMENT", `Node ${target} is not a voter of this cluster.`);
    case "another-under-way":
      return new AnantaError("FAILED_PRECONDITION", "Leadership is being handed to another replica.");
  }
}

/** Message for a replica with a copied data folder. Its vote counts only in a unanimous election (election.ts, E7). */
export const COPY_DOUBT =
  "its data folder is a copy and may be old: start all replicas, or set trustDataFolder if it lacks nothing";

export const notRunning = (): AnantaError => new AnantaError("UNAVAILABLE", "This raft node is not running.");
