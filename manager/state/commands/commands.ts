/**
 * Commands in the log. One log entry is one `CommandBatch`: the commands that a stage took together, and all external
 * facts that applying them needs, so that `apply` reads no clock and does no I/O.
 */
import type { DipId, HostId, IpAddress, LogIndex, MuxId, NodeId, PoolId } from "../../../lib/core/brands.js";
import type { ApplyObject, ObjectRef } from "../../../lib/objects/kinds.js";
import type { EndpointResult } from "../regions/endpoint-health.js";
import type { ChangeServersCommand } from "../servers/server-changes.js";

/** Format version of a batch at feature level 1. Each further level has the next number; see docs/decisions/0002. */
export const COMMAND_FORMAT_VERSION = 2;

export const commandFormatOf = (featureLevel: number): number => COMMAND_FORMAT_VERSION - 1 + featureLevel;
export const levelOfCommandFormat = (formatVersion: number): number => formatVersion - COMMAND_FORMAT_VERSION + 1;

/** Feature level of the cluster after the commands, of which one may raise it. */
export function levelAfter(commands: readonly Pick<SubmittedCommand, "command">[], before: number): number {
  let level = before;
  for (const { command } of commands) if (command.kind === "raise-level") level = Math.max(level, command.level);
  return level;
}

export interface CommandBatch {
  /** Identifies the feature level of the batch (`levelOfCommandFormat`). */
  readonly formatVersion: number;
  /**
   * Cluster time of the proposer: the last applied cluster time plus the elapsed time on its monotonic clock. The state
   * takes the maximum.
   */
  readonly clusterTimeMs: number;
  /** Wall clock of the proposer, for audits only. */
  readonly wallMs: number;
  /** Index that every live MUX had in force when the batch was proposed; 0: unknown. */
  readonly muxSafeIndex: LogIndex;
  readonly commands: readonly SubmittedCommand[];
}

export interface SubmittedCommand {
  /** Origin of a client's request, which may be retried. Null for the Managers' own commands, which are idempotent. */
  readonly origin: Origin | null;
  readonly command: Command;
  /**
   * Caller that requested the command, for the history of changes: an identity such as "operator/anna", or the address
   * of a caller without one. Not stored below `LEVEL_OF.actors`. Absent: the Managers themselves, or not recorded.
   */
  readonly actor?: string;
}

/** Identifies one request of one client. A retry has the same pair and gets the same answer. */
export interface Origin {
  /**
   * 128 random bits chosen by the client, as 32 hex digits. The first use creates the session. It expires after 10
   * minutes without a request.
   */
  readonly session: string;
  /** Number of the client's request, from 1. The newest 64 answers are stored. */
  readonly sequence: number;
}

export type Command =
  | BootstrapCommand
  | BeginEpochCommand
  | RaiseLevelCommand
  | StartReplicaCommand
  | ApplyObjectsCommand
  | DeleteObjectsCommand
  | ActivateCommand
  | ReclaimRangesCommand
  | WithdrawVipCommand
  | RestoreVipCommand
  | RegisterHostCommand
  | ChangeDipsCommand
  | FenceHostCommand
  | RemoveHostCommand
  | RemoveMuxCommand
  | ReportHealthCommand
  | ReportEndpointsCommand
  | ExpireHostsCommand
  | RenewHostsCommand
  | DrainHostCommand
  | UndrainHostCommand
  | JoinMuxCommand
  | LeaveMuxCommand
  | LoseMuxCommand
  | DrainMuxCommand
  | UndrainMuxCommand
  | AllocateSnatCommand
  | ReleaseSnatCommand
  | ChangeServersCommand
  | RecordActionCommand
  | TickCommand;

/** First command of a cluster. Ignored when the state is already bootstrapped. */
export interface BootstrapCommand {
  readonly kind: "bootstrap";
  readonly clusterId: string;
  readonly clusterEpoch: number;
  /** Flow-hash key of the site, 16 hex digits. It is the same on every MUX and agent and never changes. */
  readonly hashKey: string;
  /** Master key that signs messages between MUXes and to hosts, 32 hex digits. */
  readonly muxKey: string;
}

/**
 * Begins a new cluster epoch after a restore from a snapshot file. The first leader whose configured epoch is above the
 * state's proposes it. Nothing is granted until every known host has declared its ranges or was fenced, and 120 s of
 * cluster time have passed (see `cluster-epoch`).
 */
export interface BeginEpochCommand {
  readonly kind: "begin-epoch";
  /** Above the state's epoch. The current epoch has no effect. */
  readonly clusterEpoch: number;
}

