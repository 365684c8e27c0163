// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Divides the packets that no program forwards between the pipeline and the kernel, by the table in ours.h. Other
// software on this server uses the same protocols and ports, and must get its packets.
#pragma once
#include "balance.h"

#define PATH_TEST_MAGIC 0x616e616e // first payload bytes of a path test, see `mux/routing/path-test-packets.ts`

// True for a datagram from another MUX. PEER_PORT alone is no proof: any local client may get it as an ephemeral port.
static __always_inline bool is_of_peer(struct __sk_buff *skb, const struct ip *ip) {
  struct udphdr copy;
  const struct udphdr *udp = ip->protocol == IPPROTO_UDP ? behind(skb, ip, 0, &copy, sizeof copy) : 0;
  if (!udp || udp->dest != bpf_htons(PEER_PORT)) return false;
  if (udp->source == udp->dest) return true;
  const __be32 *magic = behind(skb, ip, sizeof copy, &copy, sizeof *magic);
  return magic && *magic == bpf_htonl(PATH_TEST_MAGIC);
}

// True for IP-in-IP of other software, such as Calico, even if its IP identification happens to equal RELAY_ID.
static __always_inline bool is_foreign_tunnel(struct __sk_buff *skb, const struct ip *ip) {
  int family = family_in_ip(ip->protocol);
  struct ip inner;
  if (!family) return false;
  if (!read_ip(skb, IN_PLACE, ETH_HLEN + ip->bytes, family == 6, &inner)) return true;
  struct address to = inner.destination;
  if ((family == 4 && is_message_address(to.word[3])) || is_listed_vip(&to)) return false;
  // Peers also relay packets to VIPs that are not in `listed`. Without the VIP table, only RELAY_ID identifies them.
  if (!shared.balances) return !has_relay_mark(ip);
  struct host_address vip = in_host_order(to.word);
  return !search_vip(vip.first, vip.last);
}

// NEXT_MEMBER: see `mux-returns.h`.
enum receiver { KERNEL, PIPELINE, PIPELINE_AS_VIP, BOTH, NEXT_MEMBER };

// Returns who gets a frame that no program forwards. It is a function of its own, so that its stack does not add to
// that of `forward_skb`.
__noinline int receiver_of(struct __sk_buff *skb) {
  struct ip ip;
  if (!read_outer(skb, IN_PLACE, &ip)) return KERNEL;
  struct address to = ip.destination;
  enum listing *what = bpf_map_lookup_elem(&listed, &to);
  if (!what || is_discovery(skb, &ip)) return KERNEL;
  if (*what == ALL) return PIPELINE_AS_VIP;
  if (!ip.is_whole) return KERNEL;
  if (is_of_peer(skb, &ip)) return PIPELINE;
  if (!is_of_tunnels(skb, &ip)) return KERNEL;
  if (ip.protocol == IPPROTO_ICMP || ip.protocol == IPPROTO_ICMPV6) return BOTH; // the error may be about any tunnel
  enum receiver receiver = had_ttl(ip.ttl, RETURNED_TTL) ? NEXT_MEMBER : PIPELINE;
  if (*what == SHARED && receiver == PIPELINE && !is_meant_for_mux(skb, &ip)) return KERNEL;
  return is_foreign_tunnel(skb, &ip) ? KERNEL : receiver;
}
