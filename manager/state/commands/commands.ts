/**
 * Commands in the log. One log entry is one `CommandBatch`: the commands that a stage took together, and all external
 * facts that applying them needs, so that `apply` reads no clock and does no I/O.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import { ACTIVATE } from "../apply/activate.js";
import { ADOPT_TERM, END_HANDOVER, SWITCH_POOL } from "../apply/active-members.js";
import { REPORT_RUNS } from "../apply/command-runs.js";
import { BOOTSTRAP, RAISE_LEVEL, RECORD_ACTION, START_REPLICA, TICK } from "../apply/cluster.js";
import { BEGIN_EPOCH } from "../apply/epoch.js";
import { FENCE_HOST } from "../apply/fence.js";
import { REMOVE_HOST, REMOVE_MUX } from "../apply/forget.js";
import { EXPIRE_HOSTS, RENEW_HOSTS, REPORT_HEALTH } from "../apply/health.js";
import { CHANGE_DIPS } from "../apply/host-dips.js";
import { DRAIN_HOST, UNDRAIN_HOST } from "../apply/host-drain.js";
import { REGISTER_HOST } from "../apply/hosts.js";
import { DRAIN_MUX, UNDRAIN_MUX } from "../apply/mux-drain.js";
import { JOIN_MUX, LEAVE_MUX, LOSE_MUX } from "../apply/muxes.js";
import { DECLARE_NETWORKS, DECLARE_SERVER, REPORT_ROUTES, REPORT_UNROUTED } from "../apply/networks.js";
import { APPLY_OBJECTS, DELETE_OBJECTS } from "../apply/objects.js";
import { RECLAIM_RANGES } from "../apply/orphans.js";
import { REPORT_ENDPOINTS } from "../apply/regions.js";
import { ALLOCATE_SNAT, RELEASE_SNAT } from "../apply/snat.js";
import { RESTORE_VIP, WITHDRAW_VIP } from "../apply/withdrawals.js";
import { CHANGE_SERVERS } from "../servers/server-changes.js";
import type { Origin } from "../sessions.js";
import type { ValueOf } from "./command-fields.js";
import { commandTable } from "./command-table.js";

/** All commands, by the queue in which they wait at the leader (`manager/stages/policy.ts`). */
const ROWS = {
  configuration: [APPLY_OBJECTS, DELETE_OBJECTS],
  activate: [ACTIVATE, WITHDRAW_VIP, RESTORE_VIP, SWITCH_POOL, END_HANDOVER, RECLAIM_RANGES],
  allocate: [ALLOCATE_SNAT],
  release: [RELEASE_SNAT],
  health: [
    REPORT_HEALTH,
    REPORT_RUNS,
    ADOPT_TERM,
    REPORT_ENDPOINTS,
    REPORT_ROUTES,
    DECLARE_SERVER,
    EXPIRE_HOSTS,
    RENEW_HOSTS,
  ],
  register: [REGISTER_HOST, CHANGE_DIPS, REPORT_UNROUTED, DRAIN_HOST, UNDRAIN_HOST, FENCE_HOST, REMOVE_HOST],
  membership: [
    RAISE_LEVEL,
    BEGIN_EPOCH,
    JOIN_MUX,
    LEAVE_MUX,
    LOSE_MUX,
    DRAIN_MUX,
    UNDRAIN_MUX,
    REMOVE_MUX,
    DECLARE_NETWORKS,
  ],
  housekeeping: [BOOTSTRAP, START_REPLICA, CHANGE_SERVERS, RECORD_ACTION, TICK],
};

export type QueueName = keyof typeof ROWS;

export const COMMANDS = commandTable(Object.values(ROWS).flat());

/** Queue of each kind of command. */
export const QUEUE_OF = Object.fromEntries(
  Object.entries(ROWS).flatMap(([queue, rows]) => rows.map(({ kind }) => [kind, queue])),
) as Readonly<Record<Command["kind"], QueueName>>;

export type Command = ValueOf<typeof COMMANDS>;

export type CommandOf<Kind extends Command["kind"]> = Extract<Command, { readonly kind: Kind }>;

export const beginEpoch = (clusterEpoch: number): CommandOf<"begin-epoch"> => ({ kind: "begin-epoch", clusterEpoch });

/**
 * Format version of a batch at feature level 1. Each further level has the next number; see
 * docs/internals/decisions/0002.
 */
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

/** Kinds of commands that may change the choice of carriers (`../carriers.ts`). */
const DECIDING: ReadonlySet<Command["kind"]> = new Set([
  ...(["apply-objects", "activate", "register-host", "change-dips", "declare-server", "fence-host"] as const),
  ...([
    "remove-host",
    "join-mux",
    "leave-mux",
    "lose-mux",
    "remove-mux",
    "declare-networks",
    "change-servers",
  ] as const),
]);

export const decidesCarriers = ({ kind }: Command): boolean => DECIDING.has(kind);
