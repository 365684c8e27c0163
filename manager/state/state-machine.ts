/**
 * Interface of the replicated state machine: a pure function of the log, with views for reading. The same log gives the
 * same bytes: `digest()` is equal on all replicas at the same `appliedIndex`.
 */
import type { DipId, HostId, IpAddress, LogIndex, NodeId, PoolId, VipId } from "../../lib/core/brands.js";
import type { Feature } from "../../lib/core/feature-level.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import type { PoolMember } from "../../lib/objects/backend-pool.js";
import type { UnsettledEpoch } from "./cluster-epoch.js";
import type { DipChanges } from "./apply/host-dips.js";
import type { Command, CommandBatch, SubmittedCommand } from "./commands/commands.js";
import type { DeclaredDip } from "./commands/dip-codec.js";
import type { Drain } from "./drain-table.js";
import type { DownMember } from "./health-table.js";
import type { Host, Mux } from "./hosts-and-muxes.js";
import type { LentPorts } from "./snat/lent-ports.js";
import type { PortReserveSize } from "./snat/reserves.js";
import type { PortCeiling } from "./snat/ceiling.js";
import type { AnyStoredObject, Dip, PoolObject, Stored, VipObject } from "./objects.js";
import type { Version } from "../../lib/objects/differences.js";
import type { AddressPoolSpec } from "../../lib/objects/address-pool.js";
import type { ApplyObject, ObjectKind, ObjectRef } from "../../lib/objects/kinds.js";
import type { Misfit } from "./addresses/misfit.js";
import type { AddressUsage } from "./addresses/pools.js";
import type { Rest } from "./addresses/taken-addresses.js";
import type { VipSpec } from "../../lib/objects/vip.js";
import type { AppliedBatch, CommandResult } from "./commands/results.js";
import type { ServerView } from "./servers/server-table.js";
import type { SessionDecision, Origin } from "./sessions.js";
import type { StateCapture } from "./snapshot/snapshot-writer.js";
import type { Fence } from "./state.js";
import type { ViewCapture } from "./views/view-capture.js";
import type { EndpointHealth } from "./regions/endpoint-health.js";
import type { PoolView } from "./views/pool-items.js";
import type { ActiveRecord, CommandRun } from "./active-table.js";
import type { RestoredPool } from "./restored-pools.js";
import type { OverloadBackoff } from "./overload-backoff.js";
import type { Withdrawal } from "./withdrawals.js";
import type { PlacedVip } from "./views/placements.js";

export interface StateMachine {
  readonly appliedIndex: LogIndex;
  readonly clusterTimeMs: number;
  /** Identity of the site; null before `bootstrap` was applied. */
  readonly site: { readonly clusterId: string; readonly clusterEpoch: number; readonly hashKey: string } | null;

  /** Feature level of the cluster's log, snapshots and messages (lib/core/feature-level.ts); 1 before `bootstrap`. */
  readonly featureLevel: number;
  /** True if that level includes the feature. */
  has(feature: Feature): boolean;

  /** Epoch of the state, not of the configuration: 0 before `bootstrap`; `begin-epoch` raises it. */
  readonly clusterEpoch: number;

  /** Applies one entry. `index` must be above `appliedIndex`. A batch without commands only advances the time. */
  apply(batch: CommandBatch, index: LogIndex): AppliedBatch;
  /**
   * Like `apply`, in steps. The first step changes all objects. The other steps update the views, and the last one
   * `appliedIndex`. If a view, snapshot or digest is requested in between, `finishNow` is called and runs all remaining
   * steps, so that the result is complete.
   */
  applying(batch: CommandBatch, index: LogIndex, finishNow: () => void): Generator<void, AppliedBatch>;
  /** False between the steps of an entry. Requesting a view or a digest then runs the remaining steps first. */
  readonly isWhole: boolean;
  /**
   * Returns the error that applying the command would give now, without applying it; null: it would succeed. Only for
   * `apply-objects` and `delete-objects`; null for all others.
   */
  check(command: Command): (CommandResult & { readonly ok: false }) | null;
  /**
   * Returns the error if a host would get too many endpoints; null: none would, or the request was executed before. The
   * leader calls this before it proposes the command, because `apply` does not check the limit.
   */
  checkHosts(submitted: SubmittedCommand): (CommandResult & { readonly ok: false }) | null;
  /** Captures the state at `appliedIndex`, to be written in steps while further entries are applied. */
  capture(): StateCapture;
  /** Like `capture`, as one iterable. Further entries may be applied while it is read. It must be read to its end. */
  snapshot(): Iterable<Uint8Array>;
  /**
   * Replaces the whole state. `index` is the log index of the snapshot. `appliedIndex` becomes that of the last entry
   * in it that had commands for the state machine, as on a replica that was never restored. Throws UNIMPLEMENTED for
   * another format version.
   */
  restore(chunks: Iterable<Uint8Array>, index: LogIndex): void;
  /** Like `restore`, in steps. The old state stays until the last one. */
  restoring(chunks: Iterable<Uint8Array>, index: LogIndex): Generator<void, void>;
  /**
   * Digest of the whole state, 16 hex digits. It reads the whole state: use it for checkpoints, not for every entry.
   */
  digest(): string;

