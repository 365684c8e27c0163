/**
 * Decides whether a backend gets a new inbound flow. The packet path uses it for the first packet of a flow, and
 * `ananta scope` for a flow that an operator asks about, so both have the same result.
 */
import type { DipId } from "../../lib/core/brands.js";
import { DROP, DROP_REASONS, type DropReason } from "../../lib/dataplane/drop-reasons.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { FiveTuple } from "../../lib/packet/five-tuple.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { TCP_ACK, TCP_SYN } from "../../lib/packet/tcp.js";
import { NO_ADDRESS, isIpv6Number } from "./tables/addresses.js";
import type { HostTables } from "./tables/tables.js";
import { CONTINUE, type Verdict, isDrop } from "./verdict.js";

/** Highest port for well-known services (RFC 6335 §6). SNAT never uses these ports. */
export const WELL_KNOWN_PORT_MAX = 1_023;

/** Packet from the wire to the backend of a DIP. */
export interface InboundPacket {
  /** Slot of the DIP. */
  readonly slot: number;
  /** Number of the source address, see `addresses.ts`. */
  readonly source: number;
  /** The backend talks to itself through a VIP. */
  readonly isHairpin: boolean;
  readonly inner: { readonly protocol: number; readonly destinationPort: number };
}

const NO_GROUPS: readonly string[] = [];

/** Drop reason of a new flow to an endpoint, or `CONTINUE`. */
export function refusalOf(tables: HostTables, packet: InboundPacket, endpoint: number): Verdict {
  const { endpoints } = tables;
  if (packet.source === tables.address[packet.slot] && endpoints.dropsHairpin(endpoint)) return DROP.hairpin;
  const { destinationPort } = packet.inner;
  if (endpoints.isRegionOnly(endpoint) && !packet.isHairpin) {
    if (tables.isOtherRegion(packet.source, packet.slot, packet.inner.protocol)) return DROP.outside_region;
  }
  const vipGroups = endpoints.groups(endpoint);
  const isAllowed =
    isAllowedIn(tables, vipGroups, packet, destinationPort, NO_GROUPS) &&
    isAllowedIn(
      tables,
      tables.groupsOf(packet.slot),
      packet,
      endpoints.dipPortFor(endpoint, destinationPort),
      vipGroups,
    );
  return isAllowed ? CONTINUE : DROP.security_group;
}

/** `port`: port of the receiver, 0 for ICMP. `through`: groups of the VIP that the packet came through. */
export function isAllowedIn(
  tables: HostTables,
  groups: readonly string[],
  { source: peer, inner: { protocol } }: InboundPacket,
  port: number,
  through: readonly string[],
): boolean {
  if (groups.length === 0) return true;
  return tables.security.allows(groups, { direction: "in", protocol, port, peer, through, isHealthCheck: false });
}

/** True if the groups let the backend begin a flow. `port`: port of the peer, 0 for ICMP. */
export function isAllowedOut(
  tables: HostTables,
  groups: readonly string[],
  protocol: number,
  peer: number,
  port: number,
): boolean {
  if (groups.length === 0) return true;
  return tables.security.allows(groups, {
    direction: "out",
    protocol,
    port,
    peer,
    through: NO_GROUPS,
    isHealthCheck: false,
  });
}

/**
 * True for a segment that may be a server's reply in a connection that its receiver has opened. It has no SYN, so it
 * cannot open a connection: a receiver without one resets it.
 */
export const mayAnswerClient = ({ protocol, tcpFlags, destinationPort }: PacketHeader): boolean =>
  protocol === PROTOCOL_TCP && (tcpFlags & (TCP_SYN | TCP_ACK)) === TCP_ACK && destinationPort > WELL_KNOWN_PORT_MAX;

export interface InboundAdmission {
  /** Port of the backend that the flow's packets get; 0: none. */
  readonly port: number;
  /** Null: the backend gets the flow. */
  readonly drop: DropReason | null;
}

/** Says what happens to the first packet of a flow that a MUX sends to the DIP. */
export function admissionOf(tables: HostTables, dipId: DipId, tuple: FiveTuple): InboundAdmission {
  const { addresses, endpoints } = tables;
  const slot = tables.findDip(dipId);
  if (slot === NOT_FOUND) return { port: 0, drop: "not_our_dip" };
  const source = addresses.take(tuple.source);
  const vip = addresses.take(tuple.destination);
  try {
    if (source === NO_ADDRESS || vip === NO_ADDRESS) return { port: 0, drop: "bad_ip_address" };
    const { protocol, destinationPort } = tuple;
    const endpoint = endpoints.find(vip, protocol, destinationPort, dipId);
    const own = tables.address[slot]!; // a slot in use
    if (endpoint === NOT_FOUND || isIpv6Number(vip) !== isIpv6Number(own)) return { port: 0, drop: "no_endpoint" };
    const port = endpoints.dipPortFor(endpoint, destinationPort);
    if (endpoints.isEnded(endpoint)) return { port, drop: endpoints.isClosed(endpoint) ? "not_active" : "drain_ended" };
    const packet = { slot, source, isHairpin: source === own, inner: { protocol, destinationPort } };
    const refusal = refusalOf(tables, packet, endpoint);
    return { port, drop: isDrop(refusal) ? DROP_REASONS[refusal]! : null }; // an index in the list
  } finally {
    for (const number of [source, vip]) if (number !== NO_ADDRESS) addresses.release(number);
  }
}

/** True if the security groups of the DIP let health checks and other connections of the host to a TCP port. */
export function letsHostIn(tables: HostTables, dipId: DipId, port: number): boolean {
  const slot = tables.findDip(dipId);
  if (slot === NOT_FOUND) return false;
  const flow = {
    direction: "in",
    protocol: 6,
    port,
    peer: NO_ADDRESS,
    through: NO_GROUPS,
    isHealthCheck: true,
  } as const;
  return tables.security.allows(tables.groupsOf(slot), flow);
}
