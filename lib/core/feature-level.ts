/**
 * The feature level of a cluster: what its log, its snapshots and the messages between its replicas may contain. It is
 * part of the replicated state. A new cluster begins at the newest level, and afterwards only an operator raises it
 * (`ananta cluster upgrade`). Replicas of several builds can therefore run in one cluster, as long as each of them
 * supports the cluster's level.
 * A level fixes two format versions, which are the first byte of a log entry and of a snapshot.
 */
import { AnantaError } from "./errors.js";

/**
 * First level of each feature. A released level never changes (test/released/releases.ts). All features of the next
 * release share one new level, which begins to exist with its first row.
 */
export const LEVEL_OF = {
  vipDescription: 2,
  hostDrain: 2,
  /** Any fraction of the hosts may be expired as unresponsive, and the state records since when. */
  silentHosts: 2,

  /** Log commands record their caller, and the command `record-action` exists. */
  actors: 3,

  /** GlobalEndpoints, and Vips for one region. */
  regions: 4,

  mirrors: 5,

  /** Hosts, MUXes and DIPs can be deleted from the state, and a DIP loses its SNAT ports with its host. */
  forgetting: 6,
  /** Hosts accept the packets of a MUX that the leader has declared lost. */
  lostMuxes: 6,
  /** Members of unresponsive hosts stay in a pool that would otherwise be empty. */
  lastResort: 6,
  /** The outer address of a MUX may be the locator of a DIP: one server has both roles. */
  sharedAddress: 6,

  /** A DIP has no limit of SNAT ports by default, and a standing reserve (docs/concepts/snat.md). */
  portReserve: 7,

  /** AddressPools, and Vips that state no address. */
  addressPools: 8,
  /** A pool may outgrow its `maxMembers`, and that field may change. */
  growingPools: 8,
  allDownReject: 8,
  /** Earlier generations of objects are kept for a rollback. */
  generations: 8,
  /** Servers that join, and their tokens. */
  servers: 8,
  /** DIPs have identities and names, and hosts change their DIPs on a running stream. */
  dipIdentity: 8,
  /** Several DIPs of a host may have one locator. */
  sharedLocators: 8,
  /** A backend's flows use an outbound VIP for some destinations only. */
  destinations: 8,

  /** MUXes get the members' health details, and an unchecked member is not up (docs/concepts/failover.md). */
  memberFacts: 9,
  /** Pools with one active member. */
  singleActive: 9,
  /** More protocols and fields of health checks, and checks of the VIP and of every port. */
  serviceProbes: 9,
  /** Idle Managers announce pauses between their heartbeats. */
  pauses: 9,
  /**
   * MUXes declare their networks, and AddressPools say where their addresses are announced
   * (docs/how-to/several-networks.md).
   */
  networks: 9,
  /** A server that has joined may change its address. */
  serverMoves: 9,
  /** Redispatch, least connections, slow start and limits of members (docs/concepts/choosing-a-backend.md). */
  dispatch: 9,
  /** A VIP answers ping, and may refuse closed ports (docs/reference/configuration.md). */
  vipAnswers: 9,
  /** Rules for ranges of ports. */
  portRanges: 9,
  /** AddressPools name namespaces of Kubernetes, and tenants read the pools that are open to them. */
  poolNamespaces: 9,
  /** A recreated object continues the generation numbers of the deleted object with its name. */
  lastGenerations: 9,
  /** Tokens record their creator and their servers, limit the number of Managers, and expire at a restore. */
  tokenBounds: 9,
  /** A token may bind its servers to one tenant. */
  tenantTokens: 9,
  /** Hosts accept the packets of a MUX that has shut down gracefully. */
  stoppedMuxes: 9,
  /** The CA and the key of the MUXes can be replaced, and the site lists credentials. */
  keys: 9,

  /** After a restore, a fenced pool adopts the epoch that its hosts report, and starts none while a host is missing. */
  restoredTerms: 10,
  /** Replicas replace a leader that cannot serve. This depends on the replicas' builds, not on the cluster's level. */
  trials: 10,
  /** After a restore, log indexes and generations are higher than all of former epochs. */
  risingNumbers: 10,
  /** A fenced pool may set `leaseSeconds`. */
  leaseTimes: 10,
  /** Tokens and credentials record the key of their creator. */
  makerKeys: 10,
  /** Health checks of MySQL and Redis, and their logins. */
  databaseProbes: 10,
  /** The limit of rules also holds while no MUX is live. */
  rulesWithoutMux: 10,
  /** A pool may use only its first backup. */
  firstBackup: 10,
  /** A member whose host has no route to a VIP's clients gets no new flows while other members can serve. */
  unroutedMembers: 10,
  /** AddressPools may have large BGP communities, and names such as no-export. */
  moreCommunities: 10,
  /** Hosts run commands when the active member of a pool changes. */
  memberCommands: 10,
  /** A pool may have one address several times, with different ports. */
  portDips: 10,
  /** A rule may let its members send first from its UDP ports. */
  sendFirst: 10,
  /** Hosts forward the connections of members that have no agent, with full NAT. */
  agentlessMembers: 10,
  /** Clients with affinity may stay at their member when its pool changes. */
  stickyClients: 10,
  /** A member's host gets the pool's Maglev tables before that member owns a slot. */
  tablesAhead: 10,
};

export type Feature = keyof typeof LEVEL_OF;

/** Level of release 0.1.0, and of every build that reports no level. */
export const FEATURE_LEVEL_FIRST = 1;

/** Highest level that this build reads and writes. It reads and writes all lower ones too. */
export const FEATURE_LEVEL_MAX = Math.max(...Object.values(LEVEL_OF));

export const levelMessage = (needed: number, level: number): string =>
  `needs feature level ${needed}, and the cluster is at level ${level}; raise it with: ananta cluster upgrade`;

/**
 * Throws FAILED_PRECONDITION for a command or field that the cluster's level does not include; `facts.path` is `what`.
 */
export function needsLevel(what: string, needed: number, level: number): never {
  const facts = { featureLevel: needed, path: what };
  throw new AnantaError("FAILED_PRECONDITION", `${what}: ${levelMessage(needed, level)}`, facts);
}