  /** Complete MUX view at `appliedIndex`, and its digest (the XOR of `digestOf` of its items). */
  muxItems(): Iterable<MuxItem>;
  muxDigest(): string;
  /** MUX view at `appliedIndex`, returned in parts while further entries are applied. */
  captureMuxView(): ViewCapture<MuxItem>;
  captureHostView(host: HostId): ViewCapture<HostItem>;
  /**
   * Like `muxDigest`, but never reads the whole view; null when that would be necessary. Reading `captureMuxView` to
   * its end computes the digest.
   */
  knownMuxDigest(): string | null;
  hostItems(host: HostId): Iterable<HostItem>;
  hostDigest(host: HostId): string;

  object(ref: ObjectRef): AnyStoredObject | null;
  /** Numbers of the object's earlier generations that are kept, the newest first. */
  earlierGenerations(ref: ObjectRef): readonly number[];
  /** The object in its current or an earlier generation; null: that generation is not kept. */
  objectVersion(ref: ObjectRef, generation: number): Version | null;
  /** Objects in order of (tenant, name). `tenant` null: of all tenants. */
  objects(kind: ObjectKind, tenant: string | null): readonly AnyStoredObject[];
  readonly vipCount: number;
  vip(id: VipId): VipObject | null;
  vipAt(address: IpAddress): VipObject | null;
  /** Returns the objects with the addresses that their Vips would get now. A Vip that would get none stays as it is. */
  withAddresses(objects: readonly ApplyObject[]): readonly ApplyObject[];
  addressUsage(pool: AddressPoolSpec): readonly AddressUsage[];
  restingAddresses(): readonly Rest[];
  /** Where a VIP is announced; null: by every MUX, as its settings say. */
  placed(id: VipId): PlacedVip | null;
  /** Why the VIP's address does not fit the layer-2 network on which it is announced; null: it fits. */
  misfit(id: VipId): Misfit | null;
  /** A network with clients of the pool to which the host has no route; null: there is none. */
  missingRoute(pool: PoolObject, host: Host): string | null;
  /** See `Behaviour.statusRevision`; 0 for a kind without one. */
  statusRevision(kind: ObjectKind): number;
  globalEndpoints(): Iterable<Stored<"GlobalEndpoint">>;
  /** Finds a GlobalEndpoint by its DNS name, given in lower case and without the last dot. */
  globalEndpointNamed(dnsName: string): Stored<"GlobalEndpoint"> | null;
  /** Number that changes with every GlobalEndpoint, and with the health of its endpoints. */
  readonly regionRevision: number;
  /** Health of an endpoint of a GlobalEndpoint; null: it was never checked. */
  endpointHealth(tenant: string, name: string, endpoint: string): EndpointHealth | null;
  /** Hosts in order of id. Fenced hosts are left out, except the 100 that were fenced last. */
  hosts(): readonly Host[];
  host(id: HostId): Host | null;
  hostByName(name: string): Host | null;
  /**
   * Wall clock of the leader in ms since 1970 when the host became silent. Null: the host is not silent, or this
   * replica loaded a snapshot of feature level 1, which lacks the time.
   */
  silentSinceMs(id: HostId): number | null;
  dip(id: DipId): PlacedDip | null;
  /** DIP that a pool or a host has named, and its host; null: none has. */
  dipAt(tenant: string, address: IpAddress): PlacedDip | null;
  /** DIP of a member of a stored pool: that of its backend, or its port DIP (`port-dips.ts`). */
  memberDip(pool: PoolObject, member: PoolMember): PlacedDip | null;
  /** These backends, their port DIPs and the carrier DIPs of both, which together have all their flows. */
  withPortDips(backends: readonly DipId[]): readonly DipId[];
  /** All DIPs in the host's view: backends, port DIPs and carrier DIPs. */
  dipsOn(host: Host): readonly PlacedDip[];
  /** Hosts that run the DIP or carry it, including former carriers, which may still have open connections. */
  hostsOfDip(id: DipId): readonly Host[];
  /** Carrier DIPs that the pool's spec chooses for the member's DIP (`carriers.ts`). */
  carriers(pool: PoolObject, member: DipId): readonly PlacedDip[];
  /** Hosts that can be carriers for the tenant, the best for this backend first. */
  ableHosts(tenant: string, backend: IpAddress): readonly Host[];
  /** Reason why carriers must not connect to this agentless address; null: they may. */
  addressRefusal(tenant: string, address: IpAddress): string | null;
  /** Tenants for which a host runs a backend with this address. */
  tenantsAt(address: IpAddress): readonly string[];
  dipAtLocator(locator: IpAddress): PlacedDip | null;
  /** Compares the DIPs of a registered host with those that it declares. */
  dipChanges(host: HostId, wanted: readonly DeclaredDip[]): DipChanges;
  /** Rows of a Vip or BackendPool in the MUX view, without port ranges. Empty before its first activation. */
  muxItemsOf(ref: ObjectRef, view?: PoolView): readonly MuxItem[];
  /**
   * Vips and BackendPools that the given rows of the MUX view belong to, and MirrorSessions of their DIPs. Each occurs
   * once; removed objects are left out.
   */
  objectsOfMuxKeys(keys: Iterable<string>): readonly ObjectRef[];
  /** Reason why nothing is granted after a restore; null: grants are possible. */
  unsettledEpoch(): UnsettledEpoch | null;
  /** Fence of the host; null: it is not fenced. */
  fence(host: HostId): Fence | null;
  /** Health of the member; null: it is neither down nor waiting for its first health check. */
  memberHealth(pool: PoolId, dip: DipId): DownMember | null;
  /** Cluster time in ms at which the member came back up; null: it is down, or this replica has seen no change. */
  memberUpSinceMs(pool: PoolId, dip: DipId): number | null;
  /** True if the DIP's host runs the pool's health check on it. */
  isHealthChecked(pool: PoolObject, dip: DipId): boolean;
  /** VIPs that name the pool, in order of id. */
  usersOf(pool: PoolId): readonly VipObject[];
  /** Active member of a pool with `singleActive`; null: it has had none. */
  activeMember(pool: PoolId): ActiveRecord | null;
  /** Active members of all pools, in order of pool. `commandMs` is the time limit of an awaited `demote`, or 0. */
  activeMembers(): readonly (ActiveRecord & {
    readonly ref: ObjectRef;
    readonly isFenced: boolean;
    readonly commandMs: number;
  })[];
  lastRun(pool: PoolId, dip: DipId): CommandRun | undefined;
  /** Duration in ms of a lease that is granted now. It never exceeds the lease that a handover waits for. */
  leaseMs(pool: PoolId): number;
  /** Hosts of the best candidates for the pool's active member (`bestMembers`), without silent hosts. */
  standbyHosts(pool: PoolId): readonly HostId[];
  /** Null unless the pool has one active member, and was restored within the last two minutes. */
  restoredPool(pool: PoolId): RestoredPool | null;
  /** Memberships of the host's DIPs in pools with a health check. */
  checkedMembersOf(host: HostId): readonly { readonly poolId: PoolId; readonly dipId: DipId }[];
  /** Drains with a timeout of members and former members of the pool, in order of DIP. */
  drainsOf(pool: PoolId): readonly Drain[];
  /** Number of VIPs that are withdrawn now. */
  readonly withdrawnVips: number;
  /** Withdrawal of the VIP; null: it is not withdrawn. */
  withdrawal(vip: VipId): Withdrawal | null;
  /** Back-off of the VIP; null: it was not withdrawn for overload recently. */
  overloadBackoff(vip: VipId): OverloadBackoff | null;
  muxes(): readonly Mux[];
  readonly servers: ServerView;
  replicas(): readonly { readonly nodeId: NodeId; readonly incarnation: number; readonly bootId: string }[];
  /** Owned and quarantined ranges, merged into blocks, ordered by (vip, protocol, range). */
  snatBlocks(filter: SnatFilter): readonly SnatBlock[];
  /** Like `snatBlocks`, in pages of several spaces. The page follows `after`, which need not exist any more. */
  snatPage(filter: SnatFilter, after: SnatSpace | null): SnatPage;
  /**
   * Ports that rules of the VIP need and that SNAT has not returned yet, so that the rules wait. Describes the first
   * `most`.
   */
  lentPorts(spec: VipSpec, most: number): LentPorts;
  /** SNAT port reserves of the host's DIPs that exceed the minimum; see `snat/reserves`. */
  snatReserves(host: HostId): readonly PortReserveSize[];
  /** Number of SNAT ports that the DIP could have at each group of its VIPs; see `snat/ceiling`. */
  snatCeilings(dip: DipId, protocol: 6 | 17, enoughPorts: number): readonly PortCeiling[];
  /**
   * Owned, guaranteed and maximum ranges of each DIP at each VIP, also of DIPs that own none. In pages like `snatPage`.
   */
  snatShares(filter: ShareFilter, after: SnatSpace | null): SharePage;
  /** Usage of the 8,064 ranges per VIP and protocol. */
  snatUsage(): readonly SnatUsage[];
  /**
   * VIPs at which DIPs wait for their fair share of ports, with the owners that are asked to return some; ordered by
   * (vip, protocol).
   */
  snatContests(): readonly SnatContest[];
  /** Usage of one address. */
  snatUsageOf(vip: IpAddress): readonly SnatUsage[];
  /** Addresses without a VIP, and the Host Agents whose DIPs still own ranges there. Empty below feature level 7. */
  strandedRanges(): ReadonlyMap<IpAddress, readonly HostId[]>;

