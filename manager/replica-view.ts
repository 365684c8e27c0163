/** Interface to a replica for its parts that serve others (streams, API). `manager.ts` creates the only instance. */
import type { LogIndex, NodeId, Term } from "../lib/core/brands.js";
import type { Env } from "../lib/runtime/env.js";
import type { SharedTicker } from "../lib/runtime/periodic.js";
import type { ManagerConfig, ReplicaAddresses } from "./config.js";
import type { ChangeHistory } from "./history/change-history.js";
import type { OwnershipHistory } from "./history/ownership-history.js";
import type { EffectLog } from "./projection/effect-log.js";
import type { MuxSafeIndex } from "./projection/mux-safe-index.js";
import type { CheckShares } from "./regions/check-shares.js";
import type { RaftMember, RaftNode } from "./raft/index.js";
import type { SubmittedCommand } from "./state/commands/commands.js";
import type { CommandResult } from "./state/commands/results.js";
import type { StateMachine } from "./state/state-machine.js";

export interface ReplicaMember extends ReplicaAddresses {
  readonly role: RaftMember["role"];
}

export interface ReplicaView {
  readonly env: Env;
  readonly config: ManagerConfig;
  /** Timer of heartbeats and periodic checks. */
  readonly ticker: SharedTicker;
  /** Random id of the process, 32 hex digits. */
  readonly bootId: string;
  /** Number that the log has assigned to this start of the replica; 0: not yet known. */
  incarnation(): number;
  readonly state: StateMachine;
  readonly effects: EffectLog;
  readonly muxSafeIndex: MuxSafeIndex;
  /** Replicas that share the checks of regional endpoints. */
  readonly checkShares: CheckShares;
  /** History of the owners of SNAT ports; null: it could not be opened. */
  history(): OwnershipHistory | null;
  /** History of changes by operators; null: it could not be opened. */
  changes(): ChangeHistory | null;
  raft(): RaftNode;
  /** True if the host is silent, or if its kernel forwards without an agent (detected only on the leader). */
  lacksAgent(hostName: string): boolean;
  /** Members in this replica's log, with their addresses. */
  members(): readonly ReplicaMember[];
  /** Leader that this replica follows, which may be itself; null: unknown. */
  leader(): { readonly nodeId: NodeId; readonly term: Term } | null;
  /**
   * Submits a command through the leader's stages, wherever the leader is. Never rejects: refusals and unknown outcomes
   * are results. The command is not sent once `wanted` returns false.
   */
  submit(submitted: SubmittedCommand, deadlineMs: number, wanted?: () => boolean): Promise<CommandResult>;
  /** Resolves when this replica has applied `index`. Rejects with BEHIND after `deadlineMs`. */
  whenApplied(index: LogIndex, deadlineMs: number): Promise<void>;
  /**
   * Resolves when everything known to be committed is applied here: at once, unless a large entry is in progress.
   * Rejects with BEHIND after `deadlineMs`.
   */
  whenCaughtUp(deadlineMs: number): Promise<void>;
  /** Index of the newest entry applied here, including entries that the state machine does not get. */
  appliedIndex(): LogIndex;
  /** Reports that the named MUX or host has seen a newer cluster epoch. This replica may then stop (epoch-fence.ts). */
  newerEpochAt(name: string): void;
  /** Time in ms since a quorum of Managers last was known to work; at most 2^31 - 1. */
  quorumAgeMs(): number;
}
