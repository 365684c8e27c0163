// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Carried flows share the server's address with its own connections. These functions keep them apart at each NIC.
//
// (C1) A packet of a backend belongs to a carried flow only if `flows` or `pending_flows` has its key. All others go to
//      the server's network stack.
// (C2) Linux never assigns the source ports of carried flows automatically, but a program may bind one, and NAT may
//      choose one. Such a flow of the server is recorded as `OUTBOUND`, or dropped while a carried flow has its ports.
#pragma once
#include "host-carrier.h"
#include "host-reply-paths.h"

// Key of the packets that a backend sends to this server.
static __always_inline struct flow_key reply_key(const struct connection *connection) {
  return (struct flow_key){connection->remote,      connection->dip,      {{0, 0, 0, CARRIER_LINK}},
                           connection->remote_port, connection->dip_port, connection->protocol};
}

// True if a backend's packet with this key belongs to a carried flow (C1).
static __always_inline bool is_carried_key(const struct flow_key *key) {
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, key);
  return (pending && pending->stage != OUTBOUND) || find_flow(key);
}

// Keeps a closed connection in `pending_flows`, for its last segments and to avoid its TIME-WAIT (S3, host-sources.h).
static __always_inline void track_carried_end(const struct packet_meta *meta) {
  track_late_end(&meta->key);
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, &meta->key);
  if (!pending) {
    leave_to_agent(&meta->key, WITH_AGENT, true);
    pending = bpf_map_lookup_elem(&pending_flows, &meta->key);
  }
  if (!pending) return;
  pending->stage = WITH_AGENT;
  pending->closed = BOTH_CLOSED;
  pending->begun = seen_now();
  pending->tcp_state.next[0] = meta->acknowledged;
}

// Returns the action for an unfragmented packet from an agentless backend; `TC_ACT_UNSPEC`: it is for the server.
static __noinline int take_reply(struct __sk_buff *skb, __u64 ipv6_flag) {
  struct packet_meta meta;
  enum verdict verdict = classify(skb, CABLE, CARRIER_LINK, &meta);
  if (!meta.has_key) return TC_ACT_UNSPEC;
  if (verdict != FOR_KERNEL) verdict = classify_answer(skb, &meta);
  if (verdict == FOR_AGENT && !is_carried_key(&meta.key)) return TC_ACT_UNSPEC;
  if (is_closing(meta.tcp_flags) && (verdict == FOR_AGENT || meta.record)) track_carried_end(&meta);
  if (verdict == WITHHELD) return TC_ACT_SHOT;
  if (verdict == RETURNED) return return_syn(skb, &meta, CARRIER_LINK);
  if (!is_for_kernel(verdict, &meta)) return hand_over_in(skb, TRACKED_QUEUE);
  report(skb, &meta, CARRIER_LINK);
  return carry(skb, &meta, true, ipv6_flag);
}

// True for an ICMP error about a carried flow, and for a fragment of one. Later fragments follow their first one.
static __noinline bool is_carried_part(struct __sk_buff *skb, const struct packet *packet) {
  struct packet quoted;
  struct fragment fragment = {packet->source, ~(packet->fragment_id ^ packet->destination.word[3])};
  if (packet->is_later_fragment) return bpf_map_lookup_elem(&fragments, &fragment) != 0;
  bool is_error = is_icmp_error(packet);
  if (is_error && !parse_quoted(skb, packet, &quoted)) return false;
  struct connection connection = is_error ? sent(&quoted) : received(packet);
  struct flow_key key = reply_key(&connection);
  __u32 is_ours = is_carried_key(&key);
  if (packet->is_fragment && is_ours)
    bpf_map_update_elem(&fragments, &fragment, &is_ours, BPF_ANY);
  else if (packet->is_fragment)
    bpf_map_delete_elem(&fragments, &fragment); // an earlier packet may have had the same fragment id
  return is_ours;
}

#define MAY_BE_REPLY 64 // differs from every tc action: `take_reply` must decide

// Returns the action for a packet that arrives at a NIC; `TC_ACT_UNSPEC`: it belongs to no carried flow.
static __always_inline int take_carried(struct __sk_buff *skb, const struct packet *packet) {
  bool is_error = is_icmp_error(packet);
  if (skb->vlan_present || packet->is_syn || !(is_error || has_flag(&packet->source, CARRIED))) return TC_ACT_UNSPEC;
  if (!is_error && !packet->is_fragment) return MAY_BE_REPLY;
  return is_carried_part(skb, packet) ? hand_over_in(skb, TRACKED_QUEUE) : TC_ACT_UNSPEC;
}

// Reserves the ports of a flow that the server itself sends or forwards (C2). Returns false to drop the packet.
static __noinline bool track_own_flow(const struct packet *packet) {
  struct served *served = only_value(&served_ports);
  if (!served || !has_ports(packet)) return true;
  __u32 index = bpf_ntohs(packet->source_port) - served->carrier_ports.first;
  if (index >= served->carrier_ports.count || !has_flag(&packet->destination, CARRIED)) return true;
  struct connection connection = sent(packet);
  struct flow_key key = reply_key(&connection);
  __u32 now = seen_now();
  struct pending_flow *pending = bpf_map_lookup_elem(&pending_flows, &key);
  if (!pending || pending->stage != OUTBOUND) {
    if (find_flow(&key) || (pending && holds_source(pending, &key, now))) return false;
    if (packet->is_reset) return true; // the server's stack is resetting a late segment of a carried flow
    leave_to_agent(&key, OUTBOUND, false);
    pending = bpf_map_lookup_elem(&pending_flows, &key);
  }
  if (!pending) return true;
  pending->begun = now;
  if (packet->is_syn) pending->closed = 0;
  if (packet->is_reset || packet->is_fin) pending->closed = BOTH_CLOSED;
  return true;
}
