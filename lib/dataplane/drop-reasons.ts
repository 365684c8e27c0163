/**
 * Reasons for dropping packets. Each reason has a counter, named `drop_<reason>` in metrics. Its number is its index in
 * a typed array of counters, so new reasons are only appended once a release has shipped.
 *
 * A reason names what was found, not the cause: "no_rule" may be a port scan, or a rule that arrives late.
 */
import { PACKET_FAULTS } from "../packet/fault.js";

export const DROP_REASONS = [
  // The packet is malformed, or of a kind that is not supported.
  ...PACKET_FAULTS,
  "ttl_expired",
  // Found in the tables.
  "no_vip",
  "no_rule", // the VIP has neither a rule nor an owned port range for the port
  "no_dip", // the pool has no member that accepts new flows, or the DIP's host is unknown
  "not_ready", // the tables have no hash key yet
  "icmp_unmatched", // an ICMP error that quotes no tracked flow
  "probe_down_reset", // TCP flow of a member that went down, in a pool that resets such flows
  "drain_ended", // TCP flow of a member whose drain has ended
  // Overload of a MUX.
  "fair_share", // the VIP is above its fair share
  // Between MUXes.
  "unknown_peer", // relayed by a sender that is no MUX of the pool
  "fragment_table_full",
  "fragment_unmatched", // the first fragment did not arrive
  // While sending.
  "too_big",
  "output_full",
  // Host Agent.
  "unknown_encapsulator", // the outer source is no MUX of the site
  "not_encapsulated", // from the network without an outer header, for a VIP or an unknown address
  "bad_encapsulation", // the inner packet is invalid, or ECN forbids it (RFC 6040)
  "not_our_dip", // the outer destination is no locator of this host
  "no_endpoint", // VIP:port is not translated for this DIP
  "not_owned_port", // port of a range that the DIP does not own
  "no_snat_flow", // the DIP owns the port, but has no flow to this source
  "foreign_source", // from a backend, with a source address that is not its own
  "forbidden_protocol", // from a backend that encapsulates by itself (protocols 4 and 41)
  "no_outbound_vip", // to the outside, but the DIP has no VIP to use as source
  "snat_hold_full", // no port, and no room to wait for one
  "snat_hold_expired", // waited too long for a port
  "nat_table_full",
  "unknown_link", // from a backend that is no DIP of this host
  "hairpin", // from a backend to a VIP that leads back to it, with its own address as source
  "no_flow", // from a backend, in mid-stream of an unknown flow
  "already_held", // another packet of a flow whose first packet waits for a port
  "security_group", // a new flow that no rule of its security groups allows
  "reserved_address", // an address that no router forwards, such as multicast, or one of a host and its backends
  "flow_conflict", // two VIPs, one client port, one DIP port: the backend could not distinguish the flows
  "fastpath_forged", // an invalid FastPath message, or one not signed for this host
  "fastpath_replayed", // a FastPath message that was accepted before
  "fastpath_stale", // from an earlier start of the MUX, or about a flow or DIP that is no longer here
  "fastpath_off", // about a flow of a rule that does not use FastPath
  "fastpath_unreachable", // this host cannot send to the peer's locator
  "fastpath_early", // a peer is ready, but no MUX has redirected the flow here yet
  "second_chance_limit", // a segment without state, above the rate at which hosts may forward such segments
  "peer_forged", // an invalid message of a MUX or host, one with a wrong signature, or about another tenant's VIP
  "peer_replayed", // a message between MUXes that was accepted before
  "peer_stale", // for another start of this MUX, or from an earlier incarnation of its sender
  "peer_early", // received before this MUX had the pool's key and its own member entry
  "peer_limit", // above the rate at which MUXes send messages
  "path_mtu_unmatched", // "too big" about an encapsulated packet that was not sent from here lately
  "path_mtu_invalid", // "too big" with a wrong checksum or an impossible MTU
  "rule_removed", // flow of a rule or inbound NAT port that was removed after the flow began
  "rule_moved", // segment of an unknown flow, less than a second after its rule got another pool
  "outside_region", // a new flow to a VIP that is bound to its region, from another network
  "flow_aborted", // segment of a connection that an operator or a drain has just ended; it is answered with a reset
  "flood_limit", // a packet of an unknown flow, above the rate at which a host's kernel passes such flows to its agent
  "not_active", // the member is not, or no longer, the active one of its pool
  "redispatched", // a SYN returned to its MUX, or the reply of the backend that did not accept it
  "no_backend_ready", // a returned SYN that no other member can accept now; its client retransmits it
  "member_full", // the ACK that completes a handshake, while the member is at its `maxConnections`
  "no_source_port", // a new flow to a backend without an agent, for which its carrier has no free port or no route
] as const;

export type DropReason = (typeof DROP_REASONS)[number];

/** Index of each reason in the array of counters, for example `DROP.no_vip`. */
export const DROP: Readonly<Record<DropReason, number>> = Object.freeze(
  Object.fromEntries(DROP_REASONS.map((reason, index) => [reason, index])) as Record<DropReason, number>,
);

/** Returns the counters by name of reason, for snapshots. */
export function dropsByReason(counts: Float64Array): Record<DropReason, number> {
  return Object.fromEntries(DROP_REASONS.map((reason, index) => [reason, counts[index] ?? 0])) as Record<
    DropReason,
    number
  >;
}