/**
 * Command that a new leader proposes after a restore:
 *
 *   const { site } = state;
 *   if (site !== null && config.clusterEpoch > site.clusterEpoch) propose(beginEpoch(config.clusterEpoch));
 *
 * It needs no origin, because a second proposal of the same epoch changes nothing. Streams opened in the old epoch end
 * once it is applied, and their hosts return with a new hello. `StateMachine.unsettledEpoch()` returns why nothing is
 * granted yet.
 */
export const beginEpoch = (clusterEpoch: number): BeginEpochCommand => ({ kind: "begin-epoch", clusterEpoch });

/**
 * Raises the cluster's feature level. Builds of the previous level cannot read the entry with this command, so the
 * leader proposes it only when every voter and learner supports the new level.
 */
export interface RaiseLevelCommand {
  readonly kind: "raise-level";
  /** 2 or more. A level that the cluster already has changes nothing. */
  readonly level: number;
}

/** Reports the start of a Manager process, which gets an incarnation: a committed start number. */
export interface StartReplicaCommand {
  readonly kind: "start-replica";
  readonly nodeId: NodeId;
  readonly bootId: string;
}

/** Stores all objects or none. */
export interface ApplyObjectsCommand {
  readonly kind: "apply-objects";
  readonly objects: readonly ApplyObject[];
}

export interface DeleteObjectsCommand {
  readonly kind: "delete-objects";
  readonly objects: readonly { readonly ref: ObjectRef; readonly expectedGeneration: number | null }[];
}

/** Second entry of a change: MUXes from now on use everything that was stored at or before `upToIndex`. */
export interface ActivateCommand {
  readonly kind: "activate";
  readonly upToIndex: LogIndex;
}

/** Takes back ranges of deleted VIPs from hosts that have the removal in force. From `LEVEL_OF.portReserve` on. */
export interface ReclaimRangesCommand {
  readonly kind: "reclaim-ranges";
  readonly vips: readonly { readonly vip: IpAddress; readonly hosts: readonly HostId[] }[];
}

/** Withdraws a VIP's routes from all MUXes until its time is over or it is restored. */
export interface WithdrawVipCommand {
  readonly kind: "withdraw-vip";
  readonly tenant: string;
  readonly name: string;
  /** Reason for people, 1..256 characters. */
  readonly reason: string;
  /**
   * Duration in seconds, 30..86400. 0: as the VIP's `overload` says; for repeated overload longer each time
   * (`overload-backoff`).
   */
  readonly forSeconds: number;
  /**
   * True when MUXes detected an overload, false for an operator's request. Refused where `overload` forbids it, and
   * while the VIP is already withdrawn.
   */
  readonly isOverload: boolean;
}

export interface RestoreVipCommand {
  readonly kind: "restore-vip";
  readonly tenant: string;
  readonly name: string;
}

/** Reports changed results of probes. */
export interface ReportHealthCommand {
  readonly kind: "report-health";
  readonly hostId: HostId;
  readonly incarnation: number;
  readonly transitions: readonly HealthTransition[];
}

export interface HealthTransition {
  readonly poolId: PoolId;
  readonly dipId: DipId;
  readonly healthy: boolean;
  /** Reason such as "connection refused", at most 200 characters; "" when healthy. */
  readonly reason: string;
}

/** Reports results of checks of regional endpoints that change their records. Needs feature level 4. */
export interface ReportEndpointsCommand {
  readonly kind: "report-endpoints";
  readonly results: readonly EndpointResult[];
}

/** Marks hosts that answer neither MUXes nor Managers. Each item names one start of an agent. */
export interface ExpireHostsCommand {
  readonly kind: "expire-hosts";
  readonly hosts: readonly { readonly hostId: HostId; readonly incarnation: number }[];
}

/** Marks hosts that answer again. */
export interface RenewHostsCommand {
  readonly kind: "renew-hosts";
  readonly hosts: ExpireHostsCommand["hosts"];
}

/**
 * Drains a host before a reboot: its DIPs get no new flows, also after restarts of its agent, until it is undrained.
 */
export interface DrainHostCommand {
  readonly kind: "drain-host";
  readonly name: string;
  /** 1 to 256 characters, shown to operators. */
  readonly reason: string;
}

export interface UndrainHostCommand {
  readonly kind: "undrain-host";
  readonly name: string;
}

/**
 * Registers a Host Agent, or a third-party client with DIPs of its own, that has started. The same `bootId` gets the
 * same answer.
 */
export interface RegisterHostCommand {
  readonly kind: "register-host";
  readonly name: string;
  /** Random id of the process, 32 hex digits. */
  readonly bootId: string;
  readonly dips: readonly DeclaredDip[];
  /** Ranges that the agent has on disk. Owned ranges that it does not declare are orphaned. */
  readonly heldRanges: readonly HeldRange[];
  /**
   * Number of this list of DIPs within the process, from `dipIdentity` on. A numbered list is complete, and a DIP
   * that the host cannot have is left out instead of refusing the command.
   */
  readonly revision?: number;
}

