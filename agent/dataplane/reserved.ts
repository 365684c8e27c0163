/**
 * Link-local addresses (RFC 3927, RFC 4291 §2.5.6) that only a host and its machines use. A packet with one of them is
 * dropped if it comes from the wire or would leave to it. The same holds for the sources of probes in the server's own
 * subnets (`agent/io/neighbour-sources.ts`).
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { type Addresses, isIpv6Number } from "./tables/addresses.js";

/**
 * Source addresses of health probes. They never change, so that a machine's own firewall and logs can refer to them.
 */
export const PROBE_SOURCES = { ipv4: "169.254.100.1" as IpAddress, ipv6: "fe80::a9fe:6401" as IpAddress };

/** Source addresses of hairpin flows, which a VIP leads back to the machine that started them. */
const HAIRPIN_SOURCES = { ipv4: "169.254.100.2" as IpAddress, ipv6: "fe80::a9fe:6402" as IpAddress };

export const RESERVED_ADDRESSES: readonly IpAddress[] = [
  ...Object.values(PROBE_SOURCES),
  ...Object.values(HAIRPIN_SOURCES),
];

/** Maximum number of different sources of probes in the server's own subnets. */
export const NEIGHBOUR_SOURCES_MAX = 8;

/** Reserved addresses as numbers, see `addresses.ts`. */
export class ReservedAddresses {
  static readonly count = 2 + NEIGHBOUR_SOURCES_MAX;
  readonly #addresses: Addresses;
  readonly #probe: number;
  readonly #probeIpv6: number;
  readonly #hairpin: number;
  readonly #hairpinIpv6: number;
  #neighbourSources: ReadonlyMap<IpAddress, IpAddress> = new Map();
  #neighbours: readonly number[] = [];

  constructor(addresses: Addresses) {
    this.#addresses = addresses;
    this.#probe = addresses.take(PROBE_SOURCES.ipv4);
    this.#probeIpv6 = addresses.take(PROBE_SOURCES.ipv6);
    this.#hairpin = addresses.take(HAIRPIN_SOURCES.ipv4);
    this.#hairpinIpv6 = addresses.take(HAIRPIN_SOURCES.ipv6);
  }

  /** `sources`: by the address of the machine. The map is never changed, so the same one costs nothing. */
  setNeighbourSources(sources: ReadonlyMap<IpAddress, IpAddress>): void {
    if (sources === this.#neighbourSources) return;
    for (const number of this.#neighbours) this.#addresses.release(number);
    this.#neighbours = [...new Set(sources.values())].map((source) => this.#addresses.take(source));
    this.#neighbourSources = sources;
  }

  neighbourSourceOf(address: IpAddress): IpAddress | null {
    return this.#neighbourSources.get(address) ?? null;
  }

  isProbe(address: number): boolean {
    return address === this.#probe || address === this.#probeIpv6 || this.#neighbours.includes(address);
  }

  isHairpin(address: number): boolean {
    return address === this.#hairpin || address === this.#hairpinIpv6;
  }

  isReserved(address: number): boolean {
    return this.isProbe(address) || this.isHairpin(address);
  }

  /** Hairpin source of the same family as `address`. */
  hairpinFor(address: number): number {
    return isIpv6Number(address) ? this.#hairpinIpv6 : this.#hairpin;
  }
}
