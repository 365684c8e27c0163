/**
 * Capacities and lifetimes of both data planes. Tables use memory only as they fill, up to these sizes. A full table is
 * reported ("full", "nat_table_full") and does not slow down the others. The comments state the memory per record, from
 * which a capacity can be chosen.
 */

export interface MuxLayout {
  /** 40 bytes each, plus counters. */
  readonly vips: number;
  /** 40 bytes each. The MUX reports the capacity when it joins, and the Managers refuse more rules. */
  readonly rules: number;
  readonly pools: number;
  /** Inbound NAT ports; 40 bytes each. */
  readonly nats: number;
  /** Members of all pools; 60 bytes each. */
  readonly members: number;
  /** 70 bytes each, with counters. */
  readonly dips: number;
  /** 40 bytes each, for 8 ports. The MUX reports the capacity when it joins. */
  readonly snatRanges: number;
  /** Flows with more than one packet; 68 bytes each and 77 with IPv6, like untrusted ones. */
  readonly trustedFlows: number;
  /** Flows with one packet. They have their own quota, so that a SYN flood takes no room from established flows. */
  readonly untrustedFlows: number;
  /** Fragmented packets in transit, and fragments that wait for the first one of their packet, 2 KiB each. */
  readonly fragments: number;
  readonly heldFragments: number;
  /** Hosts and MUXes whose path has a smaller MTU than the fabric; a power of two, 90 bytes each. */
  readonly pathMtus: number;
}

/**
 * Default capacities of a MUX: 20,000 endpoints, 100,000 DIPs and 1.6 M SNAT ports (Ananta §4), plus headroom. All
 * tables together have about 105 MB, most of which is touched only when used.
 */
export const MUX_LAYOUT: MuxLayout = {
  vips: 32_768,
  rules: 65_536,
  pools: 32_768,
  nats: 65_536,
  members: 131_072,
  dips: 131_072,
  snatRanges: 262_144,
  trustedFlows: 786_432,
  untrustedFlows: 262_144,
  fragments: 4_096,
  heldFragments: 256,
  pathMtus: 8_192,
};

export interface MuxTimeouts {
  /**
   * Lifetime of untrusted flows in ms. A client answers a SYN-ACK within a few round trips, and repeats packets after 1
   * s and 3 s. Twice the lifetime would double the entries that a SYN flood occupies.
   */
  readonly untrustedMs: number;
  /**
   * Lifetime of idle trusted flows in ms: four minutes, as usual for load balancers. The table is a cache, and the
   * agent's NAT state lives longer.
   */
  readonly trustedMs: number;
}

export const MUX_TIMEOUTS: MuxTimeouts = { untrustedMs: 10_000, trustedMs: 240_000 };

/**
 * Lifetime of fragment entries in ms. Hosts reassemble for 15 to 60 s, but the fragments of one packet arrive within
 * milliseconds.
 */
export const FRAGMENT_MS = 5_000;
/** Maximum time in ms for which a fragment waits for its packet's first fragment, which then counts as lost. */
export const HELD_FRAGMENT_MS = 500;

export interface HostLayout {
  readonly dips: number;
  /** Traffic counters, each for the inbound or outbound flows of one VIP and one DIP; 100 bytes each. */
  readonly counters: number;
  readonly endpoints: number;
  readonly outbounds: number;
  readonly ranges: number;
  readonly muxes: number;
  readonly internalPrefixes: number;
  /** Rules of pools whose segments may be forwarded to other hosts; 40 bytes each. */
  readonly rules: number;
  /** Members that own slots of these pools, or did earlier; 80 bytes each. */
  readonly owners: number;
  /** Slots of these pools' Maglev tables, with former tables; 2 bytes each. */
  readonly tableSlots: number;
  /** NAT entries, inbound and outbound; 350 bytes each. On real interfaces, available memory sets the limit. */
  readonly flows: number;
  /**
   * Fragmented packets in transit, 60 bytes each, and fragments that wait for the first one of their packet, 2 KiB
   * each.
   */
  readonly fragments: number;
  readonly heldFragments: number;
  /**
   * Maximum number of held fragments per DIP and direction, so that a flood to or from one backend leaves room for
   * others.
   */
  readonly heldFragmentsPerDip: number;
  /** Packets that wait for a SNAT port, in total and per DIP; 2 KiB each. */
  readonly held: number;
  readonly heldPerDip: number;
  /** Records of ended flows; 192 bytes each. 0: flows have no history. */
  readonly endedFlows: number;
  /** Hosts whose path has a smaller MTU than the fabric; a power of two, 90 bytes each. */
  readonly pathMtus: number;
}