/** A machine as its host declares it. Identity and name need `LEVEL_OF.dipIdentity`. */
export interface DeclaredDip {
  readonly tenant: string;
  readonly address: IpAddress;
  readonly locator: IpAddress;
  readonly identity?: string;
  readonly name?: string;
}

/** Changes the DIPs of a running agent from its list `baseRevision` to its list `revision`. Needs `dipIdentity`. */
export interface ChangeDipsCommand {
  readonly kind: "change-dips";
  readonly name: string;
  readonly bootId: string;
  readonly baseRevision: number;
  readonly revision: number;
  readonly removed: readonly DipId[];
  /** DIPs that are new, or have another locator or name. */
  readonly dips: readonly DeclaredDip[];
}

/** Removes a fenced host. */
export interface RemoveHostCommand {
  readonly kind: "remove-host";
  readonly name: string;
}

/** Removes a MUX that has left or is lost. */
export interface RemoveMuxCommand {
  readonly kind: "remove-mux";
  readonly name: string;
}

/** Fences a host that an operator declares dead: its process has ended for good, and none of its ports is in use. */
export interface FenceHostCommand {
  readonly kind: "fence-host";
  readonly name: string;
  /** Reason given by the operator, shown later; 1..256 characters. */
  readonly reason: string;
}

/** `count` ranges of 8 ports from `range` on: ports [range * 8, (range + count) * 8). */
export interface RangeBlock {
  readonly vip: IpAddress;
  /** IANA protocol number: 6 TCP, 17 UDP. */
  readonly protocol: 6 | 17;
  /** First range, port >> 3: 128..8191. */
  readonly range: number;
  readonly count: number;
}

export interface HeldRange extends RangeBlock {
  readonly dip: IpAddress;
  readonly tenant: string;
}

/** Makes a MUX live that has caught up. It replaces earlier incarnations of the same name. */
export interface JoinMuxCommand {
  readonly kind: "join-mux";
  readonly name: string;
  readonly bootId: string;
  /** Outer IPv4 source address of packets that it encapsulates. */
  readonly address: IpAddress;
  /** Outer source address for packets to IPv6 locators. Absent: it cannot reach them. */
  readonly addressIpv6?: IpAddress;
  readonly capacity: MuxCapacity;
}

export interface MuxCapacity {
  readonly rules: number;
  readonly snatRanges: number;
  /** True when it forwards IPv6. Absent: only IPv4. */
  readonly ipv6?: true;
}

/** Reports that the MUX has withdrawn its routes and stops. */
export interface LeaveMuxCommand {
  readonly kind: "leave-mux";
  readonly muxId: MuxId;
  readonly incarnation: number;
}

/**
 * Reports that the leader has not heard from the MUX for lease + withdrawal + margin. Refused for the last live MUX
 * (checked in `apply`).
 */
export interface LoseMuxCommand {
  readonly kind: "lose-mux";
  readonly muxId: MuxId;
  readonly incarnation: number;
}

/**
 * Withdraws a MUX's routes from the routers. It continues to forward, and the drain persists over restarts until it is
 * undrained.
 */
export interface DrainMuxCommand {
  readonly kind: "drain-mux";
  readonly name: string;
  readonly reason: string;
  /** True also drains the last MUX that announces. */
  readonly force: boolean;
}

export interface UndrainMuxCommand {
  readonly kind: "undrain-mux";
  readonly name: string;
}

export interface AllocateSnatCommand {
  readonly kind: "allocate-snat";
  readonly hostId: HostId;
  readonly incarnation: number;
  readonly dipId: DipId;
  readonly protocol: 6 | 17;
  /** Number of ports wanted, 1..64512, rounded up to ranges. Fewer may be granted, but at least one range. */
  readonly ports: number;
  /** Id of a VIP of the group whose ports are wanted (lib/core/destinations.ts). Absent: VIPs without destinations. */
  readonly groupId?: number;
}

export interface ReleaseSnatCommand {
  readonly kind: "release-snat";
  readonly hostId: HostId;
  readonly incarnation: number;
  readonly dipId: DipId;
  readonly blocks: readonly RangeBlock[];
}

/** Puts an action into the history of changes that changes nothing in this state, such as the removal of a replica. */
export interface RecordActionCommand {
  readonly kind: "record-action";
  /** Past participle, such as "removed". */
  readonly action: string;
  /** Object of the change, for example a "Replica" with the name "4". `tenant` is "" if it belongs to none. */
  readonly subject: { readonly kind: string; readonly tenant: string; readonly name: string };
}

/** Advances cluster time, so that quarantines end and sessions expire. */
export interface TickCommand {
  readonly kind: "tick";
}
