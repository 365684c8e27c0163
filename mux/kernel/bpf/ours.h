// SPDX-License-Identifier: MIT OR GPL-2.0-only
//
// Selects the packets for the process that loads the program. The kernel gets all others.
//
//   address in `listed`, ALL       a VIP: every packet
//   address in `listed`, TUNNELS   this server: tunnel packets, ICMP errors about them, and messages of other MUXes
//   address in `listed`, SHARED    the same, but tunnel packets are for the Host Agent unless they are meant for a MUX
//   anything else                  for the kernel: BGP, BFD, ssh, the Managers, the server's own IP-in-IP
#pragma once
#include "../../../lib/linux/bpf/parse.h"

enum listing { ALL = 1, TUNNELS, SHARED };

HASH_MAP(listed, struct address, enum listing, 65536);

static __always_inline bool is_listed_vip(const struct address *address) {
  enum listing *what = bpf_map_lookup_elem(&listed, address);
  return what && *what == ALL;
}

// True if a packet to this server's own address is a tunnel packet, or an ICMP error about one.
static __always_inline bool is_of_tunnels(struct __sk_buff *skb, const struct ip *ip) {
  struct udphdr copy;
  const struct udphdr *udp = behind(skb, ip, 0, &copy, sizeof copy);
  return is_to_tunnel(ip->protocol, udp ? udp->dest : 0) || is_tunnel_error(skb, ip);
}
