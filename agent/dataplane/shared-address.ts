/**
 * On a server that is MUX and DIP, the tunnel packets of both have one source address. Receivers must tell them apart,
 * for FastPath and second chance, so the agent of such a server raises its outer TTL above any that a MUX sends.
 */
import type { PacketHeader } from "../../lib/packet/header.js";
import { OUTER_TTL } from "../../lib/packet/ip-in-ip.js";

const RAISED_BY = 128;

/** Returns the outer TTL for a packet of a host whose locator is also the address of a MUX. */
export const raisedTtl = (ttl: number): number => Math.min(ttl, OUTER_TTL) + RAISED_BY;

/** True if a tunnel packet from a MUX's address was sent by the agent there. Then restores the real outer TTL. */
export function takeRaisedTtl(outer: PacketHeader): boolean {
  if (outer.ttl <= OUTER_TTL || outer.ttl > OUTER_TTL + RAISED_BY) return false;
  outer.ttl = Math.max(0, outer.ttl - RAISED_BY);
  return true;
}
