/** Zones that the DNS server is authoritative for, and the records at their apex. */
import type { IpAddress } from "../../lib/core/brands.js";

export interface DnsConfig {
  /** Addresses "host:port" for UDP and TCP. */
  readonly listen: readonly string[];
  /** The site's own zone, then the zone that several regions share, if there is one. Neither lies in the other. */
  readonly zones: readonly Zone[];
  /** Time in seconds for which resolvers may keep the address of a VIP. */
  readonly ttlSeconds: number;
  /** Maximum number of responses per second to the addresses of one network; 0: no limit. */
  readonly responsesPerSecond: number;
}

export interface Zone {
  /** Canonical name (`dns-name.ts`). */
  readonly name: string;
  readonly nameServers: readonly NameServer[];
  /** Mailbox of the people responsible, as a domain name (RFC 1035 §8): dots before the "@" are escaped. */
  readonly contact: string;
  /** Maximum time in seconds for which resolvers may remember that something does not exist (RFC 2308). */
  readonly negativeTtlSeconds: number;
}

export interface NameServer {
  readonly name: string;
  /** Addresses of a name server within the zone; empty for others. */
  readonly addresses: readonly IpAddress[];
}

/** Time in seconds for which resolvers may keep the records at the apex of a zone. */
export const ZONE_TTL_SECONDS = 3_600;

/**
 * Timers of a zone for secondary servers, in seconds, as RIPE-203 recommends and checkers of parent zones expect. The
 * serial number stays 1: nothing is transferred, and equal numbers everywhere show that all servers are in step.
 */
export const SOA_TIMERS = { serial: 1, refresh: 14_400, retry: 3_600, expire: 1_209_600 } as const;
