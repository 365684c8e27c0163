/** The longest TCP segment that fits the tunnel to a backend. */
import { IPV4_HEADER_BYTES } from "../../lib/packet/ipv4.js";
import { IPV6_HEADER_BYTES } from "../../lib/packet/ipv6.js";
import { TCP_HEADER_BYTES } from "../../lib/packet/tcp.js";
import { GRE_IN_UDP, overheadBytes } from "../../lib/packet/tunnel.js";

/**
 * Returns the MSS in bytes. It leaves room for the longer tunnel format, since MUXes may switch formats at any time. Of
 * 1,500 bytes 1,428 remain with IPv4 in IPv4, 1,408 with mixed families, and 1,388 with IPv6 in IPv6.
 */
export function tunnelMss(mtuBytes: number, hasIpv6Locator: boolean, innerFamily: number): number {
  const innerBytes = innerFamily === 6 ? IPV6_HEADER_BYTES : IPV4_HEADER_BYTES;
  return mtuBytes - overheadBytes(GRE_IN_UDP, hasIpv6Locator) - innerBytes - TCP_HEADER_BYTES;
}