  /**
   * Changes that are not yet activated: the oldest and the newest such entry, and the hosts that must know them first.
   */
  pendingActivation(): {
    readonly fromIndex: LogIndex;
    readonly upToIndex: LogIndex;
    readonly hosts: readonly HostId[];
    /** Newest entry up to which no change has a member that awaits its first health check. */
    readonly checkedIndex: LogIndex;
  } | null;
  /**
   * Cluster time at which a `tick` would change something, or null. With the caller's `muxSafeIndex`, it ignores
   * quarantined ranges whose release the MUXes have not acknowledged, because a tick would not free them.
   */
  nextTickDueMs(muxSafeIndex?: LogIndex): number | null;
  /** Decision about the request at `appliedIndex`: execute it, or return the stored answer. */
  decisionOn(origin: Origin): SessionDecision;
  /** Weight of a tenant, also of one without an object: 1..1000. */
  tenantWeight(tenant: string): number;
  hasSession(session: string): boolean;
}

export interface PlacedDip extends Dip {
  /** Host and locator are null if no host runs the DIP. */
  readonly hostId: HostId | null;
  readonly locator: IpAddress | null;
}

export interface SnatFilter {
  readonly vip?: IpAddress;
  /** Tenant of the DIP. */
  readonly tenant?: string;
  readonly dip?: DipId;
  readonly host?: HostId;
  readonly protocol?: 6 | 17;
}

