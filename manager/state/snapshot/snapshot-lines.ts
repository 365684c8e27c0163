/**
 * Types of the lines of a snapshot. Each line is a JSON array whose first element is its kind. `snapshot-writer` and
 * `snapshot-reader` are checked against these types.
 */
import type {
  DipId,
  HostId,
  IpAddress,
  LogIndex,
  MuxId,
  NodeId,
  PoolId,
  Port,
  VipId,
} from "../../../lib/core/brands.js";
import type { BadVerdict } from "../../../lib/dataplane/member-facts.js";
import type { CommandRun } from "../active-table.js";
import type { SnatProtocol } from "../snat/port-ranges.js";
import type { CommandResult } from "../commands/results.js";
import type { HostServer, Mux, MuxNetworks } from "../hosts-and-muxes.js";
import type { Credential, Rotation, Server, Token } from "../servers/server-table.js";
import type { Site } from "../state.js";

/**
 * First byte of a snapshot at feature level 1. Each further level has the next number, so that the byte identifies the
 * level.
 */
export const SNAPSHOT_FORMAT_VERSION = 3;

export const snapshotFormatOf = (featureLevel: number): number => SNAPSHOT_FORMAT_VERSION - 1 + featureLevel;
export const levelOfSnapshotFormat = (formatVersion: number): number => formatVersion - SNAPSHOT_FORMAT_VERSION + 1;

