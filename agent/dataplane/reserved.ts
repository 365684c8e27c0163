/**
 * Link-local addresses (RFC 3927, RFC 4291 §2.5.6) that only a host and its backends use. A packet with one of them is
 * dropped if it comes from the wire or would leave to it. The same holds for the neighbour sources in the server's own
 * subnets (`agent/io/neighbour-sources.ts`). Health checks and hairpin flows share those, with separate ports.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { type Addresses, isIpv6Number } from "./tables/addresses.js";

/**
 * Source addresses of health checks. They never change, so that a backend's own firewall and logs can refer to them.
 */
export const HEALTH_CHECK_SOURCES = { ipv4: "169.254.100.1" as IpAddress, ipv6: "fe80::a9fe:6401" as IpAddress };

/** Sources of hairpin flows (a backend reaches itself through a VIP) for backends without a neighbour source. */
const HAIRPIN_SOURCES = { ipv4: "169.254.100.2" as IpAddress, ipv6: "fe80::a9fe:6402" as IpAddress };

export const RESERVED_ADDRESSES: readonly IpAddress[] = [
  ...Object.values(HEALTH_CHECK_SOURCES),
  ...Object.values(HAIRPIN_SOURCES),
];

/** Source ports of health checks. They lie below the ephemeral ports of Linux and Windows. */
export const HEALTH_CHECK_PORTS = { first: 1_024, count: 16_384 };

/** Maximum number of source addresses for health checks in the server's own subnets. */
export const NEIGHBOUR_SOURCES_MAX = 8;

/** Reserved addresses as numbers, see `addresses.ts`. */
export class ReservedAddresses {
  static readonly count = 2 + NEIGHBOUR_SOURCES_MAX;
  readonly #addresses: Addresses;
  readonly #healthCheck: number;
  readonly #healthCheckIpv6: number;
  readonly #hairpin: number;
  readonly #hairpinIpv6: number;
  #neighbourSources: ReadonlyMap<IpAddress, IpAddress> = new Map();
  #neighbours: readonly number[] = [];
  /** Neighbour source by the address of the backend. The map holds a reference to both address numbers. */
  #neighbourOf: ReadonlyMap<number, number> = new Map();

  constructor(addresses: Addresses) {
    this.#addresses = addresses;
    this.#healthCheck = addresses.take(HEALTH_CHECK_SOURCES.ipv4);
    this.#healthCheckIpv6 = addresses.take(HEALTH_CHECK_SOURCES.ipv6);
    this.#hairpin = addresses.take(HAIRPIN_SOURCES.ipv4);
    this.#hairpinIpv6 = addresses.take(HAIRPIN_SOURCES.ipv6);
  }

  /** `sources`: by the address of the backend. Callers never mutate the map, so passing it again is a no-op. */
  setNeighbourSources(sources: ReadonlyMap<IpAddress, IpAddress>): void {
    if (sources === this.#neighbourSources) return;
    const addresses = this.#addresses;
    for (const number of [...this.#neighbourOf].flat()) addresses.release(number);
    this.#neighbourOf = new Map([...sources].map(([own, source]) => [addresses.take(own), addresses.take(source)]));
    this.#neighbours = [...new Set(this.#neighbourOf.values())];
    this.#neighbourSources = sources;
  }

  neighbourSourceOf(address: IpAddress): IpAddress | null {
    return this.#neighbourSources.get(address) ?? null;
  }

  isHealthCheck(address: number): boolean {
    return address === this.#healthCheck || address === this.#healthCheckIpv6 || this.#neighbours.includes(address);
  }

  isHairpin(address: number): boolean {
    return address === this.#hairpin || address === this.#hairpinIpv6 || this.#neighbours.includes(address);
  }

  isReserved(address: number): boolean {
    return this.isHealthCheck(address) || this.isHairpin(address);
  }

  /** Source of a new hairpin flow of the backend with this address. */
  hairpinFor(address: number): number {
    return this.#neighbourOf.get(address) ?? this.linkLocalFor(address);
  }

  /** Returns the remote port that a backend sees. A neighbour source's ports are moved out of `HEALTH_CHECK_PORTS`. */
  portInside(remote: number, port: number): number {
    const { first, count } = HEALTH_CHECK_PORTS;
    return port >= first && port < first + count && this.#neighbours.includes(remote) ? port + count : port;
  }

  /** Source of the backend's hairpin flows that have begun without a neighbour source, as at an older agent. */
  linkLocalFor(address: number): number {
    return isIpv6Number(address) ? this.#hairpinIpv6 : this.#hairpin;
  }
}