export const HOST_LAYOUT: HostLayout = {
  dips: 2_048, // backends, and as many port DIPs
  counters: 147_456, // one for each endpoint and each outbound VIP
  endpoints: 131_072,
  outbounds: 16_384,
  ranges: MUX_LAYOUT.snatRanges, // so that a host has room for every grant
  muxes: 256,
  internalPrefixes: 256,
  rules: 65_536,
  owners: 16_384,
  tableSlots: 16_777_216,
  flows: 131_072,
  fragments: 16_384,
  heldFragments: 256,
  heldFragmentsPerDip: 64,
  held: 2_048,
  heldPerDip: 512,
  endedFlows: 65_536,
  pathMtus: 1_024,
};

/**
 * Maximum length in bytes of a packet that waits for a port. The first packet of a flow is a SYN, or a datagram of one
 * MTU.
 */
export const HELD_PACKET_BYTES = 2_048;

/** Lifetimes of NAT entries in ms. */
export interface NatTimeouts {
  /** TCP connection whose SYN has no answer yet. */
  readonly halfOpenMs: number;
  /** Idle TCP connection. RFC 5382 REQ-5: at least 2 hours 4 minutes, because TCP keepalives come every 2 hours. */
  readonly establishedMs: number;
  /**
   * Both FINs seen, but not the last ACK: the four minutes of RFC 5382 for transitory connections. A half-closed
   * connection gets a keepalive after this time.
   */
  readonly closingMs: number;
  /**
   * The local backend closed first. It keeps TIME-WAIT itself and does not reuse its port meanwhile; the remote end has
   * no TIME-WAIT.
   */
  readonly closedByOwnMs: number;
  /**
   * The remote end closed first. It is in TIME-WAIT (60 s on most systems) and would refuse a new SYN from this port.
   */
  readonly closedByRemoteMs: number;
  readonly resetMs: number;
  /** Idle UDP flow. RFC 4787 REQ-5: at least two minutes. */
  readonly udpMs: number;
  /** DNS queries that have all been answered. */
  readonly udpAnsweredMs: number;
  /** Inbound UDP flows that the backend has not answered. After this time they stay only while the table has room. */
  readonly udpUnansweredMs: number;
  /** Time for the backend to answer a keepalive on an idle connection. */
  readonly keepaliveMs: number;
  /** Time for which the first packet of a flow waits for a port. */
  readonly holdMs: number;
}

export const NAT_TIMEOUTS: NatTimeouts = {
  halfOpenMs: 30_000,
  establishedMs: 7_440_000,
  closingMs: 240_000,
  closedByOwnMs: 5_000,
  closedByRemoteMs: 65_000,
  resetMs: 16_000,
  udpMs: 120_000,
  udpAnsweredMs: 10_000,
  udpUnansweredMs: 30_000,
  keepaliveMs: 3_000,
  holdMs: 3_000,
};

/** Number of ports in a range, and the shift from a port to its range number. */
export const RANGE_PORTS = 8;
export const RANGE_SHIFT = 3;

/**
 * MTU in bytes of the network between routers, MUXes and hosts, for packets with their outer header. The resulting MSS
 * is 1500 - 20 (outer) - 20 (inner) - 20 (TCP) = 1440 (Ananta §6).
 */
export const FABRIC_MTU_BYTES = 1_500;