export type HeadLine = ["head", LogIndex, number, Site | null, number, number];
export type EpochLine = ["epoch", number, LogIndex, readonly HostId[]];
export type FenceLine = ["fence", HostId, LogIndex, string];
export type ReplicaLine = ["replica", NodeId, number, string];
/** From feature level 8 on; "credential" and "rotation" from level 9 on. */
export type ServerLine = ["server", Server] | ["token", Token] | ["credential", Credential] | ["rotation", Rotation];
/** A DIP. Its id is stored from feature level 6 on; below that, the id is the line's position among the DIP lines. */
export type DipLine = ["dip", string, IpAddress, HostId | 0, IpAddress | 0, DipId?, BackendTuple?];
/** From feature level 10 on, in place of a `DipLine`. */
type PortDipLine = ["port-dip", DipId, backend: DipId, PoolId, Port, isReplaced: 0 | 1];
/** From feature level 10 on, in place of a `DipLine`. Host and locator are 0 if it has ended. */
type CarrierDipLine = ["carrier-dip", DipId, member: DipId, HostId | 0, IpAddress | 0, readonly PoolId[]];
/** From feature level 8 on, for a DIP that has an identity or a name, or is replaced. "": none. */
type BackendTuple = readonly [identity: string, name: string, isReplaced: 0 | 1];
/** From feature level 6 on, after the lines of DIPs, hosts and MUXes. */
export type NextIdsLine = ["next-ids", DipId, HostId, MuxId];
export type HostLine = [
  "host",
  HostId,
  string,
  number,
  string,
  readonly DipId[],
  LogIndex,
  readonly string[],
  0 | 1,
  /**
   * From feature level 2 on, like the next field: wall clock time in ms since which the host is silent; 0: it is not.
   */
  number?,
  /** Drain by an operator; 0: none. */
  (readonly [reason: string, sinceMs: number] | 0)?,
  /** From feature level 8 on, for a host that numbers its lists of DIPs. */
  (readonly [revision: number, index: LogIndex])?,
];
/** A member that is down. Its verdict is stored from feature level 9 on. */
export type DownLine = ["down", PoolId, DipId, string, number, LogIndex, BadVerdict?];
/** A pool's active member, from feature level 9 on. `leaseMs`, its longest lease, is stored from level 10 on. */
type ActiveLine = ["active", PoolId, epoch: number, DipId, HostId, handover?: HandoverTuple | 0, leaseMs?: number];
/** Latest runs of a pool's commands, from feature level 10 on. */
type RunsLine = ["runs", PoolId, readonly CommandRun[]];
type HandoverTuple = readonly [from: HostId, LogIndex, carriers?: readonly HostId[]];
/** Pool, its next revision, and its sets, the newest first: revision, then DIP and weight of each member. */
export type TablesLine = ["tables", PoolId, number, readonly TableTuple[]];
/** One Maglev table. Its capacity is stored from feature level 8 on; below that, it is the pool's `maxMembers`. */
export type TableTuple = readonly [revision: number, members: readonly (readonly [DipId, number])[], capacity?: number];
/** Start, end, whether it has ended, and the port of a former member, or -1. */
export type DrainLine = ["drain", PoolId, DipId, number, number, 0 | 1, number];
/** From feature level 8 on: address, tenant and name of a deleted Vip, and the end of the address's quarantine. */
export type RestLine = ["rest", IpAddress, string, string, number];
export type WithdrawnLine = ["withdrawn", VipId, string, number, number];
/** Number of recent withdrawals, duration of the last one, and time since which there was no overload. */
export type BackoffLine = ["backoff", VipId, number, number, number];
export type MuxLine = [
  "mux",
  MuxId,
  string,
  number,
  string,
  IpAddress,
  number,
  number,
  Mux["state"],
  LogIndex,
  readonly string[],
  0 | 1,
  /** IPv6 address; 0: none. */
  IpAddress | 0,
  /** Drain by an operator; 0: none. */
  readonly [reason: string, sinceMs: number] | 0,
];
/** From feature level 9 on, each after the line of its MUX or host. */
type NetworksLine = ["networks", MuxId, MuxNetworks];
type UnroutedLine = ["unrouted", HostId, readonly string[]];
/** From feature level 10 on, after the line of its host. */
type HostServerLine = ["host-server", HostId, HostServer];
/** Fields in the line of an object, whatever its kind (`object-lines`). */
export type ObjectFields = readonly [
  tenant: string,
  name: string,
  labels: readonly (readonly [string, string])[],
  /** `active`: 0 for none, 1 for the same as the spec. */
  versions: readonly [spec: object, active: object | 0 | 1],
  counters: readonly [generation: number, created: LogIndex, updated: LogIndex, active: LogIndex, deleting: 0 | 1],
];
/** From feature level 8 on: the fields of `EarlierGeneration`. */
type GenerationLine = ["generation", tenant: string, key: string, text: string];
/** From feature level 9 on: an entry of `LastGenerations`. */
type DeletedLine = ["deleted", key: string, generation: number];
/** Tenant, GlobalEndpoint, endpoint, then the fields of `EndpointHealth`. */
export type RegionLine = ["region", string, string, string, 0 | 1, string, number, number, number | null, number];
export type OwnedRuns = readonly (readonly [range: number, count: number, dip: DipId, granted: LogIndex])[];
export type OwnedLine = ["owned", IpAddress, SnatProtocol, OwnedRuns];
export type GrantRuns = readonly (readonly [count: number, granted: LogIndex])[];
export type QuarantineLine = [
  "quarantine",
  IpAddress,
  SnatProtocol,
  number,
  DipId,
  number,
  LogIndex,
  GrantRuns,
  restMs?: number,
];
/** The last element is the start time. */
export type RecallLine = ["recall", IpAddress, SnatProtocol, number, DipId, number];
/** The last elements are the number of ranges and the start time. */
export type SurplusLine = ["surplus", IpAddress, SnatProtocol, DipId, number, number];
/** The last elements are wanted ranges, claimed ranges, start and end time. */
export type ClaimLine = ["claim", IpAddress, SnatProtocol, DipId, number, number, number, number];
export type CursorLine = ["cursor", IpAddress, SnatProtocol, number];
export type SessionLine = ["session", string, number, number, readonly (readonly [number, CommandResult])[]];
export type ExpiredLine = ["expired", readonly (readonly [string, number])[]];
export type EndLine = ["end", number];
/** Lines other than those of objects. */
export type Line =
  | HeadLine
  | EpochLine
  | FenceLine
  | ReplicaLine
  | ServerLine
  | DipLine
  | PortDipLine
  | CarrierDipLine
  | HostLine
  | HostServerLine
  | MuxLine
  | NetworksLine
  | UnroutedLine
  | NextIdsLine
  | DownLine
  | ActiveLine
  | RunsLine
  | RestLine
  | WithdrawnLine
  | BackoffLine
  | DrainLine
  | TablesLine
  | GenerationLine
  | DeletedLine
  | RegionLine
  | OwnedLine
  | QuarantineLine
  | RecallLine
  | SurplusLine
  | ClaimLine
  | CursorLine
  | SessionLine
  | ExpiredLine
  | EndLine;
