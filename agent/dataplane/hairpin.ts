/** Hairpin flows: a VIP leads a backend back to itself. Their NAT entries have a reserved address as the remote. */
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { HostParts } from "./host-parts.js";

/** Returns the entry of a flow from `port` of the backend in `slot` to the VIP and back to it, or `NOT_FOUND`. */
export function findHairpin(
  { nat, tables, reserved }: HostParts,
  vip: number,
  port: number,
  vipPort: number,
  protocol: number,
  slot: number,
): number {
  const own = tables.address[slot]!; // a slot in use
  const entry = nat.findOutside(reserved.hairpinFor(own), vip, port, vipPort, protocol, slot);
  return entry === NOT_FOUND ? nat.findOutside(reserved.linkLocalFor(own), vip, port, vipPort, protocol, slot) : entry;
}
