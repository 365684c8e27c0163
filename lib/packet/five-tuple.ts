/** The five-tuple of a flow as text and numbers for logs and messages. Tables and pipelines hold it as numbers only. */
import { formatIpv4 } from "../core/address.js";
import type { IpAddress, Ipv4 } from "../core/brands.js";

export interface FiveTuple {
  /** IANA number: 6 TCP, 17 UDP. */
  readonly protocol: number;
  readonly source: IpAddress;
  readonly sourcePort: number;
  readonly destination: IpAddress;
  readonly destinationPort: number;
}

/** Builds a five-tuple from the numbers in tables. Addresses are 32-bit words in host order, signed or unsigned. */
export function ipv4FiveTuple(
  protocol: number,
  source: number,
  sourcePort: number,
  destination: number,
  destinationPort: number,
): FiveTuple {
  return {
    protocol,
    source: formatIpv4(source as Ipv4),
    sourcePort,
    destination: formatIpv4(destination as Ipv4),
    destinationPort,
  };
}
