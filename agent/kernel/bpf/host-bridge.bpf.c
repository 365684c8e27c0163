// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Backends on a bridge. A bridge passes frames from port to port, and the programs at the bridge's own interface
// (host.bpf.c) see only those that are addressed to it. These programs redirect other frames that concern a VIP up to
// that interface, before the bridge and its firewall (br_netfilter) see them.
//
//   ananta_port     each port, ingress   reply to a neighbour that connected to a VIP        -> bridge's ingress
//                                        reply from a floating VIP                           -> bridge's ingress
//                                        if the bridge is the uplink, also: reply to any client, new flow with
//                                        outbound NAT, tunnel packet for a backend           -> bridge's ingress
//   ananta_noting   bridge, egress       records the connections whose packets the agent delivers
//
// All other frames pass unchanged, except stray resets (W3 in host-reply-paths.h).
#include "host-reply-paths.h"

struct bridge {
  __u32 interface;
  __u8 mac[ETH_ALEN];
  __u16 is_uplink;
};

// Bridges by the interface index of their ports.
HASH_MAP(bridges, __u32, struct bridge, 16384);
// Hardware addresses of the backends that have got packets for a floating VIP. Backends of other hosts, and of other
// balancers, may send from the same VIP over this bridge.
LRU_MAP(holders, __u64, __u32, 4096);

static __always_inline void track_holder(struct __sk_buff *skb) {
  __u64 mac = 0;
  __u32 yes = 1;
  if (bpf_skb_load_bytes(skb, offsetof(struct ethhdr, h_dest), &mac, ETH_ALEN)) return;
  if (!bpf_map_lookup_elem(&holders, &mac)) bpf_map_update_elem(&holders, &mac, &yes, BPF_ANY);
}

static __always_inline bool is_of_holder(struct __sk_buff *skb, const struct packet *packet) {
  __u64 mac = 0;
  if (!has_flag(&packet->source, FLOATING)) return false;
  return !bpf_skb_load_bytes(skb, offsetof(struct ethhdr, h_source), &mac, ETH_ALEN) &&
         bpf_map_lookup_elem(&holders, &mac);
}

static __always_inline int lift(struct __sk_buff *skb, const struct bridge *bridge, __u32 mark) {
  if (bpf_skb_store_bytes(skb, 0, bridge->mac, ETH_ALEN, 0)) return lose(NOT_REWRITTEN);
  skb->mark = mark;
  return bpf_redirect(bridge->interface, BPF_F_INGRESS);
}

static __always_inline bool is_addressed_to(struct __sk_buff *skb, const struct bridge *bridge) {
  __u16 copy[3];
  const __u16 *to = header_at(skb, IN_PLACE, 0, copy, sizeof copy);
  const __u16 *mac = (const __u16 *)bridge->mac;
  return to && to[0] == mac[0] && to[1] == mac[1] && to[2] == mac[2];
}

enum route_of_frame { BY_PORTS, BRIDGED, DROPPED, UP_FROM_WIRE, UP_FROM_BACKEND };

// Classifies a frame by its IP header. Returns BY_PORTS if that is not enough.
static __noinline enum route_of_frame classify_by_addresses(struct __sk_buff *skb, const struct bridge *bridge) {
  struct ip ip;
  bool is_ipv6 = skb->protocol == bpf_htons(ETH_P_IPV6);
  if (skb->vlan_present || (!is_ipv6 && skb->protocol != bpf_htons(ETH_P_IP))) return BRIDGED;
  if (!read_ip(skb, IN_PLACE, ETH_HLEN, is_ipv6, &ip)) return BRIDGED;
  if (bridge->is_uplink) {
    bool is_of_tunnel = read_tunnel(skb, IN_PLACE, &ip) || is_tunnel_error(skb, &ip);
    return is_of_tunnel && has_flag(&ip.destination, LOCATOR) ? UP_FROM_WIRE : BY_PORTS;
  }
  if (!is_addressed_to(skb, bridge) || has_flag(&ip.source, FLOATING)) return BY_PORTS;
  // The bridge passes this frame up by itself. But br_netfilter would reassemble fragments into an oversized packet.
  if (ip.is_whole && ip.protocol != IPPROTO_FRAGMENT) return BRIDGED;
  return has_flag(&ip.source, BACKEND) && !has_flag(&ip.destination, GATEWAY) ? UP_FROM_BACKEND : BRIDGED;
}

static __noinline enum route_of_frame classify_by_ports(struct __sk_buff *skb, const struct bridge *bridge) {
  struct packet packet;
  if (!parse(skb, ETH_HLEN, &packet)) return BRIDGED;
  bool is_of_backend = has_flag(&packet.source, BACKEND) || is_of_holder(skb, &packet);
  if (is_of_backend && owner_of(skb, &packet, bridge->interface) == OF_VIP) return UP_FROM_BACKEND;
  if (may_initiate(&packet) && has_flag(&packet.destination, BACKEND)) track_direct(&packet, bridge->interface);
  return is_stray_reset(&packet) ? DROPPED : BRIDGED;
}

SEC("tc") int ananta_port(struct __sk_buff *skb) {
  __u32 port = interface_of(skb);
  const struct bridge *bridge = bpf_map_lookup_elem(&bridges, &port);
  if (!bridge) return TC_ACT_UNSPEC;
  enum route_of_frame route = classify_by_addresses(skb, bridge);
  if (route == BY_PORTS) route = classify_by_ports(skb, bridge);
  if (route == BRIDGED) return TC_ACT_UNSPEC;
  if (route == DROPPED) return TC_ACT_SHOT;
  return lift(skb, bridge, route == UP_FROM_BACKEND ? LIFTED : 0);
}

SEC("tc") int ananta_noting(struct __sk_buff *skb) {
  if (skb->mark != DELIVERED) return TC_ACT_UNSPEC;
  skb->mark = 0;
  struct packet packet;
  if (!parse(skb, ETH_HLEN, &packet)) return TC_ACT_UNSPEC;
  if (has_flag(&packet.destination, FLOATING)) track_holder(skb);
  track_delivered(&packet);
  return TC_ACT_UNSPEC;
}

char _license[] SEC("license") = "Dual MIT/GPL";