/** Ports of one VIP and protocol. */
export interface SnatSpace {
  readonly vip: IpAddress;
  readonly protocol: 6 | 17;
}

/** Page of a listing: complete spaces, in order of (vip, protocol). */
export interface SnatPage {
  readonly blocks: readonly SnatBlock[];
  /** Last space of this page; null: it is the last page. */
  readonly end: SnatSpace | null;
}

export interface SnatBlock {
  readonly vip: IpAddress;
  readonly protocol: 6 | 17;
  readonly range: number;
  readonly count: number;
  readonly state: "owned" | "quarantined";
  /** Cluster time since which the owner is asked to return the whole block; null: it is not. */
  readonly recalledSinceMs: number | null;
  /** Owner, or last owner during quarantine. */
  readonly dip: Dip;
  readonly host: string | null;
  readonly grantedIndex: LogIndex;
  /** Earliest cluster time at which the quarantine ends; null: the block is owned. */
  readonly freeAtMs: number | null;
}

/** Filter of `snatShares`. A null field matches everything. */
export interface ShareFilter {
  readonly vip: IpAddress | null;
  readonly dip: IpAddress | null;
  readonly tenant: string | null;
}

/** Page of shares, see `SnatPage`. */
export interface SharePage {
  readonly shares: readonly SnatShare[];
  readonly end: SnatSpace | null;
}

/** Ranges of one DIP at one VIP and protocol. */
export interface SnatShare {
  readonly vip: IpAddress;
  readonly protocol: 6 | 17;
  readonly dip: Dip;
  readonly host: string | null;
  readonly owned: number;
  readonly guaranteed: number;
  /** Number of owned ranges that the DIP is asked to return, for rules or other DIPs. */
  readonly recalled: number;
  /** Number of ranges that the DIP requested and did not get, up to its fair share. */
  readonly waiting: number;
  /** Maximum number of ranges; 0: the VIP's outbound no longer names the DIP. */
  readonly limit: number;
}

/**
 * VIP and protocol whose ports are scarce, in ranges. Waiting DIPs are in the order in which they began to wait, owners
 * by the number of owned ranges.
 */
export interface SnatContest extends SnatSpace {
  readonly waiting: readonly { readonly dip: Dip; readonly ranges: number; readonly sinceMs: number }[];
  readonly asked: readonly {
    readonly dip: Dip;
    readonly host: string | null;
    readonly ranges: number;
    readonly owned: number;
    readonly sinceMs: number;
  }[];
}

export interface SnatUsage {
  readonly vip: IpAddress;
  readonly protocol: 6 | 17;
  readonly owned: number;
  readonly quarantined: number;
  /** Ranges that rules hold and that are never granted. */
  readonly excluded: number;
  readonly free: number;
}
