// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Packets between a MUX and its own server. A switch never sends a frame back to the port that it came from, so these
// programs loop such frames back themselves.
//
//   ananta_hairpin  the MUX's interface, egress   frame to the own hardware address        -> ingress
//                                                 ARP or neighbour discovery about a VIP   -> network, and ingress
//                                                 marked frame of the MUX                  -> the agent's interface
//   ananta_to_vip   `ananta-vips`, egress         packet to a VIP -> frame to the own hardware address
//
// With `layer2`, the server thus learns from the MUX's ARP or NDP reply that the VIP is at the server's own MAC
// address. That neighbour entry expires like any other.
#pragma once
#include "mux-lasting.h"
#include "mux-neighbours.h"

#define ARP_TARGET_AT (ETH_HLEN + offsetof(struct arp, target))

// True if the frame asks for the hardware address of a VIP, or announces it.
static __always_inline bool is_about_vip(struct __sk_buff *skb, __u16 type) {
  struct discovery message = {.target.word[2] = bpf_htonl(IPV4_MAPPED)};
  if (type == bpf_htons(ETH_P_ARP)) {
    if (bpf_skb_load_bytes(skb, ARP_TARGET_AT, &message.target.word[3], sizeof(__u32))) return false;
  } else {
    if (type != bpf_htons(ETH_P_IPV6) || bpf_skb_load_bytes(skb, ETH_HLEN, &message, sizeof message)) return false;
    if (message.ip.nexthdr != IPPROTO_ICMPV6) return false;
    if (message.type != NEIGHBOUR_SOLICITATION && message.type != NEIGHBOUR_ADVERTISEMENT) return false;
  }
  return is_listed_vip(&message.target);
}

static __always_inline bool is_to_vip(struct __sk_buff *skb) {
  struct ip ip;
  return read_outer(skb, BY_COPY, &ip) && is_listed_vip(&ip.destination);
}

static __always_inline int hairpin(struct __sk_buff *skb) {
  if (skb->vlan_present) return TC_ACT_UNSPEC;
  // A frame received on this interface could loop. It is hairpinned only if the server has routed it to a VIP, as
  // kube-proxy does with a remote pod's reply to an egress address. The MUX consumes such frames, and TTL ends loops.
  bool has_arrived = skb->ingress_ifindex == skb->ifindex;
  struct {
    __u16 to[3], from[3], type;
  } eth;
  if (bpf_skb_load_bytes(skb, 0, &eth, sizeof eth)) return TC_ACT_UNSPEC;
  if (eth.to[0] & bpf_htons(GROUP_BIT)) {
    if (!has_arrived && is_about_vip(skb, eth.type)) bpf_clone_redirect(skb, skb->ifindex, BPF_F_INGRESS);
    return TC_ACT_UNSPEC;
  }
  if (eth.to[0] != eth.from[0] || eth.to[1] != eth.from[1] || eth.to[2] != eth.from[2]) return TC_ACT_UNSPEC;
  if (eth.type != bpf_htons(ETH_P_IP) && eth.type != bpf_htons(ETH_P_IPV6) && eth.type != bpf_htons(ETH_P_ARP))
    return TC_ACT_UNSPEC;
  if (has_arrived && !is_to_vip(skb)) return TC_ACT_UNSPEC;
  if (skb->mark != TO_OWN_AGENT) return bpf_redirect(RELOAD(skb, ifindex), BPF_F_INGRESS);
  skb->mark = 0;
  return bpf_redirect(shared.agent_interface, BPF_F_INGRESS);
}

SEC("tc") int ananta_hairpin(struct __sk_buff *skb) { return track_passed(skb, AT_EGRESS, hairpin(skb)); }

SEC("tc") int ananta_last_out(struct __sk_buff *skb) {
  return is_skipped(skb, AT_EGRESS) ? TC_ACT_UNSPEC : hairpin(skb);
}

// Redirects a packet for a VIP to the egress of the MUX's interface, where a Host Agent sees its server's connections.
SEC("tc") int ananta_to_vip(struct __sk_buff *skb) {
  __u32 ethernet[4];
  write_ethernet(ethernet, shared.macs, skb->protocol == bpf_htons(ETH_P_IP) ? 4 : 6);
  if (bpf_skb_change_head(skb, ETH_HLEN, 0) || bpf_skb_store_bytes(skb, 0, ethernet, ETH_HLEN, 0)) return TC_ACT_SHOT;
  return bpf_redirect(shared.interface, 0);
}
