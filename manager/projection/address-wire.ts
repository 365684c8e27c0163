/** Converts IP addresses of both families between messages and the log, which has only canonical ones. */
import { formatIpv4, formatIpv6, parseIpv4, parseIpv6, unusableIpv6 } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";

/**
 * Returns the canonical address. Throws INVALID_ARGUMENT for other text, and for IPv6 addresses that no packet can be
 * sent to.
 */
export function checkAddress(text: string | null | undefined, where: string): IpAddress {
  const ipv4 = parseIpv4(text ?? "");
  if (ipv4 !== null) return formatIpv4(ipv4);
  const groups = parseIpv6(text ?? "");
  const why =
    groups === null ? "not an IP address; write it like 10.0.1.4 or 2001:db8::4" : unusable(unusableIpv6(groups));
  if (groups === null || why !== null)
    throw new AnantaError("INVALID_ARGUMENT", `${where}: "${text ?? ""}" is ${why ?? ""}`);
  return formatIpv6(groups);
}

const unusable = (why: string | null): string | null => (why === null ? null : `${why}; use a unicast address`);
